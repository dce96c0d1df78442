//! A linked Protobuf schema, with tables in which a walk finds each field quickly.

use std::collections::HashMap;

use prost_reflect::{Cardinality, FileDescriptor, Kind, MessageDescriptor};

use super::compile::link_stored;
use crate::error::{Mismatch, SchemaError, short};
use crate::source::{MAX_MODEL_BYTES, Source};

/// The memory of a linked descriptor for each of its bytes, as an estimate.
const MEMORY_PER_BYTE: usize = 24;
/// The memory that the built-in imports of a schema take, as an estimate.
const BUILT_IN_BYTES: usize = 16 * 1024;

pub(super) type MessageId = usize;

#[derive(Debug)]
pub(crate) struct Model {
    pub(super) file: FileDescriptor,
    /// The messages of the schema and of all its imports.
    pub(super) messages: Vec<Message>,
    pub(super) by_name: HashMap<String, MessageId>,
    /// The messages at the top of the schema's own file.
    pub(super) top: Vec<MessageId>,
    pub(crate) size_bytes: usize,
}

#[derive(Debug)]
pub(super) struct Message {
    pub(super) descriptor: MessageDescriptor,
    /// Fields and extensions, sorted by number.
    pub(super) fields: Vec<Field>,
    pub(super) nested: Vec<MessageId>,
    pub(super) has_required: bool,
    pub(super) is_any: bool,
    is_map_entry: bool,
}

#[derive(Debug)]
pub(super) struct Field {
    pub(super) number: u32,
    pub(super) name: String,
    pub(super) content: Content,
    pub(super) cardinality: Cardinality,
}

/// The encoding of a field. Types with the same encoding can replace each other.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Content {
    Varint,
    ZigZag,
    Fixed32,
    Fixed64,
    Float,
    Double,
    String,
    Bytes,
    Message(MessageId),
    Group(MessageId),
}

impl Model {
    pub(crate) fn load(own: Source<'_>, references: &[Source<'_>]) -> Result<Self, SchemaError> {
        let file = link_stored(own, references)?;
        let pool = file.parent_pool().clone();
        let by_name: HashMap<_, _> = pool
            .all_messages()
            .map(|own| own.full_name().to_owned())
            .zip(0..)
            .collect();
        let id_of = |message: MessageDescriptor| by_name.get(message.full_name()).copied();
        let messages = pool
            .all_messages()
            .map(|message| Message::new(message, id_of))
            .collect();
        let top = file.messages().filter_map(id_of).collect();
        let bytes = own.descriptor.len()
            + references
                .iter()
                .map(|source| source.descriptor.len())
                .sum::<usize>();
        // Every field and enum value repeats the full name of its owner.
        let of_messages = pool
            .all_messages()
            .map(|own| own.full_name().len() * (1 + own.fields().len()));
        let of_enums = pool
            .all_enums()
            .map(|own| own.full_name().len() * (1 + own.values().len()));
        let names: usize = of_messages.chain(of_enums).sum();
        let size_bytes = MEMORY_PER_BYTE * bytes + 3 * names + BUILT_IN_BYTES * pool.files().len();
        if size_bytes > MAX_MODEL_BYTES {
            return Err(SchemaError::new(
                "the schema has too many messages, fields and names; split it",
            ));
        }
        Ok(Self {
            file,
            messages,
            by_name,
            top,
            size_bytes,
        })
    }

    pub(crate) fn message_at(&self, indexes: impl Iterator<Item = u32>) -> Result<MessageId, Mismatch> {
        let (mut siblings, mut found) = (&self.top, None);
        for index in indexes {
            found = siblings.get(index as usize).copied();
            let Some(id) = found else { break };
            siblings = &self.messages[id].nested;
        }
        // A serializer that does not count map entries would have its records taken for one.
        found
            .filter(|id| !self.messages[*id].is_map_entry)
            .ok_or_else(|| Mismatch::new("has message indexes that name no message of the schema"))
    }

    pub(crate) fn indexes_of(&self, name: Option<&str>) -> Result<Vec<u32>, Mismatch> {
        let mut open: std::collections::VecDeque<_> = self
            .top
            .iter()
            .zip(0..)
            .map(|(id, index)| (*id, vec![index]))
            .collect();
        let mut known = Vec::new();
        while let Some((id, indexes)) = open.pop_front() {
            let Message {
                descriptor, nested, ..
            } = &self.messages[id];
            if descriptor.is_map_entry() {
                continue;
            }
            let names = [descriptor.full_name(), self.local_name(id), descriptor.name()];
            if name.is_none_or(|name| names.contains(&name)) {
                return Ok(indexes);
            }
            known.extend((known.len() < 10).then_some(names[1]));
            open.extend(
                nested
                    .iter()
                    .zip(0..)
                    .map(|(id, index)| (*id, [&indexes[..], &[index]].concat())),
            );
        }
        Err(Mismatch::new(match name {
            Some(name) => format!(
                "names the message {}, but the schema has {}",
                short(name),
                short(&known.join(", "))
            ),
            None => "cannot be encoded, because the schema has no message".to_owned(),
        }))
    }

    /// Returns a message's name without its package.
    pub(super) fn local_name(&self, id: MessageId) -> &str {
        let descriptor = &self.messages[id].descriptor;
        descriptor.full_name()[descriptor.package_name().len()..].trim_start_matches('.')
    }
}

impl Message {
    fn new(descriptor: MessageDescriptor, id_of: impl Fn(MessageDescriptor) -> Option<MessageId>) -> Self {
        let field = |number, name: &str, kind, is_group, cardinality| Field {
            number,
            name: name.to_owned(),
            content: match kind {
                Kind::Message(inner) if is_group => id_of(inner).map_or(Content::Bytes, Content::Group),
                Kind::Message(inner) => id_of(inner).map_or(Content::Bytes, Content::Message),
                Kind::Sint32 | Kind::Sint64 => Content::ZigZag,
                Kind::Fixed32 | Kind::Sfixed32 => Content::Fixed32,
                Kind::Fixed64 | Kind::Sfixed64 => Content::Fixed64,
                Kind::Float => Content::Float,
                Kind::Double => Content::Double,
                Kind::String => Content::String,
                Kind::Bytes => Content::Bytes,
                _ => Content::Varint,
            },
            cardinality,
        };
        let own = descriptor.fields().map(|own| {
            field(
                own.number(),
                own.name(),
                own.kind(),
                own.is_group(),
                own.cardinality(),
            )
        });
        let added = descriptor.extensions().map(|own| {
            field(
                own.number(),
                own.name(),
                own.kind(),
                own.is_group(),
                own.cardinality(),
            )
        });
        let mut fields: Vec<_> = own.chain(added).collect();
        fields.sort_by_key(|field| field.number);
        Self {
            has_required: fields
                .iter()
                .any(|field| field.cardinality == Cardinality::Required),
            fields,
            nested: descriptor.child_messages().filter_map(&id_of).collect(),
            is_any: descriptor.full_name() == "google.protobuf.Any",
            is_map_entry: descriptor.is_map_entry(),
            descriptor,
        }
    }

    /// Returns the position of the field with this number.
    #[inline]
    pub(super) fn position(&self, number: u32) -> Option<usize> {
        let guess = (number as usize).wrapping_sub(1);
        if self.fields.get(guess).is_some_and(|field| field.number == number) {
            return Some(guess);
        }
        self.fields
            .binary_search_by_key(&number, |field| field.number)
            .ok()
    }
}
