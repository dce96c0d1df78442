//! The JSON forms of schemas.

use serde::Serialize;
use tidelog_client::admin::{
    Compatibility, ResolvedSchema, SchemaFormat, SchemaId, SchemaReference, SchemaVersion, Subject,
    SubjectVersion,
};

/// A version in a list.
#[derive(Debug, Serialize)]
pub struct ShownVersion<'a> {
    pub subject: &'a Subject,
    pub version: SchemaVersion,
    pub id: SchemaId,
    pub format: SchemaFormat,
    pub compatibility: Compatibility,
    pub deleted: bool,
}

/// A schema with its text.
#[derive(Debug, Serialize)]
pub struct ShownSchema<'a> {
    id: SchemaId,
    guid: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    version: Option<SchemaVersion>,
    format: SchemaFormat,
    references: &'a [SchemaReference],
    text: &'a str,
}

impl<'a> From<&'a SubjectVersion> for ShownVersion<'a> {
    fn from(version: &'a SubjectVersion) -> Self {
        let level = version
            .settings
            .and_then(|settings| settings.effective.compatibility);
        Self {
            subject: &version.subject,
            version: version.version,
            id: version.schema.id,
            format: version.schema.format,
            compatibility: level.unwrap_or_default(),
            deleted: version.is_deleted,
        }
    }
}

impl<'a> From<&'a ResolvedSchema> for ShownSchema<'a> {
    fn from(ResolvedSchema { schema, version, .. }: &'a ResolvedSchema) -> Self {
        Self {
            id: schema.id,
            guid: schema.guid.to_string(),
            version: *version,
            format: schema.format,
            references: &schema.references,
            text: &schema.text,
        }
    }
}
