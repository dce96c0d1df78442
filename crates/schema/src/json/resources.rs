//! Finds the subschema that a `$ref` names, by `$id`s, anchors and JSON pointers.

use std::collections::HashMap;
use std::rc::Rc;

use percent_encoding::percent_decode_str;

use crate::text::{Document, Flaw, flaw, string_length, without_comments};
use crate::value::Json;

/// Maximum length of a URI, in bytes. Every `$id` below another repeats it.
const MAX_URI_BYTES: usize = 2_000;
/// Maximum number of `$id`s and anchors.
const MAX_RESOURCES: usize = 10_000;

/// Keywords whose value is a subschema, or an array of them.
const APPLICATORS: &[&str] = &[
    "additionalItems",
    "additionalProperties",
    "allOf",
    "anyOf",
    "contains",
    "else",
    "if",
    "items",
    "not",
    "oneOf",
    "prefixItems",
    "propertyNames",
    "then",
    "unevaluatedItems",
    "unevaluatedProperties",
];
/// Keywords whose value is an object of subschemas.
const COLLECTIONS: &[&str] = &[
    "$defs",
    "definitions",
    "dependencies",
    "dependentSchemas",
    "patternProperties",
    "properties",
];

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Draft {
    Four,
    /// Drafts 6 and 7, which differ only in added keywords.
    Seven,
    Of2019,
    Of2020,
}

/// The base URI and the draft that hold at a subschema.
#[derive(Debug, Clone)]
pub(super) struct Scope {
    base: Rc<str>,
    pub(super) draft: Draft,
}

/// A subschema, with the scope in which it stands. Its own `$id` is not applied yet.
pub(super) type Location<'j> = (&'j Json<'j>, Scope);

impl Scope {
    /// Returns the scope within a subschema.
    pub(super) fn inside<'j>(&self, json: &'j Json<'j>) -> Result<Self, Flaw<'j>> {
        let draft = match json.get("$schema").and_then(Json::as_str) {
            Some(uri) if uri.contains("draft-04") => Draft::Four,
            Some(uri) if uri.contains("draft-06") || uri.contains("draft-07") => Draft::Seven,
            Some(uri) if uri.contains("2019-09") => Draft::Of2019,
            Some(uri) if uri.contains("2020-12") => Draft::Of2020,
            _ => self.draft,
        };
        let base = match id_of(json, draft).filter(|id| !id.starts_with('#')) {
            Some(id) => split(&join(&self.base, id)).0.into(),
            None => Rc::clone(&self.base),
        };
        if base.len() > MAX_URI_BYTES {
            return flaw(json, format!("the $id is longer than {MAX_URI_BYTES} bytes"));
        }
        Ok(Self { base, draft })
    }
}

fn id_of<'j>(json: &'j Json<'_>, draft: Draft) -> Option<&'j str> {
    if draft <= Draft::Seven && json.get("$ref").is_some() {
        return None;
    }
    json.get(if draft == Draft::Four { "id" } else { "$id" })?
        .as_str()
}

/// The subschemas that have a URI.
#[derive(Default)]
pub(super) struct Resources<'j>(HashMap<String, Location<'j>>);

impl<'j> Resources<'j> {
    /// Adds a document, and returns its root. A later document wins a URI from an earlier one.
    pub(super) fn add(&mut self, document: &'j Document<'j>) -> Result<Location<'j>, Flaw<'j>> {
        let scope = Scope {
            base: join("", document.name).into(),
            draft: Draft::Seven,
        };
        let root = (&document.json, scope);
        self.0.insert(root.1.base.to_string(), root.clone());
        self.index(&root)?;
        Ok(root)
    }

    fn index(&mut self, located: &Location<'j>) -> Result<(), Flaw<'j>> {
        let (json, outer) = located;
        let scope = outer.inside(json)?;
        let id = id_of(json, scope.draft);
        if id.is_some_and(|id| !id.starts_with('#')) {
            self.0.insert(scope.base.to_string(), located.clone());
        }
        let anchors = ["$anchor", "$dynamicAnchor"].map(|key| json.get(key).and_then(Json::as_str));
        let anchors = anchors.into_iter().chain([id.map(|id| split(id).1)]).flatten();
        for anchor in anchors.filter(|anchor| !anchor.is_empty()) {
            self.0.insert(format!("{}#{anchor}", scope.base), located.clone());
        }
        if self.0.len() > MAX_RESOURCES {
            return flaw(
                json,
                format!("the schema has more than {MAX_RESOURCES} ids and anchors"),
            );
        }
        subschemas(json).try_for_each(|inner| self.index(&(inner, scope.clone())))
    }

    pub(super) fn resolve(&self, scope: &Scope, reference: &str) -> Option<Location<'j>> {
        let absolute = join(&scope.base, reference);
        let (uri, fragment) = split(&absolute);
        // A reference's name is often the `$ref` as it is written, whatever the base.
        let uri = if self.0.contains_key(uri) {
            uri.to_owned()
        } else {
            join("", split(reference).0)
        };
        let (mut json, mut scope) = self.0.get(&uri)?.clone();
        let fragment = percent_decode_str(fragment).decode_utf8().ok()?;
        if !fragment.is_empty() && !fragment.starts_with('/') {
            return self
                .0
                .get(&format!("{}#{fragment}", scope.inside(json).ok()?.base))
                .cloned();
        }
        for token in fragment.split('/').skip(1) {
            scope = scope.inside(json).ok()?;
            json = match json.as_array() {
                Some(items) => items.get(token.parse::<usize>().ok()?)?,
                None => json.get(&token.replace("~1", "/").replace("~0", "~"))?,
            };
        }
        Some((json, scope))
    }
}

fn subschemas<'j>(json: &'j Json<'j>) -> impl Iterator<Item = &'j Json<'j>> {
    json.members().iter().flat_map(|(key, value)| {
        let (is_applicator, is_collection) = (APPLICATORS.contains(&&**key), COLLECTIONS.contains(&&**key));
        let listed = value.as_array().unwrap_or(std::slice::from_ref(value));
        let named = if is_collection { value.members() } else { &[] };
        let listed = if is_applicator { listed } else { &[] };
        listed.iter().chain(named.iter().map(|(_, inner)| inner))
    })
}

/// Returns the other documents that a schema's `$ref`s name, as they are written.
pub(crate) fn other_documents(json: &Json<'_>) -> Vec<String> {
    let (mut ids, mut names, mut open) = (std::collections::HashSet::new(), Vec::new(), vec![json]);
    while let Some(json) = open.pop() {
        ids.extend(json.get("$id").and_then(Json::as_str));
        names.extend(
            json.get("$ref")
                .and_then(Json::as_str)
                .map(|reference| split(reference).0),
        );
        open.extend(subschemas(json));
    }
    let base = split(json.get("$id").and_then(Json::as_str).unwrap_or_default()).0;
    let is_own = |name: &str| ids.contains(name) || (json.get("$ref").is_none() && join(base, name) == base);
    names.retain(|name| !name.is_empty() && !is_own(name) && !is_metaschema(name));
    names.into_iter().map(str::to_owned).collect()
}

/// Rewrites a JSON Schema's `$ref`s to its own file `name` so that they begin with `#`. A registry
/// and its clients know no file names. Returns `None` if an inner `$id` gives `#` another meaning.
pub fn with_local_references(text: &str, name: &str) -> Option<String> {
    let text = without_comments(text);
    let json = Json::of_schema(&text).ok()?;
    let mut open: Vec<_> = subschemas(&json).collect();
    while let Some(inner) = open.pop() {
        if inner
            .get("$id")
            .and_then(Json::as_str)
            .is_some_and(|id| !id.starts_with('#'))
        {
            return None;
        }
        open.extend(subschemas(inner));
    }
    let (mut rest, mut local, mut follows_key) = (&*text, String::new(), false);
    while let Some(start) = rest.find('"') {
        let (before, literal) = (
            &rest[..start],
            &rest[start..start + string_length(&rest[start..])],
        );
        let string: String = serde_json::from_str(literal).ok()?;
        local.push_str(before);
        match split(&string) {
            (file, fragment) if follows_key && before.trim() == ":" && file == name => {
                local.push_str(&serde_json::to_string(&format!("#{fragment}")).ok()?);
            }
            _ => local.push_str(literal),
        }
        (follows_key, rest) = (string == "$ref", &rest[start + literal.len()..]);
    }
    Some(local + rest)
}

pub(super) fn is_metaschema(uri: &str) -> bool {
    uri.split_once("://")
        .is_some_and(|(_, rest)| rest.starts_with("json-schema.org/"))
}

/// Splits a URI at its fragment.
fn split(uri: &str) -> (&str, &str) {
    uri.split_once('#').unwrap_or((uri, ""))
}

/// Resolves a reference against a base that has no fragment (RFC 3986, section 5). The base may be
/// a relative path.
fn join(base: &str, reference: &str) -> String {
    let has_scheme = reference
        .find(':')
        .is_some_and(|end| !reference[..end].contains(['/', '#', '?']));
    if has_scheme {
        return reference.to_owned();
    }
    if reference.is_empty() || reference.starts_with('#') {
        return format!("{base}{reference}");
    }
    let host = base.find("://").map(|start| start + 3);
    let (origin, path) = base.split_at(host.map_or(0, |host| {
        base[host..].find('/').map_or(base.len(), |end| host + end)
    }));
    if let (Some(host), Some(rest)) = (host, reference.strip_prefix("//")) {
        return format!("{}{rest}", &base[..host]);
    }
    let (own, fragment) = reference.split_at(reference.find('#').unwrap_or(reference.len()));
    let mut segments: Vec<_> = path.split('/').collect();
    segments.pop();
    if own.starts_with('/') {
        segments.clear();
    } else if segments.is_empty() && host.is_some() {
        segments.push("");
    }
    for segment in own.split('/') {
        match (segment, segments.last()) {
            (".", _) | ("..", Some(&"")) => {}
            ("..", Some(last)) if *last != ".." => drop(segments.pop()),
            _ => segments.push(segment),
        }
    }
    format!("{origin}{}{fragment}", segments.join("/"))
}
