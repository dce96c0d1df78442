//! The JSON forms of schemas.

use serde::Serialize;
use tidelog_client::admin::v1::SubjectVersion;
use tidelog_client::admin::{Compatibility, SchemaFormat, SchemaId, SchemaReference, SchemaVersion, v1};

/// A version in a list.
#[derive(Debug, Serialize)]
pub struct ShownVersion<'a> {
    pub subject: &'a str,
    pub version: SchemaVersion,
    pub id: SchemaId,
    pub format: Option<SchemaFormat>,
    pub compatibility: Compatibility,
    pub deleted: bool,
}

/// A schema with its text.
#[derive(Debug, Serialize)]
pub struct ShownSchema<'a> {
    id: SchemaId,
    guid: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    version: Option<SchemaVersion>,
    format: Option<SchemaFormat>,
    references: Option<Vec<SchemaReference>>,
    text: &'a str,
}

impl<'a> From<&'a SubjectVersion> for ShownVersion<'a> {
    fn from(version: &'a SubjectVersion) -> Self {
        let level = version
            .settings
            .as_ref()
            .and_then(|settings| settings.compatibility.parse().ok());
        Self {
            subject: &version.subject,
            version: SchemaVersion(version.version),
            id: SchemaId(version.schema().id),
            format: version.schema().known_format(),
            compatibility: level.unwrap_or_default(),
            deleted: version.deleted,
        }
    }
}

impl<'a> From<&'a v1::GetSchemaResponse> for ShownSchema<'a> {
    fn from(found: &'a v1::GetSchemaResponse) -> Self {
        let (schema, version) = (
            found.schema(),
            found.version.as_ref().map_or(0, |one| one.version),
        );
        Self {
            id: SchemaId(schema.id),
            guid: schema.to_guid().map(|guid| guid.to_string()),
            version: (version != 0).then_some(SchemaVersion(version)),
            format: schema.known_format(),
            references: schema.to_references(),
            text: &schema.text,
        }
    }
}
