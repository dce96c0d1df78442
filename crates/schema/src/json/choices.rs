//! Indexes long lists of alternatives, such as 250 country codes or tagged events. Trying each of
//! them would use up the budget of a valid record.

use super::model::{Choice, ChoiceIndex, Model, Node, NodeId, ValueType};
use crate::value::Json;

/// Minimum number of alternatives that get an index.
const MIN_ALTERNATIVES: usize = 8;
/// Maximum number of subschemas through which an alternative's constants are sought.
const MAX_PARTS: usize = 8;
/// Maximum number of properties of a subschema that are tried as the tag.
const MAX_PROPERTIES: usize = 256;
/// Maximum weight of the constants in all indexes of a schema.
const MAX_WEIGHT: usize = 100_000;
/// The memory of an index for each unit of weight, in bytes.
const ENTRY_BYTES: usize = 96;

pub(super) fn index(model: &mut Model) {
    let mut weight = 0;
    for (id, node) in model.nodes.iter().enumerate() {
        for choice in [Choice::AnyOf, Choice::OneOf] {
            let ids = node.alternatives(choice);
            if ids.len() >= MIN_ALTERNATIVES
                && weight < MAX_WEIGHT
                && let Some(index) = build(&model.nodes, ids, &mut weight)
            {
                model.choices.insert((id, choice), index);
            }
        }
    }
    model.size_bytes += weight.min(MAX_WEIGHT) * ENTRY_BYTES;
}

impl ChoiceIndex {
    /// Returns the part of a value by which its alternatives are found.
    pub(super) fn tag<'v>(&self, value: &'v Json<'v>) -> Option<&'v Json<'v>> {
        match (&self.property, value) {
            (Some(name), Json::Object(_)) => value.get(name),
            (Some(_), _) if !self.are_objects => None,
            _ => Some(value),
        }
    }

    /// Returns the alternatives that a value with this tag can match.
    pub(super) fn candidates<'a>(&'a self, tag: &'a Json<'a>) -> impl Iterator<Item = NodeId> {
        let first = self.by_constant.partition_point(|(constant, _)| constant < tag);
        let end = self.by_constant.partition_point(|(constant, _)| constant <= tag);
        let tagged = self.by_constant[first..end].iter().map(|(_, id)| *id);
        tagged.chain(self.others.iter().copied())
    }
}

fn build(nodes: &[Node], ids: &[NodeId], weight: &mut usize) -> Option<ChoiceIndex> {
    // An odd one, such as null, usually comes first or last.
    let samples = [ids[ids.len() / 2], ids[ids.len() / 2 + 1]];
    let objects = parts(nodes, samples[0]).filter_map(|node| node.object.as_ref());
    let names = objects.flat_map(|rules| rules.properties.keys().take(MAX_PROPERTIES));
    let mut tags = std::iter::once(None).chain(names.map(|name| Some(name.as_str())));
    let property = tags.find(|tag| {
        let [one, other] = samples.map(|id| constants(nodes, id, *tag).and_then(<[_]>::first));
        *weight += tag.map_or(0, str::len) / 64 + one.map_or(0, Json::weight);
        *weight > MAX_WEIGHT || one.zip(other).is_some_and(|(one, other)| one != other)
    })?;
    let mut index = ChoiceIndex {
        property: property.map(str::to_owned),
        ..ChoiceIndex::default()
    };
    for id in ids {
        let own = constants(nodes, *id, property);
        *weight += own.map_or(1, |own| own.iter().map(Json::weight).sum());
        match own {
            _ if *weight > MAX_WEIGHT => return None,
            Some(own) => index
                .by_constant
                .extend(own.iter().map(|constant| (constant.clone(), *id))),
            None => index.others.push(*id),
        }
    }
    index.by_constant.sort();
    let is_object = |id| parts(nodes, id).any(|node| node.types == [ValueType::Object]);
    index.are_objects = index.by_constant.iter().all(|(_, id)| is_object(*id));
    Some(index)
}

/// Returns the only values that a subschema allows, for itself or for a property.
fn constants<'a>(nodes: &'a [Node], id: NodeId, property: Option<&str>) -> Option<&'a [Json<'static>]> {
    parts(nodes, id).find_map(|node| match property {
        Some(name) => constants(nodes, *node.object.as_ref()?.properties.get(name)?, None),
        None => node.values.as_deref(),
    })
}

/// Returns a subschema, and the first of those that it includes by `$ref` and `allOf`.
pub(super) fn parts(nodes: &[Node], id: NodeId) -> impl Iterator<Item = &Node> {
    let mut open = vec![id];
    let all = std::iter::from_fn(move || {
        let node = &nodes[open.pop()?];
        open.extend(node.all_of.iter().take(MAX_PARTS));
        Some(node)
    });
    all.take(MAX_PARTS)
}
