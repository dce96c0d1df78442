//! One schema, apart from its id.

use std::collections::BTreeSet;

use tidelog_types::{SchemaFormat, SchemaGuid, SchemaReference};

/// A schema as the broker that received it has prepared it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SchemaContent {
    pub format: SchemaFormat,
    pub text: String,
    /// Protobuf's compiled form. Empty in other formats.
    pub descriptor: Vec<u8>,
    pub references: Vec<SchemaReference>,
    /// Confluent's tags and properties, as canonical JSON.
    pub metadata: Option<String>,
    /// A digest of the parsed schema that ignores its spelling.
    pub digest: [u8; 32],
    pub guid: SchemaGuid,
    /// The reason why an imported schema does not parse. It is served, but decodes nothing.
    pub flaw: Option<String>,
}

impl SchemaContent {
    /// True if the two are one schema, and so share an id.
    pub fn equals(&self, other: &Self) -> bool {
        self.digest == other.digest && self.metadata == other.metadata && self.has_references_of(other)
    }

    /// True if a client that sends `wanted` means this schema. Serializers send no metadata, and
    /// Java's inlines the references of an Avro schema.
    pub fn answers(&self, wanted: &Self) -> bool {
        let is_inlined = wanted.format == SchemaFormat::Avro && wanted.references.is_empty();
        self.digest == wanted.digest
            && (wanted.metadata.is_none() || self.metadata == wanted.metadata)
            && (is_inlined || self.has_references_of(wanted))
    }

    fn has_references_of(&self, other: &Self) -> bool {
        self.references.iter().collect::<BTreeSet<_>>() == other.references.iter().collect()
    }

    /// Returns the size that counts against the registry's limits.
    pub fn size_bytes(&self) -> usize {
        let references = self.references.iter();
        let references = references.map(|one| size_of_val(one) + one.name.len() + one.subject.as_str().len());
        let notes = self.metadata.iter().chain(&self.flaw).map(String::len);
        self.text.len() + self.descriptor.len() + references.chain(notes).sum::<usize>()
    }
}
