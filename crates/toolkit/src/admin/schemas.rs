//! Reads and changes the schema registry.

use std::time::Duration;

use tidelog_client::admin::{Route, SchemaId, SchemaSettings, v1};
use tidelog_client::{ErrorCode, ErrorKind, Result};

use super::{Tools, malformed};

/// Returns the settings that a message names.
pub fn settings_of(words: Option<&v1::SchemaSettings>) -> Result<SchemaSettings> {
    let Some(words) = words else {
        return Ok(SchemaSettings::default());
    };
    SchemaSettings::from_words(&words.compatibility, &words.policy, &words.mode)
        .map_err(|_| malformed("schema setting"))
}

impl Tools<'_> {
    /// Adds a schema to its subject, unless the subject has it. Also returns true if it is new.
    pub async fn register_schema(self, schema: &v1::NewSchema) -> Result<(v1::SubjectVersion, bool)> {
        registration(self.call(schema.clone()).await?)
    }

    /// Responds as registering these schemas in order would. The result is about the last.
    pub async fn check_schemas(self, schemas: &[v1::NewSchema]) -> Result<(v1::SubjectVersion, bool)> {
        let request = v1::CheckSchemasRequest {
            schemas: schemas.to_vec(),
        };
        registration(self.call_within(Duration::MAX, request).await?)
    }

    pub async fn import_schema(self, request: v1::ImportSchemaRequest) -> Result<v1::SubjectVersion> {
        Ok(registration(self.call(request).await?)?.0)
    }

    /// Returns a schema, or the highest id that was handed out if it is unknown. A miss is cheap:
    /// the broker does not first confirm that its metadata is current. A broker from before the
    /// registry knows no schema.
    pub async fn known_schema(
        self,
        name: v1::GetSchemaRequest,
    ) -> Result<Result<v1::GetSchemaResponse, SchemaId>> {
        let unknown = [
            ErrorCode::UnknownSchema,
            ErrorCode::UnknownSubject,
            ErrorCode::UnknownSchemaVersion,
        ]
        .map(Some);
        let review = |_: &mut _, outcome: Result<_>, refused: Option<v1::GetSchemaResponse>| match outcome {
            Err(error) if unknown.contains(&error.code()) || error.kind() == ErrorKind::Unsupported => {
                Ok(Err(SchemaId(refused.map_or(0, |refused| refused.last_id))))
            }
            outcome => outcome.map(Ok),
        };
        let request = v1::GetSchemaRequest {
            as_known: true,
            ..name
        };
        self.0.call_with_refusal(Route::Any, request, review).await
    }

    /// Lists versions, by subject and number.
    pub async fn list_schemas(self, filter: &v1::ListSchemasRequest) -> Result<Vec<v1::SubjectVersion>> {
        Ok(self.list(filter.clone()).await?.versions)
    }

    /// Changes the settings that `set` has, for a subject or the whole registry. With `reset`, the
    /// others are inherited again. Returns its own settings, and the effective ones.
    pub async fn set_schema_settings(
        self,
        subject: Option<&str>,
        set: SchemaSettings,
        reset: bool,
    ) -> Result<(SchemaSettings, SchemaSettings)> {
        let request = v1::ConfigureSchemasRequest {
            subject: subject.map(str::to_owned),
            reset,
            set: Some(set.into()),
        };
        let found = self.call(request).await?;
        Ok((
            settings_of(found.own_settings.as_ref())?,
            settings_of(found.settings.as_ref())?,
        ))
    }
}

fn registration(response: v1::RegisterSchemaResponse) -> Result<(v1::SubjectVersion, bool)> {
    let version = response.version.ok_or_else(|| malformed("schema version"))?;
    Ok((version, response.is_new))
}
