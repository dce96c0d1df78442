//! Compares the rules that two schemas have for one type.

use super::Coverage;
use crate::json::model::{
    ANYTHING, ArrayRules, Count, Model, NOTHING, Node, NodeId, NumberRules, ObjectRules, StringRules,
    ValueType, is_multiple,
};
use crate::judge::Comparison;
use crate::steps::Steps;
use crate::value::Number;

static NO_OBJECT_RULES: std::sync::LazyLock<ObjectRules> = std::sync::LazyLock::new(ObjectRules::default);

const OPEN_REMEDY: &str = "Set additionalProperties to false from the first version on, or set the subject's \
                           compatibility policy to LENIENT";

impl<'a> Coverage<'a> {
    pub(super) fn typed(&mut self, own: ValueType, reader: &'a Node, writer: &'a Node) -> bool {
        match own {
            ValueType::Null | ValueType::Boolean => true,
            ValueType::Integer | ValueType::Number => reader.number.as_ref().is_none_or(|rules| {
                self.numbers(rules, writer.number.as_deref().unwrap_or(&NumberRules::default()))
            }),
            ValueType::String => reader.string.as_ref().is_none_or(|rules| {
                self.strings(rules, writer.string.as_deref().unwrap_or(&StringRules::default()))
            }),
            ValueType::Array => reader.array.as_ref().is_none_or(|rules| {
                self.arrays(rules, writer.array.as_deref().unwrap_or(&ArrayRules::default()))
            }),
            ValueType::Object => reader.object.as_ref().is_none_or(|rules| {
                self.objects(rules, writer.object.as_deref().unwrap_or(&NO_OBJECT_RULES))
            }),
        }
    }

    /// Compares one keyword. `is_looser` gets the reader's value first.
    fn keyword<T>(
        &mut self,
        name: &str,
        reader: Option<T>,
        writer: Option<T>,
        is_looser: fn(&T, &T) -> bool,
    ) -> bool {
        reader.is_none_or(|reader| writer.is_some_and(|writer| is_looser(&reader, &writer)))
            || self.stricter(name)
    }

    fn counts(&mut self, [min, max]: [&str; 2], reader: Count, writer: Count) -> bool {
        self.keyword(min, reader.min, writer.min, u64::le)
            & self.keyword(max, reader.max, writer.max, u64::ge)
    }

    fn numbers(&mut self, reader: &NumberRules, writer: &NumberRules) -> bool {
        let divides = |factor: &Number, number: &Number| is_multiple(*number, *factor);
        self.keyword("minimum", reader.minimum, writer.minimum, Number::le)
            & self.keyword("maximum", reader.maximum, writer.maximum, Number::ge)
            & self.keyword(
                "exclusiveMinimum",
                reader.exclusive_minimum,
                writer.exclusive_minimum,
                Number::le,
            )
            & self.keyword(
                "exclusiveMaximum",
                reader.exclusive_maximum,
                writer.exclusive_maximum,
                Number::ge,
            )
            & self.keyword("multipleOf", reader.multiple_of, writer.multiple_of, divides)
    }

    fn strings(&mut self, reader: &StringRules, writer: &StringRules) -> bool {
        let text = |model: &'a Model, rules: &StringRules| rules.pattern.map(|id| &model.patterns[id].text);
        let (own, other) = (text(self.reader(), reader), text(self.writer(), writer));
        self.judge.spend(own.map_or(0, String::len) / 256);
        self.counts(["minLength", "maxLength"], reader.length, writer.length)
            & self.keyword("pattern", own, other, PartialEq::eq)
    }

    fn arrays(&mut self, reader: &ArrayRules, writer: &ArrayRules) -> bool {
        let item = |rules: &ArrayRules, index: usize| {
            let id = rules.prefix.get(index).copied();
            id.or(rules.rest).or(rules.unevaluated).unwrap_or(ANYTHING)
        };
        // The last index stands for all further items.
        let mut indexes = 0..=reader.prefix.len().max(writer.prefix.len());
        let items = self.below("[]", |this| {
            indexes.all(|index| this.nodes(item(reader, index), item(writer, index)))
        });
        let contains = match (reader.contains, writer.contains) {
            (None, _) => true,
            (Some(own), Some(other)) => {
                // A looser schema matches more items, which may then be too many.
                let is_looser = self.trial(|this| this.nodes(own, other));
                is_looser && (reader.contains_count.max.is_none() || self.reversed(own, other))
            }
            (Some(_), None) => false,
        };
        let matches = |rules: &ArrayRules| Count {
            min: rules.contains_count.min.or(rules.contains.and(Some(1))),
            ..rules.contains_count
        };
        let idle = reader
            .idle
            .is_none_or(|own| self.trial(|this| this.nodes(own, writer.idle.unwrap_or(ANYTHING))));
        items
            & (idle || self.stricter("additionalItems"))
            & (contains || self.stricter("contains"))
            & self.counts(["minContains", "maxContains"], matches(reader), matches(writer))
            & self.counts(["minItems", "maxItems"], reader.length, writer.length)
            & (!reader.is_unique || writer.is_unique || self.stricter("uniqueItems"))
    }

    fn objects(&mut self, reader: &'a ObjectRules, writer: &'a ObjectRules) -> bool {
        let names = reader.properties.len() + writer.properties.len() + reader.required.len();
        if !self
            .judge
            .spend(names * (1 + reader.patterns.len() + writer.patterns.len()))
        {
            return false;
        }
        let removed = writer
            .properties
            .keys()
            .filter(|name| !reader.properties.contains_key(*name));
        let mut covers = true;
        for name in reader.properties.keys().chain(removed) {
            covers &= self.below(name, |this| {
                this.property(name, reader, writer) && this.patterns_allow(name, reader, writer)
            });
        }
        for name in &reader.required {
            // A default does not help, because validators do not fill it in.
            if writer.required.binary_search(name).is_err() {
                let remedy = self.judge.direction.pick("Leave it optional", "Keep it required");
                covers &= self.below(name, |this| {
                    this.find(remedy, |direction| {
                        direction
                            .pick("becomes required", "is no longer required")
                            .to_owned()
                    })
                });
            }
        }
        let names = reader
            .names
            .is_none_or(|own| self.trial(|this| this.nodes(own, writer.names.unwrap_or(ANYTHING))));
        covers
            & (self.is_lenient || self.undeclared(reader, writer))
            & self.dependencies(reader, writer)
            & (names || self.stricter("propertyNames"))
            & self.counts(["minProperties", "maxProperties"], reader.size, writer.size)
    }

    fn property(&mut self, name: &str, reader: &ObjectRules, writer: &ObjectRules) -> bool {
        let (own, other) = (
            reader.properties.get(name).copied(),
            writer.properties.get(name).copied(),
        );
        if self.is_lenient && (own.is_none() || other.is_none()) {
            return true;
        }
        let own_id = own.unwrap_or_else(|| for_undeclared(self.reader(), reader, name));
        let other_id = other.unwrap_or_else(|| for_undeclared(self.writer(), writer, name));
        if self.trial(|this| this.nodes(own_id, other_id)) {
            true
        } else if other.is_none() && other_id == ANYTHING {
            self.find(OPEN_REMEDY, |direction| {
                let change = direction.pick("is new, and old", "is removed, and new");
                format!("{change} records may hold any value under its name")
            })
        } else if own.is_none() && own_id == NOTHING {
            let remedy = self
                .judge
                .direction
                .pick("Keep it", "Set the subject's compatibility policy to LENIENT");
            self.find(remedy, |direction| {
                let change = direction.pick("is removed from", "is new in");
                format!("{change} an object that allows no other properties")
            })
        } else {
            self.nodes(own_id, other_id)
        }
    }

    /// Compares a property that the writer declares with the reader's patterns, which apply too.
    fn patterns_allow(&mut self, name: &str, reader: &ObjectRules, writer: &ObjectRules) -> bool {
        let Some(declared) = writer.properties.get(name) else {
            return true;
        };
        let written: Vec<_> = matching(self.writer(), writer, name).chain([*declared]).collect();
        matching(self.reader(), reader, name).all(|own| {
            written
                .iter()
                .any(|other| self.trial(|this| this.nodes(own, *other)))
        }) || self.stricter("patternProperties")
    }

    /// Compares the schemas of the properties that neither side declares.
    fn undeclared(&mut self, reader: &ObjectRules, writer: &ObjectRules) -> bool {
        if !self.judge.spend(reader.patterns.len() * writer.patterns.len()) {
            return false;
        }
        let (own, other) = (&self.reader().patterns, &self.writer().patterns);
        let (own_rest, other_rest) = (rest(reader), rest(writer));
        let is_same = |one: usize, another: usize| own[one].text == other[another].text;
        let kept_or_new = reader.patterns.iter().map(|(pattern, id)| {
            let earlier = writer
                .patterns
                .iter()
                .find(|(another, _)| is_same(*pattern, *another));
            (*id, earlier.map_or(other_rest, |(_, id)| *id))
        });
        let dropped = writer.patterns.iter();
        let dropped = dropped.filter(|(another, _)| {
            !reader
                .patterns
                .iter()
                .any(|(pattern, _)| is_same(*pattern, *another))
        });
        let mut pairs = kept_or_new.chain(dropped.map(|(_, id)| (own_rest, *id)));
        let patterns = self.trial(|this| pairs.all(|(own, other)| this.nodes(own, other)));
        (patterns || self.stricter("patternProperties"))
            & (self.trial(|this| this.nodes(own_rest, other_rest)) || self.stricter("additionalProperties"))
    }

    fn dependencies(&mut self, reader: &ObjectRules, writer: &ObjectRules) -> bool {
        let required = reader.dependent_required.iter().all(|(name, names)| {
            let written = writer.dependent_required.get(name).map_or(&[][..], Vec::as_slice);
            self.judge.spend(1 + names.len()) && names.iter().all(|name| written.binary_search(name).is_ok())
        });
        let schemas = reader.dependent_schemas.iter().all(|(name, own)| {
            let other = writer.dependent_schemas.get(name).copied().unwrap_or(ANYTHING);
            self.trial(|this| this.nodes(*own, other))
        });
        (required && schemas) || self.stricter("dependency")
    }
}

fn rest(rules: &ObjectRules) -> NodeId {
    rules.additional.or(rules.unevaluated).unwrap_or(ANYTHING)
}

/// Returns the schema of a property that an object does not declare.
pub(super) fn for_undeclared(model: &Model, rules: &ObjectRules, name: &str) -> NodeId {
    matching(model, rules, name).next().unwrap_or_else(|| rest(rules))
}

/// Returns the schemas of the patterns that match a property's name.
fn matching(model: &Model, rules: &ObjectRules, name: &str) -> impl Iterator<Item = NodeId> {
    let found = rules.patterns.iter().filter(move |(pattern, _)| {
        model.patterns[*pattern].is_match(name, &mut Steps::for_record(name.len())) == Ok(true)
    });
    found.map(|(_, id)| *id)
}
