//! Conversions and accessors of the schema registry's messages.

use std::sync::LazyLock;

use tidelog_types::{SchemaFormat, SchemaGuid, SchemaId, SchemaReference, SchemaSettings, SchemaVersion};

use crate::v1;
use crate::v1::get_schema_request::Key;

static EMPTY: LazyLock<v1::Schema> = LazyLock::new(Default::default);

impl v1::NewSchema {
    /// Creates a schema without references.
    pub fn new(subject: impl Into<String>, format: SchemaFormat, text: impl Into<String>) -> Self {
        Self {
            subject: subject.into(),
            format: format.to_string(),
            text: text.into(),
            ..Self::default()
        }
    }
}

impl v1::GetSchemaRequest {
    /// Names a version of a subject. `None` is the latest live one.
    pub fn of_subject(subject: impl Into<String>, version: Option<u32>) -> Self {
        Self {
            version: version.unwrap_or(0),
            ..Key::Subject(subject.into()).into()
        }
    }
}

impl From<Key> for v1::GetSchemaRequest {
    fn from(key: Key) -> Self {
        Self {
            key: Some(key),
            ..Self::default()
        }
    }
}

impl From<SchemaId> for v1::GetSchemaRequest {
    fn from(id: SchemaId) -> Self {
        Key::Id(id.0).into()
    }
}

impl From<SchemaGuid> for v1::GetSchemaRequest {
    fn from(guid: SchemaGuid) -> Self {
        Key::Guid(guid.as_bytes().to_vec().into()).into()
    }
}

impl v1::GetSchemaResponse {
    /// Returns the schema. Every response without an error has one.
    pub fn schema(&self) -> &v1::Schema {
        self.version.as_ref().map_or(&EMPTY, v1::SubjectVersion::schema)
    }
}

impl v1::SubjectVersion {
    /// Returns the schema, which brokers always set.
    pub fn schema(&self) -> &v1::Schema {
        self.schema.as_ref().unwrap_or(&EMPTY)
    }
}

impl v1::Schema {
    /// Returns the format, unless only newer versions know it.
    pub fn known_format(&self) -> Option<SchemaFormat> {
        self.format.parse().ok()
    }

    /// Returns the GUID, unless it is malformed.
    pub fn to_guid(&self) -> Option<SchemaGuid> {
        SchemaGuid::from_slice(&self.guid)
    }

    /// Returns the direct references, unless one has a malformed subject.
    pub fn to_references(&self) -> Option<Vec<SchemaReference>> {
        let convert = |one: &v1::SchemaReference| {
            Some(SchemaReference {
                name: one.name.clone(),
                subject: one.subject.parse().ok()?,
                version: SchemaVersion(one.version),
            })
        };
        self.references.iter().map(convert).collect()
    }
}

impl From<SchemaReference> for v1::SchemaReference {
    fn from(reference: SchemaReference) -> Self {
        Self {
            name: reference.name,
            subject: reference.subject.to_string(),
            version: reference.version.0,
        }
    }
}

impl From<SchemaSettings> for v1::SchemaSettings {
    fn from(settings: SchemaSettings) -> Self {
        let [compatibility, policy, mode] = settings.words().map(str::to_owned);
        Self {
            compatibility,
            policy,
            mode,
        }
    }
}
