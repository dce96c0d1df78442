//! Decides whether a reader accepts all values that a writer allows. Keyword by keyword, the
//! reader's constraints may only be looser. A change that these rules cannot judge is refused.
//!
//! This file compares combinations of schemas, and `typed` the rules of one type. `constants`
//! tries the values of a writer that lists them, and `one_of` looks for alternatives that overlap.

mod constants;
mod one_of;
mod shape;
mod typed;

use tidelog_types::CompatibilityPolicy;

use self::shape::Shape;
use super::model::{Model, NodeId};
use crate::error::short;
use crate::judge::{Comparison, Direction, Judge};

pub(crate) fn compare(reader: &Model, writer: &Model, policy: CompatibilityPolicy, judge: &mut Judge) {
    let mut coverage = Coverage {
        models: [reader, writer],
        is_reversed: false,
        is_lenient: policy == CompatibilityPolicy::Lenient,
        path: Vec::new(),
        judge,
    };
    coverage.nodes(reader.root, writer.root);
}

struct Coverage<'a> {
    /// The reader and the writer.
    models: [&'a Model; 2],
    /// True below an odd number of `not`s, where the two have changed places.
    is_reversed: bool,
    is_lenient: bool,
    /// The names that lead to the value whose schemas are compared.
    path: Vec<&'a str>,
    judge: &'a mut Judge,
}

impl Comparison for Coverage<'_> {
    fn judge(&mut self) -> &mut Judge {
        self.judge
    }
}

impl<'a> Coverage<'a> {
    const fn reader(&self) -> &'a Model {
        self.models[self.is_reversed as usize]
    }

    const fn writer(&self) -> &'a Model {
        self.models[!self.is_reversed as usize]
    }

    /// Records a finding about the current value, and returns false.
    fn find(&mut self, remedy: &'static str, predicate: impl FnOnce(Direction) -> String) -> bool {
        let path = &self.path;
        self.judge.find(remedy, |direction| {
            let place = match path.as_slice() {
                [] => "the record".to_owned(),
                _ => format!("the property {}", short(&path.join(".").replace(".[", "["))),
            };
            format!("{place} {}", predicate(direction))
        })
    }

    /// Records that the reader has a constraint which the writer lacks, or a stricter one.
    fn stricter(&mut self, keyword: &str) -> bool {
        let remedy = self
            .judge
            .direction
            .pick("Only loosen constraints", "Only tighten constraints");
        self.find(remedy, |direction| {
            format!("gets a {} {keyword}", direction.pick("stricter", "looser"))
        })
    }

    fn below(&mut self, name: &'a str, compare: impl FnOnce(&mut Self) -> bool) -> bool {
        self.path.push(name);
        let covers = compare(self);
        self.path.pop();
        covers
    }

    fn nodes(&mut self, reader: NodeId, writer: NodeId) -> bool {
        self.covers(&Shape::Node(reader), &Shape::Node(writer))
    }

    /// True if the writer's node accepts all that the reader's allows.
    fn reversed(&mut self, reader: NodeId, writer: NodeId) -> bool {
        self.is_reversed = !self.is_reversed;
        let covers = self.trial(|this| this.nodes(writer, reader));
        self.is_reversed = !self.is_reversed;
        covers
    }

    fn opened(&mut self, model: &Model, id: NodeId) -> Shape {
        let shape = Shape::of(model, id);
        self.judge.spend(shape.weight());
        shape
    }

    fn covers(&mut self, reader: &Shape, writer: &Shape) -> bool {
        match (reader, writer) {
            (Shape::Node(own), Shape::Node(other)) => {
                self.once((2 * own + usize::from(self.is_reversed), *other), |this| {
                    if let Some(covers) = this.covers_constants(*own, *other) {
                        return covers;
                    }
                    let (reader, writer) = (
                        this.opened(this.reader(), *own),
                        this.opened(this.writer(), *other),
                    );
                    this.covers(&reader, &writer)
                })
            }
            _ => self.nested(|this| this.combinations(reader, writer)),
        }
    }

    fn combinations(&mut self, reader: &Shape, writer: &Shape) -> bool {
        match (reader, writer) {
            (Shape::Node(id), _) if !matches!(writer, Shape::Any(_) | Shape::All(_)) => {
                let reader = self.opened(self.reader(), *id);
                self.covers(&reader, writer)
            }
            (Shape::All(members), _) => members
                .iter()
                .fold(true, |all, member| self.covers(member, writer) & all),
            // Values that match two alternatives are allowed by anyOf alone.
            (Shape::One(..), Shape::Any(members))
                if members.iter().any(|member| matches!(member, Shape::Node(_))) =>
            {
                self.changes(reader, writer)
            }
            (Shape::One(own, _), Shape::One(other, _)) => self.one_ofs(reader, *own, *other),
            (Shape::Any(members), _)
                if !matches!(writer, Shape::Any(_))
                    && members
                        .iter()
                        .any(|member| self.trial(|this| this.covers(member, writer))) =>
            {
                true
            }
            (Shape::One(own, _), _) if self.trial(|this| this.exactly_one(*own, writer)) => true,
            (_, Shape::Any(members) | Shape::One(_, members)) => members
                .iter()
                .fold(true, |all, member| self.covers(reader, member) & all),
            (_, Shape::All(members))
                if members
                    .iter()
                    .any(|member| self.trial(|this| this.covers(reader, member))) =>
            {
                true
            }
            (Shape::Node(id), _) => {
                let reader = self.opened(self.reader(), *id);
                self.covers(&reader, writer)
            }
            (_, Shape::Node(id)) => {
                let writer = self.opened(self.writer(), *id);
                self.covers(reader, &writer)
            }
            (Shape::Any(_) | Shape::One(..), _) | (_, Shape::All(_)) => self.explain(reader, writer),
            _ => self.pieces(reader, writer),
        }
    }

    /// Records why no member fits. A member of the same kind gives the most exact finding.
    fn explain(&mut self, reader: &Shape, writer: &Shape) -> bool {
        if self.judge.is_trial() {
            return false;
        }
        let [own, other] = [self.reader(), self.writer()];
        let (own_kind, other_kind) = (reader.describe(own), writer.describe(other));
        match (reader, writer) {
            (Shape::One(_, members), _)
                if members
                    .iter()
                    .any(|member| self.trial(|this| this.covers(member, writer))) =>
            {
                self.overlaps()
            }
            (_, Shape::All(members)) => {
                match members.iter().find(|member| member.describe(other) == own_kind) {
                    Some(member) => self.covers(reader, member),
                    None => self.changes(reader, writer),
                }
            }
            (Shape::Any(members) | Shape::One(_, members), _) if !members.is_empty() => {
                let alike = members
                    .iter()
                    .rev()
                    .filter(|member| member.describe(own) == other_kind);
                let namesake =
                    (members.iter().rev()).max_by_key(|member| member.likeness(own, writer, other));
                let namesake = namesake.filter(|member| member.likeness(own, writer, other) > 0);
                match namesake.or_else(|| alike.max_by_key(|member| member.likeness(own, writer, other))) {
                    Some(member) => self.covers(member, writer),
                    None => {
                        let remedy = self
                            .judge
                            .direction
                            .pick("Keep that alternative", "Add a new property instead");
                        self.find(remedy, |direction| {
                            format!(
                                "{} {other_kind}",
                                direction.pick("no longer allows", "newly allows")
                            )
                        })
                    }
                }
            }
            _ => self.changes(reader, writer),
        }
    }

    fn pieces(&mut self, reader: &Shape, writer: &Shape) -> bool {
        let (own, other) = (&self.reader().nodes, &self.writer().nodes);
        match (reader, writer) {
            (Shape::Typed(reader, own_type), Shape::Typed(writer, other_type))
                if own_type.includes(*other_type) =>
            {
                self.typed(*own_type, &own[*reader], &other[*writer])
            }
            // Kafka Connect once wrote decimals as strings, and now as numbers.
            (Shape::Typed(reader, _), Shape::Typed(writer, _))
                if own[*reader].is_connect_bytes && other[*writer].is_connect_bytes =>
            {
                true
            }
            (Shape::Values(reader), Shape::Values(writer)) => {
                let known = own[*reader].values.as_deref().unwrap_or_default();
                let mut written = other[*writer].values.iter().flatten();
                let unknown = written
                    .find(|value| !self.judge.spend(value.weight()) || known.binary_search(value).is_err());
                unknown.is_none_or(|value| self.lacks(value))
            }
            (Shape::Typed(own, _), Shape::Values(other)) => self
                .covers_constants(*own, *other)
                .unwrap_or_else(|| self.changes(reader, writer)),
            (Shape::Not(reader), Shape::Not(writer)) => {
                self.reversed(*reader, *writer) || self.stricter("not")
            }
            (Shape::Condition(reader), Shape::Condition(writer)) => {
                let is_same = self.trial(|this| this.nodes(reader[0], writer[0]))
                    && self.reversed(reader[0], writer[0]);
                if !is_same {
                    return self.find("Keep the condition", |_| "gets another if".to_owned());
                }
                self.nodes(reader[1], writer[1]) & self.nodes(reader[2], writer[2])
            }
            (Shape::Opaque(reader), Shape::Opaque(writer))
                if own[*reader].opaque == other[*writer].opaque =>
            {
                true
            }
            _ => self.changes(reader, writer),
        }
    }

    fn changes(&mut self, reader: &Shape, writer: &Shape) -> bool {
        match reader {
            Shape::Values(_) => self.stricter("enum"),
            Shape::Not(_) => self.stricter("not"),
            Shape::Condition(_) => self.stricter("if"),
            _ => {
                let (own, other) = (self.reader(), self.writer());
                self.find("Keep its type, and add a new property instead", |direction| {
                    direction.change(reader.describe(own), writer.describe(other))
                })
            }
        }
    }
}
