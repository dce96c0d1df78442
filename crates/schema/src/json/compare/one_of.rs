//! Compares with a reader's `oneOf`. It refuses a value that matches two alternatives, so a new or
//! looser alternative must be shown to exclude the values of the others.

use super::Coverage;
use super::shape::Shape;
use super::typed::for_undeclared;
use crate::json::model::{ANYTHING, Count, Model, NOTHING, Node, NodeId, NumberRules, ValueType};
use crate::judge::Comparison;

/// Maximum nesting of the subschemas in which a contradiction is sought.
const MAX_DEPTH: usize = 8;

impl<'a> Coverage<'a> {
    /// Compares the `oneOf`s of two nodes. `whole` is the reader's.
    pub(super) fn one_ofs(&mut self, whole: &Shape, reader: NodeId, writer: NodeId) -> bool {
        let owner = &self.writer().nodes[writer];
        let (own, written) = (&self.reader().nodes[reader].one_of, &owner.one_of);
        let (mut pairs, mut is_kept, mut next) = (Vec::new(), vec![false; own.len()], 0);
        for id in written {
            // Most alternatives keep their order.
            let mut order = (next..own.len()).chain(0..next);
            let same = order.clone().find(|at| {
                !is_kept[*at] && self.trial(|this| this.nodes(own[*at], *id)) && self.reversed(own[*at], *id)
            });
            match same.or_else(|| order.find(|at| self.trial(|this| this.nodes(own[*at], *id)))) {
                Some(at) => {
                    is_kept[at] |= same.is_some();
                    pairs.push((at, *id));
                    next = at + 1;
                }
                // The writer's whole `oneOf` may have become one alternative.
                None if self.trial(|this| this.exactly_one(reader, &Shape::Node(writer))) => return true,
                None if self.covers(whole, &Shape::Node(*id)) => {}
                None => return false,
            }
        }
        // The writer's own `oneOf` has kept other values out of an unchanged alternative.
        let mut changed = (0..own.len()).filter(|at| !is_kept[*at]);
        changed.all(|at| {
            let mut others = pairs.iter().filter(|(taker, _)| *taker != at);
            others.all(|(_, id)| self.excludes(own[at], *id, required(owner), 0))
        }) || self.trial(|this| this.exactly_one(reader, &Shape::Node(writer)))
            || self.overlaps()
    }

    /// True if one alternative takes all of the writer's values, and the others take none.
    pub(super) fn exactly_one(&mut self, reader: NodeId, writer: &Shape) -> bool {
        let own = &self.reader().nodes[reader].one_of;
        let taker = own.iter().position(|id| self.covers(&Shape::Node(*id), writer));
        taker
            .is_some_and(|taker| (0..own.len()).all(|at| at == taker || self.excludes_shape(own[at], writer)))
    }

    pub(super) fn overlaps(&mut self) -> bool {
        let remedy = self.judge.direction.pick(
            "Use anyOf, or give the alternatives different types or a required constant",
            "Keep its alternatives",
        );
        self.find(remedy, |direction| {
            let age = direction.pick("new", "old");
            format!("may match more than one alternative of the {age} oneOf")
        })
    }

    fn excludes_shape(&mut self, reader: NodeId, writer: &Shape) -> bool {
        match writer {
            Shape::Typed(_, own) if lacks_type(&self.reader().nodes[reader], *own) => true,
            Shape::Node(id) | Shape::Typed(id, _) | Shape::Values(id) | Shape::One(id, _) => {
                self.excludes(reader, *id, &[], 0)
            }
            Shape::All(members) => members.iter().any(|member| self.excludes_shape(reader, member)),
            Shape::Any(members) => members.iter().all(|member| self.excludes_shape(reader, member)),
            _ => false,
        }
    }

    /// True if no value can match both. An object is known to have the properties `present`.
    fn excludes(&mut self, reader: NodeId, writer: NodeId, present: &[String], depth: usize) -> bool {
        if reader == NOTHING || writer == NOTHING {
            return true;
        } else if depth == MAX_DEPTH || !self.judge.spend(1) {
            return false;
        }
        let sides = [(self.reader(), reader), (self.writer(), writer)];
        let [own, other] = sides.map(|(model, id)| &model.nodes[id]);
        let mut types = other.types.clone();
        types.extend(other.implied_types().filter(|_| other.types.is_empty()));
        let is_contradicted = |one: &ValueType| {
            lacks_type(own, *one)
                || bounds_differ(*one, own, other)
                || (*one == ValueType::Object && self.property_differs(own, other, present, depth))
        };
        (!types.is_empty() && types.iter().all(is_contradicted))
            || self.refuses_constants(sides[0], sides[1])
            || self.refuses_constants(sides[1], sides[0])
            || by_parts(other, |id| self.excludes(reader, id, present, depth + 1))
            || by_parts(own, |id| self.excludes(id, writer, present, depth + 1))
    }

    fn refuses_constants(&mut self, (model, id): (&Model, NodeId), listing: (&'a Model, NodeId)) -> bool {
        let values = self.constants(listing.0, listing.1, 0);
        values.is_some_and(|values| {
            values
                .iter()
                .all(|value| self.accepts(model, id, value) == Some(false))
        })
    }

    /// True if a property must be present, and no value of it suits both.
    fn property_differs(&mut self, own: &Node, other: &Node, present: &[String], depth: usize) -> bool {
        let mut names = required(own).iter().chain(required(other)).chain(present);
        let patterns: usize = own
            .object
            .iter()
            .chain(&other.object)
            .map(|rules| rules.patterns.len())
            .sum();
        names.any(|name| {
            let is_declared = other
                .object
                .as_ref()
                .is_none_or(|rules| rules.properties.contains_key(name));
            let is_written = is_declared
                || !other.all_of.is_empty()
                || [required(other), present]
                    .iter()
                    .any(|names| names.binary_search(name).is_ok());
            self.judge.spend(1 + patterns)
                && ((self.is_lenient && !is_written)
                    || self.excludes(
                        property(self.reader(), own, name),
                        property(self.writer(), other, name),
                        &[],
                        depth + 1,
                    ))
        })
    }
}

/// True if `is_excluded` holds for a part that a node includes, or for all of its alternatives.
fn by_parts(node: &Node, mut is_excluded: impl FnMut(NodeId) -> bool) -> bool {
    node.all_of.iter().any(|id| is_excluded(*id))
        || [&node.any_of, &node.one_of]
            .iter()
            .any(|ids| !ids.is_empty() && ids.iter().all(|id| is_excluded(*id)))
}

fn required(node: &Node) -> &[String] {
    node.object.as_ref().map_or(&[], |rules| &rules.required)
}

/// Returns a schema that a property's value must match.
fn property(model: &Model, node: &Node, name: &str) -> NodeId {
    node.object
        .as_ref()
        .map_or(ANYTHING, |rules| match rules.properties.get(name) {
            Some(id) => *id,
            // Another subschema may evaluate the property.
            None if rules.additional.is_none() => ANYTHING,
            None => for_undeclared(model, rules, name),
        })
}

fn lacks_type(node: &Node, other: ValueType) -> bool {
    !node.types.is_empty()
        && !node
            .types
            .iter()
            .any(|own| own.includes(other) || other.includes(*own))
}

/// True if no value of a type is within the bounds of both.
fn bounds_differ(own: ValueType, one: &Node, other: &Node) -> bool {
    let is_shorter = |low: Count, high: Count| low.max.zip(high.min).is_some_and(|(max, min)| max < min);
    let is_below = |low: &Node, high: &Node| {
        Some(match own {
            ValueType::Integer | ValueType::Number => is_less(low.number.as_ref()?, high.number.as_ref()?),
            ValueType::String => is_shorter(low.string.as_ref()?.length, high.string.as_ref()?.length),
            ValueType::Array => is_shorter(low.array.as_ref()?.length, high.array.as_ref()?.length),
            _ => false,
        })
    };
    is_below(one, other) == Some(true) || is_below(other, one) == Some(true)
}

fn is_less(low: &NumberRules, high: &NumberRules) -> bool {
    let is_open = low.exclusive_maximum.is_some() || high.exclusive_minimum.is_some();
    let ends = low
        .exclusive_maximum
        .or(low.maximum)
        .zip(high.exclusive_minimum.or(high.minimum));
    ends.is_some_and(|(max, min)| max < min || (is_open && max == min))
}
