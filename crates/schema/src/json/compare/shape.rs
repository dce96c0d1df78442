//! A subschema taken apart into the pieces that are compared one by one.

use std::collections::BTreeMap;

use crate::json::choices::parts;
use crate::json::model::{ANYTHING, Model, NOTHING, NodeId, ValueType};

/// Maximum number of properties, and of constants, by which two shapes are found alike.
const MAX_COMPARED: usize = 64;

#[derive(Debug, Clone)]
pub(super) enum Shape {
    /// A subschema that is not taken apart yet.
    Node(NodeId),
    /// One type, with the node's rules for it.
    Typed(NodeId, ValueType),
    /// The node's `enum` or `const`.
    Values(NodeId),
    /// A node that must not match.
    Not(NodeId),
    /// `if`, `then` and `else`.
    Condition([NodeId; 3]),
    /// The node's reference, which cannot be followed.
    Opaque(NodeId),
    /// Every member holds. Without members, any value does.
    All(Vec<Shape>),
    /// At least one member holds. Without members, no value does.
    Any(Vec<Shape>),
    /// Exactly one member of the node's `oneOf` holds.
    One(NodeId, Vec<Shape>),
}

impl Shape {
    pub(super) fn of(model: &Model, id: NodeId) -> Self {
        if id == NOTHING {
            return Self::Any(Vec::new());
        }
        let node = &model.nodes[id];
        let nodes = |ids: &[NodeId]| ids.iter().copied().map(Self::Node).collect::<Vec<_>>();
        let mut parts = nodes(&node.all_of);
        parts.retain(|part| !matches!(part, Self::Node(ANYTHING)));
        if node.types.is_empty() {
            parts.extend(node.implied_types().map(|own| Self::Typed(id, own)));
        } else {
            parts.push(grouped(
                node.types.iter().map(|own| Self::Typed(id, *own)).collect(),
                Self::Any,
            ));
        }
        parts.extend(node.values.as_ref().map(|_| Self::Values(id)));
        parts.extend((!node.any_of.is_empty()).then(|| grouped(nodes(&node.any_of), Self::Any)));
        parts.extend(
            (!node.one_of.is_empty()).then(|| grouped(nodes(&node.one_of), |all| Self::One(id, all))),
        );
        parts.extend(node.not.map(Self::Not));
        parts.extend(node.condition.map(Self::Condition));
        parts.extend(node.opaque.as_ref().map(|_| Self::Opaque(id)));
        grouped(parts, Self::All)
    }

    /// Returns the steps that building this shape took.
    pub(super) fn weight(&self) -> usize {
        match self {
            Self::All(members) | Self::Any(members) | Self::One(_, members) => {
                members.iter().map(Self::weight).sum()
            }
            _ => 1,
        }
    }

    /// Scores how likely another shape is an earlier version of this object: by the names of their
    /// properties, and above all by the constants that tag them.
    pub(super) fn likeness(&self, model: &Model, other: &Self, others: &Model) -> i64 {
        let (own, other) = (self.properties(model), other.properties(others));
        let scores = own.iter().filter_map(|(name, id)| {
            let tags = (
                &model.nodes[**id].values,
                &others.nodes[**other.get(name)?].values,
            );
            Some(match tags {
                (Some(own), Some(other))
                    if own
                        .iter()
                        .take(MAX_COMPARED)
                        .any(|one| other.binary_search(one).is_ok()) =>
                {
                    1000
                }
                (Some(_), Some(_)) => -1000,
                _ => 1,
            })
        });
        scores.sum()
    }

    fn properties<'a>(&self, model: &'a Model) -> BTreeMap<&'a String, &'a NodeId> {
        let (Self::Node(id) | Self::Typed(id, _)) = self else {
            return BTreeMap::new();
        };
        let objects = parts(&model.nodes, *id).filter_map(|node| node.object.as_ref());
        objects
            .flat_map(|rules| &rules.properties)
            .take(MAX_COMPARED)
            .collect()
    }

    /// Describes the shape for a message.
    pub(super) fn describe(&self, model: &Model) -> String {
        let words = match self {
            Self::Typed(_, own) => return own.to_string(),
            Self::Node(id) => match model.nodes[*id].types.as_slice() {
                [only] => return only.to_string(),
                _ => "another schema",
            },
            Self::Values(_) => "a list of values",
            Self::Not(_) => "a schema with not",
            Self::Condition(_) => "a schema with if",
            Self::Opaque(_) => "a dynamic reference",
            Self::All(members) if members.is_empty() => "any value",
            Self::Any(members) if members.is_empty() => "no value",
            Self::All(_) => "a combination of schemas",
            Self::Any(_) => "a choice of schemas",
            Self::One(..) => "a oneOf",
        };
        words.to_owned()
    }
}

fn grouped(mut members: Vec<Shape>, group: impl FnOnce(Vec<Shape>) -> Shape) -> Shape {
    if members.len() == 1 {
        members.remove(0)
    } else {
        group(members)
    }
}
