//! Lists the routes, parameters and JSON fields of `/api/v1`, from its OpenAPI file. The console's
//! tests compare that file with the router and with real responses.

use std::path::Path;

use anyhow::Result;
use serde_json::Value;

use super::{Lines, REQUIRES, read};

pub(super) fn lines(sources: &Path) -> Result<Lines> {
    let file: Value = serde_json::from_str(&read(&sources.join("crates/console/openapi.json"))?)?;
    let mut list = List {
        file: &file,
        lines: Lines::new(),
    };
    for (path, methods) in entries(&file["paths"]) {
        for (method, call) in entries(methods).filter(|(key, _)| *key != "parameters") {
            let route = format!("{} {path}", method.to_uppercase());
            for parameter in elements(&methods["parameters"]).chain(elements(&call["parameters"])) {
                list.add_parameter(&route, list.resolve(parameter));
            }
            list.add_body(&format!("{route} request"), &call["requestBody"], true);
            for (status, response) in entries(&call["responses"]) {
                let owner = if status == "default" {
                    "error".to_owned()
                } else {
                    format!("{route} {status}")
                };
                list.add_body(&owner, response, false);
            }
            list.lines.insert(route);
        }
    }
    Ok(list.lines)
}

struct List<'a> {
    file: &'a Value,
    lines: Lines,
}

impl<'a> List<'a> {
    fn resolve(&self, value: &'a Value) -> &'a Value {
        let target = value["$ref"]
            .as_str()
            .and_then(|path| self.file.pointer(&path[1..]));
        target.unwrap_or(value)
    }

    fn add_parameter(&mut self, route: &str, parameter: &'a Value) {
        if parameter["in"] != "path" {
            let name = word(&parameter["name"]);
            self.add_schema(&format!("{route} ?{name}"), &parameter["schema"], true);
            if parameter["required"] == true {
                self.lines.insert(format!("{route}{REQUIRES}?{name}"));
            }
        }
    }

    fn add_body(&mut self, owner: &str, body: &'a Value, is_request: bool) {
        for (media, content) in entries(&self.resolve(body)["content"]) {
            self.lines.insert(format!("{owner} as {media}"));
            self.add_schema(&format!("{owner} $"), &content["schema"], is_request);
        }
    }

    fn add_schema(&mut self, path: &str, schema: &'a Value, is_request: bool) {
        let schema = self.resolve(schema);
        if !schema.is_object() {
            return;
        }
        if schema["type"].is_null() && schema["oneOf"].is_null() {
            self.lines.insert(format!("{path}: any"));
        }
        // A response may stop being null.
        let kinds = elements(&schema["type"]).filter(|kind| is_request || *kind != "null");
        self.lines
            .extend(kinds.map(|kind| format!("{path}: {}", word(kind))));
        self.lines
            .extend(elements(&schema["enum"]).map(|value| format!("{path} = {value}")));
        if is_request {
            let names = elements(&schema["required"]);
            self.lines
                .extend(names.map(|name| format!("{path}: object{REQUIRES}{}", word(name))));
        }
        for (name, field) in entries(&schema["properties"]) {
            self.add_schema(&format!("{path}.{name}"), field, is_request);
        }
        self.add_schema(&format!("{path}[]"), &schema["items"], is_request);
        self.add_schema(&format!("{path}.*"), &schema["additionalProperties"], is_request);
        for choice in elements(&schema["oneOf"]) {
            self.add_schema(path, choice, is_request);
        }
    }
}

fn entries(object: &Value) -> impl Iterator<Item = (&String, &Value)> {
    object.as_object().into_iter().flatten()
}

/// Returns the elements of an array, or else the value itself unless it is absent.
fn elements(value: &Value) -> impl Iterator<Item = &Value> {
    let all = value
        .as_array()
        .map_or(std::slice::from_ref(value), Vec::as_slice);
    all.iter().filter(|one| !one.is_null())
}

fn word(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}
