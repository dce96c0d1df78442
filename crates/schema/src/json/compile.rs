//! Builds the model of a JSON Schema. Subschemas wait in a list, so a chain of `$ref`s needs no
//! stack.

use std::collections::HashMap;

use super::choices;
use super::model::{
    ANYTHING, ArrayRules, Count, Model, NOTHING, Node, NodeId, NumberRules, ObjectRules, PatternId,
    StringRules, ValueType,
};
use super::pattern::Pattern;
use super::resources::{Draft, Location, Resources, Scope, is_metaschema};
use crate::error::{SchemaError, short};
use crate::source::MAX_MODEL_BYTES;
use crate::text::{Document, Flaw, flaw};
use crate::value::{Json, Number};

/// The memory that a name or value in a rule takes besides its text, in bytes.
const ENTRY_BYTES: usize = 64;

/// Compiles the last document. The others are its references.
pub(crate) fn compile(documents: &[Document<'_>]) -> Result<Model, SchemaError> {
    let attempt = |looks_ahead| {
        let mut compiler = Compiler {
            looks_ahead,
            ..Compiler::default()
        };
        compiler.run(documents).map(|()| compiler.model)
    };
    // Earlier versions compiled no pattern after one with a look-ahead. A schema that they stored
    // must load even if those patterns are invalid or too large.
    let compiled = attempt(true).or_else(|_| attempt(false));
    let mut model = compiled.map_err(|flaw| Document::explain(documents, &flaw))?;
    choices::index(&mut model);
    Ok(model)
}

#[derive(Default)]
struct Compiler<'j> {
    model: Model,
    resources: Resources<'j>,
    /// The nodes by the address of their JSON.
    ids: HashMap<usize, NodeId>,
    waiting: Vec<(NodeId, Location<'j>)>,
    pattern_ids: HashMap<&'j str, PatternId>,
    pattern_work: usize,
    /// False to count patterns with a look-ahead among those that cannot run.
    looks_ahead: bool,
}

/// The keywords of one subschema.
#[derive(Clone, Copy)]
struct Keywords<'j, 's> {
    json: &'j Json<'j>,
    scope: &'s Scope,
}

impl<'j> Compiler<'j> {
    fn run(&mut self, documents: &'j [Document<'j>]) -> Result<(), Flaw<'j>> {
        let nothing = Node {
            not: Some(ANYTHING),
            ..Node::default()
        };
        self.model.nodes = vec![Node::default(), nothing];
        let mut root = None;
        for document in documents {
            root = Some(self.resources.add(document)?);
        }
        if let Some((json, scope)) = root {
            self.model.root = self.node(json, &scope)?;
        }
        while let Some((id, (json, outer))) = self.waiting.pop() {
            let scope = &outer.inside(json)?;
            self.model.nodes[id] = self.rules(Keywords { json, scope })?;
        }
        Ok(())
    }

    /// Returns the id of a subschema. A new one is compiled later.
    fn node(&mut self, json: &'j Json<'j>, scope: &Scope) -> Result<NodeId, Flaw<'j>> {
        match json {
            Json::Bool(false) => return Ok(NOTHING),
            Json::Bool(true) => return Ok(ANYTHING),
            Json::Object(members) if members.is_empty() => return Ok(ANYTHING),
            Json::Object(_) => {}
            _ => {
                return flaw(
                    json,
                    format!("a schema is an object or a boolean, but this is {}", json.kind()),
                );
            }
        }
        let next = self.model.nodes.len();
        let id = *self.ids.entry(std::ptr::from_ref(json).addr()).or_insert(next);
        if id == next {
            self.model.nodes.push(Node::default());
            self.waiting.push((id, (json, scope.clone())));
            self.count(json, size_of::<Node>())?;
        }
        Ok(id)
    }

    fn count(&mut self, at: &'j Json<'j>, size_bytes: usize) -> Result<(), Flaw<'j>> {
        self.model.size_bytes += size_bytes;
        if self.model.size_bytes > MAX_MODEL_BYTES {
            return flaw(
                at,
                "the schema has too many subschemas, values and patterns; split it",
            );
        }
        Ok(())
    }

    fn rules(&mut self, own: Keywords<'j, '_>) -> Result<Node, Flaw<'j>> {
        let mut node = Node {
            is_connect_bytes: own.json.get("connect.type").and_then(Json::as_str) == Some("bytes"),
            ..Node::default()
        };
        self.references(own, &mut node)?;
        if own.scope.draft <= Draft::Seven && own.json.get("$ref").is_some() {
            return Ok(node);
        }
        node.types = own.types()?;
        node.values = own.values()?;
        node.number = unless_default(own.number_rules()?);
        node.string = unless_default(self.string_rules(own)?);
        node.array = unless_default(self.array_rules(own)?);
        node.object = unless_default(self.object_rules(own)?);
        node.all_of.extend(self.list(own, "allOf")?);
        (node.any_of, node.one_of) = (self.list(own, "anyOf")?, self.list(own, "oneOf")?);
        node.not = self.single(own, "not")?;
        if let Some(condition) = self.single(own, "if")? {
            let (then, otherwise) = (self.single(own, "then")?, self.single(own, "else")?);
            node.condition = Some([condition, then.unwrap_or(ANYTHING), otherwise.unwrap_or(ANYTHING)]);
        }
        let values: usize = node.values.iter().flatten().map(Json::weight).sum();
        let names = node.object.as_ref().map_or(0, |rules| {
            let dependent: usize = rules.dependent_required.values().map(Vec::len).sum();
            10 + rules.properties.len() + rules.required.len() + dependent
        });
        self.count(own.json, (values + names + 2) * ENTRY_BYTES)?;
        Ok(node)
    }

    fn references(&mut self, own: Keywords<'j, '_>, node: &mut Node) -> Result<(), Flaw<'j>> {
        for key in ["$ref", "$dynamicRef", "$recursiveRef"] {
            let Some(reference) = own.read(key, "a string", Json::as_str)? else {
                continue;
            };
            match self
                .resources
                .resolve(own.scope, reference)
                .filter(|_| key == "$ref")
            {
                Some((json, scope)) => node.all_of.push(self.node(json, &scope)?),
                None if key != "$ref" || is_metaschema(reference) => {
                    let reason = || format!("its {key} {} is not supported", short(reference));
                    self.model.unchecked.get_or_insert_with(reason);
                    node.opaque = Some(reference.to_owned());
                }
                None => {
                    let cause = format!(
                        "the $ref {} leads nowhere; correct it, or add a reference of that name",
                        short(reference)
                    );
                    return flaw(own.json.get(key).unwrap_or(own.json), cause);
                }
            }
        }
        Ok(())
    }

    fn string_rules(&mut self, own: Keywords<'j, '_>) -> Result<StringRules, Flaw<'j>> {
        let pattern = own.read("pattern", "a string", |json| Some((json, json.as_str()?)))?;
        Ok(StringRules {
            length: own.count("minLength", "maxLength")?,
            pattern: pattern.map(|(at, text)| self.pattern(at, text)).transpose()?,
        })
    }

    fn array_rules(&mut self, own: Keywords<'j, '_>) -> Result<ArrayRules, Flaw<'j>> {
        let draft = own.scope.draft;
        let (prefix, rest) = if own.json.get("items").and_then(Json::as_array).is_some() {
            (self.list(own, "items")?, self.single(own, "additionalItems")?)
        } else if draft == Draft::Of2020 {
            (self.list(own, "prefixItems")?, self.single(own, "items")?)
        } else {
            (Vec::new(), self.single(own, "items")?)
        };
        let contains = self.single(own, "contains")?;
        let is_recent = draft >= Draft::Of2019;
        Ok(ArrayRules {
            prefix,
            rest,
            idle: self
                .single(own, "additionalItems")?
                .filter(|id| Some(*id) != rest),
            unevaluated: self.single(own, "unevaluatedItems")?.filter(|_| is_recent),
            length: own.count("minItems", "maxItems")?,
            is_unique: own.read("uniqueItems", "true or false", as_bool)? == Some(true),
            contains,
            contains_count: if is_recent {
                own.count("minContains", "maxContains")?
            } else {
                Count::default()
            },
            contains_evaluates: contains.is_some() && draft == Draft::Of2020,
        })
    }

    fn object_rules(&mut self, own: Keywords<'j, '_>) -> Result<ObjectRules, Flaw<'j>> {
        let mut rules = ObjectRules {
            additional: self.single(own, "additionalProperties")?,
            unevaluated: self
                .single(own, "unevaluatedProperties")?
                .filter(|_| own.scope.draft >= Draft::Of2019),
            names: self.single(own, "propertyNames")?,
            required: own
                .read("required", "an array of names", as_names)?
                .unwrap_or_default(),
            size: own.count("minProperties", "maxProperties")?,
            ..ObjectRules::default()
        };
        for (name, json) in own.members("properties")? {
            rules
                .properties
                .insert(name.to_string(), self.node(json, own.scope)?);
        }
        for (pattern, json) in own.members("patternProperties")? {
            rules
                .patterns
                .push((self.pattern(json, pattern)?, self.node(json, own.scope)?));
        }
        for key in ["dependencies", "dependentRequired", "dependentSchemas"] {
            for (name, json) in own.members(key)? {
                if let Some(names) = as_names(json) {
                    rules.dependent_required.insert(name.to_string(), names);
                } else {
                    rules
                        .dependent_schemas
                        .insert(name.to_string(), self.node(json, own.scope)?);
                }
            }
        }
        Ok(rules)
    }

    fn pattern(&mut self, at: &'j Json<'j>, text: &'j str) -> Result<PatternId, Flaw<'j>> {
        if let Some(id) = self.pattern_ids.get(text) {
            return Ok(*id);
        }
        let pattern = Pattern::new(text, self.looks_ahead, &mut self.pattern_work)
            .or_else(|cause| flaw(at, format!("the pattern {} is invalid: {cause}", short(text))))?;
        if !pattern.can_run() {
            self.model.unchecked.get_or_insert_with(|| {
                format!(
                    "its pattern {} has look-behind, back-references or flags, or is too complex",
                    short(text)
                )
            });
        }
        self.count(at, ENTRY_BYTES + pattern.size_bytes())?;
        self.model.patterns.push(pattern);
        self.pattern_ids.insert(text, self.model.patterns.len() - 1);
        Ok(self.model.patterns.len() - 1)
    }

    fn single(&mut self, own: Keywords<'j, '_>, key: &str) -> Result<Option<NodeId>, Flaw<'j>> {
        own.json
            .get(key)
            .map(|json| self.node(json, own.scope))
            .transpose()
    }

    fn list(&mut self, own: Keywords<'j, '_>, key: &str) -> Result<Vec<NodeId>, Flaw<'j>> {
        let items = own
            .read(key, "an array of schemas", Json::as_array)?
            .unwrap_or_default();
        self.count(own.json, items.len() * size_of::<NodeId>())?;
        items.iter().map(|json| self.node(json, own.scope)).collect()
    }
}

impl<'j> Keywords<'j, '_> {
    fn read<T>(
        self,
        key: &str,
        wanted: &str,
        read: impl FnOnce(&'j Json<'j>) -> Option<T>,
    ) -> Result<Option<T>, Flaw<'j>> {
        let Some(json) = self.json.get(key) else {
            return Ok(None);
        };
        read(json).map_or_else(
            || flaw(json, format!("\"{key}\" must be {wanted}")),
            |value| Ok(Some(value)),
        )
    }

    fn members(self, key: &str) -> Result<&'j [crate::value::Member<'j>], Flaw<'j>> {
        let members = self.read(key, "an object", |json| {
            matches!(json, Json::Object(_)).then(|| json.members())
        })?;
        Ok(members.unwrap_or_default())
    }

    fn count(self, min: &str, max: &str) -> Result<Count, Flaw<'j>> {
        let read = |key| self.read(key, "a whole number from 0", Json::as_integer);
        Ok(Count {
            min: read(min)?,
            max: read(max)?,
        })
    }

    fn types(self) -> Result<Vec<ValueType>, Flaw<'j>> {
        let wanted = "null, boolean, integer, number, string, array or object, or an array of those";
        let types = self.read("type", wanted, |json| {
            let words = json.as_array().unwrap_or(std::slice::from_ref(json));
            let find = |word: &Json<'_>| {
                ValueType::ALL
                    .into_iter()
                    .find(|(_, name)| word.as_str() == Some(name))
            };
            let mut types: Vec<_> = words
                .iter()
                .map(|word| Some(find(word)?.0))
                .collect::<Option<_>>()?;
            types.sort_by_key(|own| *own as u8);
            types.dedup();
            Some(types)
        })?;
        Ok(types.unwrap_or_default())
    }

    fn values(self) -> Result<Option<Vec<Json<'static>>>, Flaw<'j>> {
        let (listed, only) = (
            self.read("enum", "an array", Json::as_array)?,
            self.json.get("const"),
        );
        Ok(listed.or(only.map(std::slice::from_ref)).map(|values| {
            let allowed = values
                .iter()
                .filter(|value| only.is_none_or(|only| only == *value));
            let mut allowed: Vec<_> = allowed.map(Json::to_owned).collect();
            allowed.sort();
            allowed.dedup();
            allowed
        }))
    }

    fn number_rules(self) -> Result<NumberRules, Flaw<'j>> {
        // In draft 4, the exclusive keywords are flags of the inclusive ones.
        let bounds = |inclusive: &str, exclusive: &str| {
            let bound = self.read(inclusive, "a number", as_number)?;
            Ok(match self.json.get(exclusive).and_then(as_bool) {
                Some(true) => (None, bound),
                Some(false) => (bound, None),
                None => (bound, self.read(exclusive, "a number", as_number)?),
            })
        };
        let (minimum, exclusive_minimum) = bounds("minimum", "exclusiveMinimum")?;
        let (maximum, exclusive_maximum) = bounds("maximum", "exclusiveMaximum")?;
        let is_positive = |number: &Number| *number > Number::Integer(0);
        Ok(NumberRules {
            minimum,
            maximum,
            exclusive_minimum,
            exclusive_maximum,
            multiple_of: self.read("multipleOf", "a number above 0", |json| {
                as_number(json).filter(is_positive)
            })?,
        })
    }
}

fn unless_default<T: Default + PartialEq>(rules: T) -> Option<Box<T>> {
    (rules != T::default()).then(|| Box::new(rules))
}

const fn as_bool(json: &Json<'_>) -> Option<bool> {
    match json {
        Json::Bool(value) => Some(*value),
        _ => None,
    }
}

const fn as_number(json: &Json<'_>) -> Option<Number> {
    match json {
        Json::Number(number) => Some(*number),
        _ => None,
    }
}

fn as_names(json: &Json<'_>) -> Option<Vec<String>> {
    let names = json
        .as_array()?
        .iter()
        .map(|name| name.as_str().map(str::to_owned));
    let mut names: Vec<_> = names.collect::<Option<_>>()?;
    names.sort_unstable();
    Some(names)
}
