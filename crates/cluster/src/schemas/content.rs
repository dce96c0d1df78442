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

    /// True if a client that sends `wanted` means this schema.
    pub fn answers(&self, wanted: &Self) -> bool {
        self.digest == wanted.digest
            && self.has_metadata_of(wanted)
            && (wanted.may_be_inlined() || self.has_references_of(wanted))
    }

    /// True unless a request asks for other metadata. Serializers send none.
    pub fn has_metadata_of(&self, wanted: &Self) -> bool {
        wanted.metadata.is_none() || self.metadata == wanted.metadata
    }

    /// True if this schema may stand for one with references. Java's serializer inlines Avro's.
    pub fn may_be_inlined(&self) -> bool {
        self.format == SchemaFormat::Avro && self.references.is_empty()
    }

    /// True if this schema was imported with a flaw, and `other` was made from the same input.
    pub fn is_flawed_form_of(&self, other: &Self) -> bool {
        self.flaw.is_some()
            && (self.format, &self.text, &self.metadata) == (other.format, &other.text, &other.metadata)
            && self.has_references_of(other)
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
