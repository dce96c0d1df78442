//! Checks a value against a JSON Schema.

use tidelog_types::plural;

use super::model::{
    ANYTHING, ArrayRules, Choice, Count, Model, NOTHING, Node, NodeId, NumberRules, ObjectRules, PatternId,
    ValueType, is_multiple,
};
use crate::error::{Mismatch, short};
use crate::steps::Steps;
use crate::value::{Json, Number};

/// Maximum number of subschemas that are being applied at once. Only this limit ends a `$ref` to
/// itself.
const MAX_NESTING: usize = 400;
/// Bytes that a pattern matches in one step.
const BYTES_PER_STEP: usize = 8;

pub(crate) fn validate(model: &Model, value: &Json<'_>, steps: &mut Steps) -> Result<(), Mismatch> {
    if let Some(reason) = &model.unchecked {
        return Err(Mismatch::new(format!(
            "cannot be checked against this schema, because {reason}"
        )));
    }
    let mut validator = Validator {
        model,
        steps,
        nesting: 0,
        is_trial: false,
    };
    validator.apply(model.root, value, &mut [])
}

/// True if a subschema accepts a value. Returns `None` if that cannot be decided.
pub(super) fn accepts(model: &Model, id: NodeId, value: &Json<'_>, steps: &mut Steps) -> Option<bool> {
    // A comparison has used a part of the stack already.
    let mut validator = Validator {
        model,
        steps,
        nesting: MAX_NESTING - 32,
        is_trial: true,
    };
    validator.matches(id, value, &mut []).ok()
}

struct Validator<'a> {
    model: &'a Model,
    steps: &'a mut Steps,
    nesting: usize,
    /// True while a failure only decides between alternatives, and needs no text.
    is_trial: bool,
}

/// For each item or member of a value, whether a keyword has applied to it. Empty unless an
/// enclosing `unevaluatedItems` or `unevaluatedProperties` needs to know.
type Coverage = [bool];

fn mark(evaluated: &mut Coverage, index: usize) {
    if let Some(flag) = evaluated.get_mut(index) {
        *flag = true;
    }
}

impl Validator<'_> {
    fn require(&self, holds: bool, problem: impl FnOnce() -> String) -> Result<(), Mismatch> {
        if holds {
            return Ok(());
        }
        Err(Mismatch::new(if self.is_trial {
            String::new()
        } else {
            problem()
        }))
    }

    fn apply(&mut self, id: NodeId, value: &Json<'_>, evaluated: &mut Coverage) -> Result<(), Mismatch> {
        self.steps.spend(1)?;
        if id == ANYTHING || id == NOTHING {
            return self.require(id == ANYTHING, || "is not allowed".to_owned());
        }
        if self.nesting == MAX_NESTING {
            return Err(Mismatch::over_limit("leads through too many nested subschemas"));
        }
        self.nesting += 1;
        let node = &self.model.nodes[id];
        let unevaluated = match value {
            Json::Array(_) => node.array.as_ref().and_then(|rules| rules.unevaluated),
            Json::Object(_) => node.object.as_ref().and_then(|rules| rules.unevaluated),
            _ => None,
        };
        let result = match unevaluated {
            Some(unevaluated) => self
                .with_unevaluated(id, value, unevaluated)
                .map(|()| evaluated.fill(true)),
            None => self.keywords(id, value, evaluated),
        };
        self.nesting -= 1;
        result
    }

    fn with_unevaluated(
        &mut self,
        id: NodeId,
        value: &Json<'_>,
        unevaluated: NodeId,
    ) -> Result<(), Mismatch> {
        let (items, members) = (value.as_array().unwrap_or_default(), value.members());
        let mut evaluated = vec![false; items.len() + members.len()];
        self.steps.spend(evaluated.len())?;
        self.keywords(id, value, &mut evaluated)?;
        for (index, item) in items.iter().enumerate().filter(|(index, _)| !evaluated[*index]) {
            self.apply(unevaluated, item, &mut [])
                .map_err(|error| error.in_item(index))?;
        }
        for (_, (key, member)) in members.iter().enumerate().filter(|(index, _)| !evaluated[*index]) {
            self.apply(unevaluated, member, &mut [])
                .map_err(|error| error.in_field(key))?;
        }
        Ok(())
    }

    fn keywords(&mut self, id: NodeId, value: &Json<'_>, evaluated: &mut Coverage) -> Result<(), Mismatch> {
        let node = &self.model.nodes[id];
        if node.opaque.is_some() {
            return Err(Mismatch::over_limit("meets a reference that cannot be followed"));
        }
        self.scalar(node, value)?;
        match (value, &node.array, &node.object) {
            (Json::Array(items), Some(rules), _) => self.array(rules, items, evaluated)?,
            (Json::Object(_), _, Some(rules)) => self.object(rules, value, evaluated)?,
            _ => {}
        }
        for id in &node.all_of {
            self.apply(*id, value, evaluated)?;
        }
        if !node.any_of.is_empty() {
            let enough = if evaluated.is_empty() { 1 } else { usize::MAX };
            self.alternatives((id, Choice::AnyOf), enough, value, evaluated)?;
        }
        if !node.one_of.is_empty() {
            let matches = self.alternatives((id, Choice::OneOf), 2, value, evaluated)?;
            self.require(matches == 1, || {
                "matches more than one schema of its oneOf".to_owned()
            })?;
        }
        if let Some(not) = node.not {
            let matches = self.matches(not, value, &mut [])?;
            self.require(!matches, || "matches a schema that it must not match".to_owned())?;
        }
        if let Some([condition, then, otherwise]) = node.condition {
            let holds = self.matches(condition, value, evaluated)?;
            self.apply(if holds { then } else { otherwise }, value, evaluated)?;
        }
        Ok(())
    }

    /// Returns how many alternatives match, up to `enough`. Fails if none does.
    fn alternatives(
        &mut self,
        (owner, choice): (NodeId, Choice),
        enough: usize,
        value: &Json<'_>,
        evaluated: &mut Coverage,
    ) -> Result<usize, Mismatch> {
        let mut count = 0;
        let ids = self.model.nodes[owner].alternatives(choice);
        let index = self.model.choices.get(&(owner, choice));
        let tagged = index.and_then(|index| Some((index, index.tag(value)?)));
        self.steps.spend(tagged.map_or(0, |(_, tag)| 3 + tag.weight()))?;
        let all = if tagged.is_some() { &[] } else { ids };
        let candidates = tagged.into_iter().flat_map(|(index, tag)| index.candidates(tag));
        for id in candidates.chain(all.iter().copied()) {
            count += usize::from(self.matches(id, value, evaluated)?);
            if count == enough {
                break;
            }
        }
        if count == 0 && !self.is_trial && tagged.is_none() {
            // If only one alternative has the value's type, as beside null, its error says more.
            let (nodes, own) = (&self.model.nodes, ValueType::of(value));
            let allows =
                |types: &[ValueType]| types.is_empty() || types.iter().any(|allowed| allowed.includes(own));
            let mut likely = ids.iter().filter(|id| allows(&nodes[**id].types));
            if let (Some(only), None) = (likely.next(), likely.next()) {
                self.apply(*only, value, &mut [])?;
            }
        }
        self.require(count > 0, || {
            format!("matches none of its {}", plural(ids.len(), "alternative"))
        })?;
        Ok(count)
    }

    /// Tries a subschema. Only a match counts for `evaluated`, and only a limit is an error.
    fn matches(&mut self, id: NodeId, value: &Json<'_>, evaluated: &mut Coverage) -> Result<bool, Mismatch> {
        self.steps.spend_on_bytes(evaluated.len())?;
        let mut own = evaluated.to_vec();
        let was_trial = std::mem::replace(&mut self.is_trial, true);
        let result = self.apply(id, value, &mut own);
        self.is_trial = was_trial;
        match result {
            Ok(()) => evaluated.copy_from_slice(&own),
            Err(error) if error.is_over_limit() => return Err(error),
            Err(_) => return Ok(false),
        }
        Ok(true)
    }

    fn scalar(&mut self, node: &Node, value: &Json<'_>) -> Result<(), Mismatch> {
        let own = ValueType::of(value);
        self.require(
            node.types.is_empty() || node.types.iter().any(|allowed| allowed.includes(own)),
            || {
                let types: Vec<_> = node.types.iter().map(ValueType::to_string).collect();
                format!(
                    "must have the type {}, but it is {}",
                    types.join(" or "),
                    value.kind()
                )
            },
        )?;
        if let Some(values) = &node.values {
            self.steps
                .spend(value.weight() * (1 + values.len().max(1).ilog2() as usize / 4))?;
            self.require(
                values.binary_search_by(|allowed| allowed.cmp(value)).is_ok(),
                || {
                    let values: Vec<_> = values.iter().take(10).map(Json::to_string).collect();
                    format!("must be one of {}", short(&values.join(", ")))
                },
            )?;
        }
        match (value, &node.number, &node.string) {
            (Json::Number(number), Some(rules), _) => self.number(rules, *number),
            (Json::String(text), _, Some(rules)) => {
                self.steps.spend_on_bytes(text.len())?;
                self.count(rules.length, text.chars().count(), "character")?;
                let Some(id) = rules.pattern else { return Ok(()) };
                let is_match = self.is_match(id, text)?;
                self.require(is_match, || {
                    format!(
                        "does not match the pattern {}",
                        short(&self.model.patterns[id].text)
                    )
                })
            }
            _ => Ok(()),
        }
    }

    fn number(&mut self, rules: &NumberRules, number: Number) -> Result<(), Mismatch> {
        self.steps
            .spend(if rules.multiple_of.is_some() { 8 } else { 0 })?;
        let broken = [
            ("at least", rules.minimum.filter(|bound| number < *bound)),
            ("at most", rules.maximum.filter(|bound| number > *bound)),
            ("above", rules.exclusive_minimum.filter(|bound| number <= *bound)),
            ("below", rules.exclusive_maximum.filter(|bound| number >= *bound)),
            (
                "a multiple of",
                rules.multiple_of.filter(|factor| !is_multiple(number, *factor)),
            ),
        ];
        match broken
            .into_iter()
            .find_map(|(words, bound)| Some((words, bound?)))
        {
            Some((words, bound)) => {
                self.require(false, || format!("must be {words} {bound}, but it is {number}"))
            }
            None => Ok(()),
        }
    }

    fn count(&self, bounds: Count, count: usize, noun: &str) -> Result<(), Mismatch> {
        let (min, max) = (bounds.min.unwrap_or(0), bounds.max.unwrap_or(u64::MAX));
        let has = || plural(count, noun);
        self.require(count as u64 >= min, || {
            format!("has {}, but needs at least {min}", has())
        })?;
        self.require(count as u64 <= max, || {
            format!("has {}, but may have at most {max}", has())
        })
    }

    fn is_match(&mut self, id: PatternId, text: &str) -> Result<bool, Mismatch> {
        self.steps.spend(1 + text.len() / BYTES_PER_STEP)?;
        self.model.patterns[id].is_match(text, self.steps)
    }

    fn array(
        &mut self,
        rules: &ArrayRules,
        items: &[Json<'_>],
        evaluated: &mut Coverage,
    ) -> Result<(), Mismatch> {
        self.count(rules.length, items.len(), "item")?;
        let schemas = rules.prefix.iter().copied().chain(rules.rest.into_iter().cycle());
        for (index, (item, id)) in items.iter().zip(schemas).enumerate() {
            self.apply(id, item, &mut [])
                .map_err(|error| error.in_item(index))?;
            mark(evaluated, index);
        }
        if let Some(contains) = rules.contains {
            let mut count = 0;
            for (index, item) in items.iter().enumerate() {
                if self.matches(contains, item, &mut [])? {
                    count += 1;
                    if rules.contains_evaluates {
                        mark(evaluated, index);
                    }
                }
            }
            let min = rules.contains_count.min.or(Some(1));
            self.count(
                Count {
                    min,
                    ..rules.contains_count
                },
                count,
                "matching item",
            )?;
        }
        if rules.is_unique {
            let weight: usize = items.iter().map(Json::weight).sum();
            self.steps
                .spend(weight * (1 + items.len().max(1).ilog2() as usize / 4))?;
            let mut sorted: Vec<_> = items.iter().collect();
            sorted.sort_unstable();
            self.require(sorted.windows(2).all(|pair| pair[0] != pair[1]), || {
                "has an item twice".to_owned()
            })?;
        }
        Ok(())
    }

    fn object(
        &mut self,
        rules: &ObjectRules,
        value: &Json<'_>,
        evaluated: &mut Coverage,
    ) -> Result<(), Mismatch> {
        self.count(rules.size, value.members().len(), "member")?;
        self.has_all(value, &rules.required)?;
        for (index, (key, member)) in value.members().iter().enumerate() {
            if self
                .member(rules, key, member)
                .map_err(|error| error.in_field(key))?
            {
                mark(evaluated, index);
            }
            if let Some(names) = rules.dependent_required.get(&**key) {
                self.has_all(value, names)?;
            }
            if let Some(id) = rules.dependent_schemas.get(&**key) {
                self.apply(*id, value, evaluated)?;
            }
        }
        Ok(())
    }

    /// Returns true if a keyword applied to the member.
    fn member(&mut self, rules: &ObjectRules, key: &str, member: &Json<'_>) -> Result<bool, Mismatch> {
        self.steps.spend(1 + key.len() / 64)?;
        if let Some(names) = rules.names {
            let is_allowed = self.matches(names, &Json::String(key.into()), &mut [])?;
            self.require(is_allowed, || "has a name that is not allowed".to_owned())?;
        }
        let mut is_known = false;
        if let Some(id) = rules.properties.get(key) {
            self.apply(*id, member, &mut [])?;
            is_known = true;
        }
        for (pattern, id) in &rules.patterns {
            if self.is_match(*pattern, key)? {
                self.apply(*id, member, &mut [])?;
                is_known = true;
            }
        }
        match rules.additional {
            Some(id) if !is_known => self.apply(id, member, &mut []).map(|()| true),
            _ => Ok(is_known),
        }
    }

    fn has_all(&mut self, value: &Json<'_>, names: &[String]) -> Result<(), Mismatch> {
        for name in names {
            self.steps.spend(1 + name.len() / 64)?;
            let is_there = value.get(name).is_some();
            self.require(is_there, || "is missing".to_owned())
                .map_err(|error| error.in_field(name))?;
        }
        Ok(())
    }
}
