//! Decides whether a reader can read all records of a writer. Fields match by number, and messages
//! by name, also in references.

use std::collections::{BTreeMap, HashMap, HashSet};

use prost_reflect::{Cardinality, Kind};

use super::model::{Content, Field, MessageId, Model};
use crate::error::short;
use crate::judge::{Comparison, Direction, Judge};

const NEW_FIELD: &str = "Keep it as it was, and add a field with a new number";

pub(crate) fn compare(reader: &Model, writer: &Model, judge: &mut Judge) {
    let (own, other) = (reader.file.package_name(), writer.file.package_name());
    if own != other {
        let named = |package: &str| {
            if package.is_empty() {
                "none".to_owned()
            } else {
                short(package)
            }
        };
        judge.find("Keep the package", |direction| {
            format!("the package {}", direction.change(named(own), named(other)))
        });
    }
    Matcher {
        reader,
        writer,
        judge,
    }
    .siblings(&reader.top, &writer.top);
}

struct Matcher<'a> {
    reader: &'a Model,
    writer: &'a Model,
    judge: &'a mut Judge,
}

impl Comparison for Matcher<'_> {
    fn judge(&mut self) -> &mut Judge {
        self.judge
    }
}

impl Matcher<'_> {
    fn siblings(&mut self, own: &[MessageId], written: &[MessageId]) -> bool {
        if !self.judge.spend(own.len() + written.len()) {
            return false;
        }
        let (reader, writer) = (self.reader, self.writer);
        let own: HashMap<_, _> = own
            .iter()
            .map(|id| (reader.messages[*id].descriptor.name(), *id))
            .collect();
        let mut reads_all = true;
        // A map's entry is compared with its field, which may have been renamed.
        for id in written
            .iter()
            .filter(|id| !writer.messages[**id].descriptor.is_map_entry())
        {
            reads_all &= match own.get(writer.messages[*id].descriptor.name()) {
                Some(own) => self.messages(*own, *id),
                None => {
                    let remedy = self
                        .judge
                        .direction
                        .pick("Keep it", "Put it into a schema of its own");
                    self.judge.find(remedy, |direction| {
                        format!(
                            "the message {} is {}",
                            short(writer.local_name(*id)),
                            direction.pick("removed", "new")
                        )
                    })
                }
            };
        }
        reads_all
    }

    fn messages(&mut self, own_id: MessageId, written_id: MessageId) -> bool {
        self.once((own_id, written_id), |this| {
            let (own, written) = (&this.reader.messages[own_id], &this.writer.messages[written_id]);
            if !this.judge.spend(own.fields.len() + written.fields.len()) {
                return false;
            }
            let mut reads_all = this.oneofs(own_id, written_id);
            for field in &own.fields {
                reads_all &= match written.position(field.number) {
                    Some(position) => this.fields((own_id, field), (written_id, &written.fields[position])),
                    None => this.may_be_absent(own_id, field, ["new", "removed"]),
                };
            }
            for field in written
                .fields
                .iter()
                .filter(|field| own.position(field.number).is_none())
            {
                reads_all &= this.may_be_absent(own_id, field, ["removed", "new"]);
            }
            this.siblings(&own.nested, &written.nested) & reads_all
        })
    }

    fn find(
        &mut self,
        owner: MessageId,
        field: &Field,
        remedy: &'static str,
        predicate: impl FnOnce(Direction) -> String,
    ) -> bool {
        let message = self.reader.local_name(owner);
        self.judge.find(remedy, |direction| {
            format!(
                "the field {}.{} {}",
                short(message),
                short(&field.name),
                predicate(direction)
            )
        })
    }

    fn may_be_absent(&mut self, owner: MessageId, field: &Field, [backward, forward]: [&str; 2]) -> bool {
        field.cardinality != Cardinality::Required
            || self.find(owner, field, "Add and remove only optional fields", |direction| {
                format!("is required, and {}", direction.pick(backward, forward))
            })
    }

    fn fields(&mut self, (owner, own): (MessageId, &Field), (other, written): (MessageId, &Field)) -> bool {
        let (reader, writer) = (self.reader, self.writer);
        let is_entry = |model: &Model, id: MessageId| model.messages[id].descriptor.is_map_entry();
        let is_same = match (own.content, written.content) {
            (Content::Message(own), Content::Message(written))
            | (Content::Group(own), Content::Group(written)) => {
                // Karapace exports a map as a list of its entries, which has the same bytes.
                let is_same = (is_entry(reader, own) && is_entry(writer, written))
                    || reader.local_name(own) == writer.local_name(written);
                if is_same {
                    return self.messages(own, written);
                }
                false
            }
            (Content::String | Content::Bytes, Content::String | Content::Bytes) => return true,
            (own, written) => own == written,
        };
        if !is_same {
            return self.find(owner, own, NEW_FIELD, |direction| {
                direction.change(type_name(reader, owner, own), type_name(writer, other, written))
            });
        }
        // As in Confluent's registry, only labels that the text has count.
        let labels = (label(reader, owner, own), label(writer, other, written));
        match labels {
            (Some(one), Some(another)) if one != another => {
                self.find(owner, own, NEW_FIELD, |direction| direction.change(one, another))
            }
            _ => true,
        }
    }

    /// Checks that the reader keeps every field of a oneof, and lets no field exclude one that it
    /// did not exclude for the writer.
    fn oneofs(&mut self, own_id: MessageId, written_id: MessageId) -> bool {
        let (own, written) = (&self.reader.messages[own_id], &self.writer.messages[written_id]);
        let (own_oneofs, written_oneofs) = (oneofs(self.reader, own_id), oneofs(self.writer, written_id));
        let mut oneof_of = HashMap::new();
        let mut reads_all = true;
        for (name, numbers) in &written_oneofs {
            oneof_of.extend(numbers.iter().map(|number| (*number, name)));
            let (kept, dropped): (Vec<u32>, Vec<u32>) = numbers
                .iter()
                .partition(|number| own.position(**number).is_some());
            let remains = own_oneofs.contains_key(name) || !kept.is_empty();
            if let Some(position) = dropped
                .first()
                .filter(|_| remains)
                .and_then(|number| written.position(*number))
            {
                let remedy = self
                    .judge
                    .direction
                    .pick("Keep it, and mark it as deprecated", "Add it outside the oneof");
                reads_all &= self.find(own_id, &written.fields[position], remedy, |direction| {
                    format!(
                        "is {} the oneof {}",
                        direction.pick("removed from", "new in"),
                        short(name)
                    )
                });
            }
        }
        for (name, numbers) in &own_oneofs {
            let known = numbers
                .iter()
                .filter(|number| written.position(**number).is_some());
            let origins: HashSet<_> = known.map(|number| oneof_of.get(number).ok_or(number)).collect();
            if origins.len() > 1 {
                let message = self.reader.local_name(own_id);
                reads_all &= self
                    .judge
                    .find("Leave those fields where they were", |direction| {
                        let change = direction.pick(
                            "gains fields that could be set together",
                            "loses fields that excluded each other",
                        );
                        format!("the oneof {}.{} {change}", short(message), short(name))
                    });
            }
        }
        reads_all
    }
}

/// Returns the field numbers of each oneof that the text declares.
fn oneofs(model: &Model, id: MessageId) -> BTreeMap<String, Vec<u32>> {
    let declared = model.messages[id]
        .descriptor
        .oneofs()
        .filter(|oneof| !oneof.is_synthetic());
    declared
        .map(|oneof| {
            (
                oneof.name().to_owned(),
                oneof.fields().map(|field| field.number()).collect(),
            )
        })
        .collect()
}

fn label(model: &Model, owner: MessageId, field: &Field) -> Option<&'static str> {
    match field.cardinality {
        Cardinality::Repeated => Some("repeated"),
        Cardinality::Required => Some("required"),
        Cardinality::Optional => {
            let message = &model.messages[owner].descriptor;
            let own = message.get_field(field.number)?;
            let is_in_oneof = own.containing_oneof().is_some_and(|oneof| !oneof.is_synthetic());
            (own.supports_presence() && !is_in_oneof).then_some("optional")
        }
    }
}

fn type_name(model: &Model, owner: MessageId, field: &Field) -> String {
    match model.messages[owner]
        .descriptor
        .get_field(field.number)
        .map(|own| own.kind())
    {
        Some(Kind::Message(inner)) if inner.is_map_entry() => "a map".to_owned(),
        Some(kind) => short(&format!("{kind:?}")),
        None => "an extension".to_owned(),
    }
}
