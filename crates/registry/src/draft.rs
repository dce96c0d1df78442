//! A schema as a request has it.

use std::collections::{BTreeMap, BTreeSet};

use md5::{Digest, Md5};
use serde::{Deserialize, Serialize};
use tidelog_cluster::schemas::refusals::invalid;
use tidelog_cluster::schemas::{SchemaContent, SchemaImage};
use tidelog_schema::StoredForm;
use tidelog_types::printable::is_printable;
use tidelog_types::schema::{MAX_REFERENCES, MAX_SCHEMA_BYTES, MAX_SUBJECT_BYTES};
use tidelog_types::{ErrorCode, Refusal, SchemaFormat, SchemaGuid, SchemaReference, SchemaVersion};

/// Maximum size of a schema's metadata as JSON, in bytes.
const MAX_METADATA_BYTES: usize = 64 * 1024;

/// A schema that is not parsed yet.
#[derive(Debug, Clone, Default)]
pub struct Draft {
    pub format: SchemaFormat,
    /// For Protobuf, this may also be a descriptor in base64.
    pub text: String,
    /// Version 0 stands for the latest.
    pub references: Vec<SchemaReference>,
    pub metadata: SchemaMetadata,
    /// True to move Protobuf's map entries after the other nested messages.
    pub normalize: bool,
}

/// Confluent's notes on a schema. They are stored, and are part of its identity.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SchemaMetadata {
    #[serde(skip_serializing_if = "Option::is_none")]
    tags: Option<BTreeMap<String, BTreeSet<String>>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    properties: Option<BTreeMap<String, String>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    sensitive: Option<BTreeSet<String>>,
}

impl SchemaMetadata {
    /// Returns all names and values, in the order in which Confluent's GUID has them.
    fn texts(&self) -> impl Iterator<Item = &String> {
        let tags = self
            .tags
            .iter()
            .flatten()
            .flat_map(|(path, tags)| [path].into_iter().chain(tags));
        let properties = self.properties.iter().flatten().flat_map(<[_; 2]>::from);
        tags.chain(properties).chain(self.sensitive.iter().flatten())
    }

    /// True if a stored schema has all of these properties.
    pub(crate) fn has_properties(content: &SchemaContent, wanted: &[(String, String)]) -> bool {
        let stored = content
            .metadata
            .as_deref()
            .and_then(|json| serde_json::from_str::<Self>(json).ok());
        let own = stored.and_then(|stored| stored.properties);
        own.is_some_and(|own| wanted.iter().all(|(key, value)| own.get(key) == Some(value)))
    }

    /// Returns `None` if there are no notes.
    fn to_json(&self) -> Option<String> {
        let own = Self {
            tags: self.tags.clone().filter(|tags| !tags.is_empty()),
            properties: self
                .properties
                .clone()
                .filter(|properties| !properties.is_empty()),
            sensitive: self.sensitive.clone().filter(|names| !names.is_empty()),
        };
        serde_json::to_string(&own)
            .ok()
            .filter(|_| own != Self::default())
    }
}

impl Draft {
    pub(crate) fn check_limits(&self) -> Result<(), Refusal> {
        check_size("the schema", self.text.len(), MAX_SCHEMA_BYTES)?;
        check_size(
            "the schema's metadata",
            self.metadata.to_json().map_or(0, |json| json.len()),
            MAX_METADATA_BYTES,
        )?;
        if self.references.len() > MAX_REFERENCES {
            return Err(
                invalid(format!("the schema has more than {MAX_REFERENCES} references"))
                    .with_advice("refer to fewer"),
            );
        }
        let is_valid =
            |name: &str| (1..=MAX_SUBJECT_BYTES).contains(&name.len()) && name.chars().all(is_printable);
        if !self.references.iter().all(|reference| is_valid(&reference.name)) {
            return Err(invalid(format!(
                "a reference's name must have 1 to {MAX_SUBJECT_BYTES} bytes of printable text"
            )));
        }
        Ok(())
    }

    /// Returns the references, with a number for each that means the latest version.
    pub(crate) fn pinned_references(&self, image: &SchemaImage) -> Vec<SchemaReference> {
        let mut references = self.references.clone();
        for reference in references.iter_mut().filter(|reference| reference.version.0 == 0) {
            let latest = image
                .subject(&reference.subject)
                .and_then(|subject| subject.iter(false).next_back());
            reference.version = latest.map_or(SchemaVersion(0), |(version, _)| version);
        }
        references
    }

    pub(crate) fn content(
        &self,
        stored: &StoredForm,
        references: Vec<SchemaReference>,
    ) -> Result<SchemaContent, Refusal> {
        check_size(
            "the schema's text or descriptor",
            stored.text.len().max(stored.descriptor.len()),
            MAX_SCHEMA_BYTES,
        )?;
        let metadata = self.metadata.to_json();
        let mut guid = Md5::new().chain_update(&stored.text);
        for SchemaReference {
            name,
            subject,
            version,
        } in &references
        {
            guid = guid
                .chain_update(name)
                .chain_update(subject.as_str())
                .chain_update(version.0.to_be_bytes());
        }
        if metadata.is_some() {
            guid = self
                .metadata
                .texts()
                .fold(guid.chain_update([1]), Md5::chain_update);
        }
        Ok(SchemaContent {
            format: self.format,
            text: stored.text.clone(),
            descriptor: stored.descriptor.clone(),
            references,
            metadata,
            digest: stored.digest,
            guid: SchemaGuid::from_slice(&guid.finalize()).expect("an MD5 has 16 bytes"),
            flaw: None,
        })
    }
}

fn check_size(what: &str, size_bytes: usize, max_bytes: usize) -> Result<(), Refusal> {
    if size_bytes <= max_bytes {
        return Ok(());
    }
    let text = format!("{what} has {size_bytes} bytes, but at most {max_bytes} are allowed");
    Err(Refusal::new(ErrorCode::MessageTooLarge, text).with_advice("split or shorten it"))
}
