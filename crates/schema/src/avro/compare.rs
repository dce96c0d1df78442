//! Decides whether a reader can read all records of a writer, by the specification's schema
//! resolution. A logical type may come or go, but must not give the stored values another meaning.

use std::collections::{HashMap, HashSet};

use super::defaults;
use super::model::{Field, Kind, Model, Type, TypeId};
use crate::error::short;
use crate::judge::{Comparison, Judge};

pub(crate) fn compare(reader: &Model, writer: &Model, judge: &mut Judge) {
    let mut resolution = Resolution {
        reader,
        writer,
        judge,
    };
    resolution.reads(reader.root, writer.root, None);
}

struct Resolution<'a> {
    reader: &'a Model,
    writer: &'a Model,
    judge: &'a mut Judge,
}

/// The record and field whose type is compared. `None` is the schema itself.
type Place<'a> = Option<(&'a Type, &'a Field)>;

fn named(place: Place<'_>) -> String {
    match place {
        Some((record, field)) => format!("the field {}.{}", short(record.short_name()), short(&field.name)),
        None => "the schema".to_owned(),
    }
}

impl Comparison for Resolution<'_> {
    fn judge(&mut self) -> &mut Judge {
        self.judge
    }
}

impl<'a> Resolution<'a> {
    fn reads(&mut self, reader_id: TypeId, writer_id: TypeId, place: Place<'a>) -> bool {
        let (reader, writer) = (&self.reader.types[reader_id], &self.writer.types[writer_id]);
        let pair = (reader_id, writer_id);
        if !self.judge.spend(1) {
            return false;
        }
        if let Some((own, written)) = reader.logical.zip(writer.logical)
            && own.meaning() != written.meaning()
        {
            return self
                .judge
                .find("Keep its type, and add a new field instead", |direction| {
                    format!(
                        "{} {}",
                        named(place),
                        direction.change(own.meaning(), written.meaning())
                    )
                });
        }
        match (&reader.kind, &writer.kind) {
            (_, Kind::Union(branches)) => self.once(pair, |this| {
                let branches = branches.iter();
                branches.fold(true, |all, branch| this.reads(reader_id, branch.id, place) & all)
            }),
            (Kind::Union(_), _) => self.union_reads(reader_id, writer_id, place),
            (Kind::Array(reader), Kind::Array(writer)) | (Kind::Map(reader), Kind::Map(writer)) => {
                self.once(pair, |this| this.reads(*reader, *writer, place))
            }
            (Kind::Long, Kind::Int)
            | (Kind::Float, Kind::Int | Kind::Long)
            | (Kind::Double, Kind::Int | Kind::Long | Kind::Float)
            | (Kind::Bytes, Kind::String)
            | (Kind::String, Kind::Bytes) => true,
            (own, other) if own.word() != other.word() => {
                self.judge
                    .find("Keep its type, and add a new field instead", |direction| {
                        let change = direction.change(short(reader.short_name()), short(writer.short_name()));
                        format!("the type of {} {change}", named(place))
                    })
            }
            _ if reader.name.is_none() => true,
            _ if !has_name_of(reader, writer) => {
                let remedy = self
                    .judge
                    .direction
                    .pick("Add the old name to its aliases", "Keep the old name");
                self.judge.find(remedy, |direction| {
                    let change = direction.change(short(reader.full_name()), short(writer.full_name()));
                    format!("the name of the {} {change}", reader.kind.word())
                })
            }
            _ => self.once(pair, |this| this.named_reads(reader, writer)),
        }
    }

    fn union_reads(&mut self, reader_id: TypeId, writer_id: TypeId, place: Place<'a>) -> bool {
        let (reader, writer) = (self.reader, &self.writer.types[writer_id]);
        let Kind::Union(branches) = &reader.types[reader_id].kind else {
            return false;
        };
        let mut ids = branches.iter().map(|branch| branch.id);
        if ids
            .clone()
            .any(|id| self.trial(|this| this.reads(id, writer_id, place)))
        {
            return true;
        }
        // A branch of the writer's name gives the more exact finding.
        if let Some(id) = ids.find(|id| reader.types[*id].short_name() == writer.short_name()) {
            return self.reads(id, writer_id, place);
        }
        let remedy = self
            .judge
            .direction
            .pick("Keep that type in the union", "Add a new field instead");
        self.judge.find(remedy, |direction| {
            let verb = direction.pick("no longer allows", "newly allows");
            format!("{} {verb} {}", named(place), short(writer.short_name()))
        })
    }

    fn named_reads(&mut self, reader: &'a Type, writer: &'a Type) -> bool {
        let name = reader.short_name();
        match (&reader.kind, &writer.kind) {
            (Kind::Record(own), Kind::Record(written)) => self.record_reads(reader, own, written),
            (Kind::Fixed(own), Kind::Fixed(written)) if own != written => {
                self.judge.find("Keep its size", |direction| {
                    format!("the size of {} {}", short(name), direction.change(own, written))
                })
            }
            (
                Kind::Enum {
                    symbols,
                    has_default: false,
                },
                Kind::Enum { symbols: written, .. },
            ) => {
                if !self.judge.spend(symbols.len() + written.len()) {
                    return false;
                }
                let known: HashSet<_> = symbols.iter().collect();
                let remedy = self.judge.direction.pick(
                    "Keep the symbol, or give the enum a default",
                    "Give the enum a default first, and add the symbol in a later version",
                );
                written
                    .iter()
                    .find(|symbol| !known.contains(symbol))
                    .is_none_or(|symbol| {
                        self.judge.find(remedy, |direction| {
                            let verb = direction.pick("loses", "gains");
                            format!("the enum {} {verb} the symbol {}", short(name), short(symbol))
                        })
                    })
            }
            _ => true,
        }
    }

    fn record_reads(&mut self, record: &'a Type, fields: &'a [Field], written: &'a [Field]) -> bool {
        let aliases: usize = fields.iter().map(|field| field.aliases.len()).sum();
        if !self.judge.spend(fields.len() + written.len() + aliases) {
            return false;
        }
        let written: HashMap<_, _> = written.iter().map(|field| (&field.name, field.id)).collect();
        let mut reads_all = true;
        for field in fields {
            let place = Some((record, field));
            let aliases = field.aliases.iter().filter(|alias| **alias != field.name);
            let mut sources = aliases.chain([&field.name]).filter_map(|name| written.get(name));
            reads_all &= match (sources.next(), sources.next()) {
                (Some(id), None) => self.reads(field.id, *id, place),
                (Some(_), Some(_)) => self.judge.find("Remove the alias", |_| {
                    format!("{} matches two fields by its name and aliases", named(place))
                }),
                (None, _) if defaults::is_usable(self.reader, field, self.judge, 0) => true,
                (None, _) if field.default.is_some() => {
                    let remedy = self.judge.direction.pick(
                        "Correct the default",
                        "Correct the default first, and remove the field in a later version",
                    );
                    self.judge.find(remedy, |_| {
                        let default = short(field.default.as_deref().unwrap_or_default());
                        format!("the default {default} of {} does not suit its type", named(place))
                    })
                }
                (None, _) => {
                    let remedy = self.judge.direction.pick(
                        "Give it a default",
                        "Give it a default first, and remove it in a later version",
                    );
                    self.judge.find(remedy, |direction| {
                        let change = direction.pick("is new and has", "is removed and had");
                        format!("{} {change} no default", named(place))
                    })
                }
            };
        }
        reads_all
    }
}

fn has_name_of(reader: &Type, writer: &Type) -> bool {
    let aliases = reader.name.as_ref().map_or(&[][..], |name| &name.aliases);
    reader.short_name() == writer.short_name()
        || aliases
            .binary_search_by(|alias| alias.as_str().cmp(writer.full_name()))
            .is_ok()
}
