//! Writes a schema without the members that Java's library drops or adds when it prints one.

use super::canonical::canonical;
use super::model::Model;
use crate::value::Json;

/// The keys that mean nothing in a type without a name.
const OF_NAMED_TYPES: [&str; 5] = ["aliases", "doc", "name", "namespace", "size"];
/// The hint that Java's generated classes add to strings and maps.
const JAVA_STRING: &str = "avro.java.string";

/// Returns `None` for a schema that is too deeply nested.
pub(crate) fn essence(model: &Model, drops_hints: bool) -> Option<String> {
    let text = canonical(model).ok()?;
    let mut json = Json::of_schema(&text).ok()?;
    trim(&mut json, false, drops_hints);
    Some(json.to_string())
}

fn trim(json: &mut Json<'_>, is_field: bool, drops_hints: bool) {
    let word = json.get("type").and_then(Json::as_str);
    let is_named = is_field || matches!(word, Some("record" | "enum" | "fixed"));
    let inner_key = match word {
        _ if is_field => "type",
        Some("record") => "fields",
        Some("array") => "items",
        Some("map") => "values",
        _ => "type",
    };
    match json {
        Json::Array(items) => {
            for item in items {
                trim(item, is_field, drops_hints);
            }
        }
        Json::Object(members) => {
            members.retain_mut(|(key, value)| match (&**key, value) {
                (key, inner) if key == inner_key => {
                    trim(inner, key == "fields", drops_hints);
                    true
                }
                (key, _) if !is_named && OF_NAMED_TYPES.contains(&key) => false,
                ("doc", doc) => doc.as_str().is_some_and(|doc| !doc.is_empty()),
                ("order", Json::String(order)) if is_field => {
                    order.to_mut().make_ascii_lowercase();
                    order != "ascending"
                }
                ("aliases", Json::Array(aliases)) => {
                    aliases.sort();
                    aliases.dedup();
                    !aliases.is_empty()
                }
                ("scale", scale) => scale.as_integer() != Some(0_u8),
                (key, _) => !(drops_hints && key == JAVA_STRING),
            });
            if let [(_, only)] = members.as_slice() {
                *json = only.clone();
            }
        }
        _ => {}
    }
}
