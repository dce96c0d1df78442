//! Deletes versions from the schema registry.

use tidelog_types::{ErrorCode, SchemaVersion};

use super::{Admin, Route, v1};
use crate::error::Result;

impl Admin {
    /// Deletes a version, or all of a subject's, and returns their numbers. A soft-deleted version
    /// stays readable by its id. Only such a version can be deleted `permanent`ly, after which its
    /// records no longer decode. The list is empty if the first response was lost.
    ///
    /// The subjects `T-key` and `T-value` need the right `delete` on the topic T.
    pub async fn delete_schemas(
        &self,
        subject: &str,
        version: Option<SchemaVersion>,
        permanent: bool,
    ) -> Result<Vec<SchemaVersion>> {
        let done = [
            ErrorCode::SchemaDeleted,
            ErrorCode::UnknownSubject,
            ErrorCode::UnknownSchemaVersion,
        ]
        .map(Some);
        let request = v1::DeleteSchemaRequest {
            subject: subject.to_owned(),
            version: version.map(|version| version.0),
            permanent,
        };
        let mut is_unclear = false;
        let review = |_: &mut _, outcome: Result<v1::DeleteSchemaResponse>| match outcome {
            Ok(deleted) => Ok(deleted.versions.into_iter().map(SchemaVersion).collect()),
            Err(error) if is_unclear && done.contains(&error.code()) => Ok(Vec::new()),
            Err(error) => {
                is_unclear |= error.is_outcome_unknown();
                Err(error)
            }
        };
        self.call_with(Route::Any, request, review).await
    }
}
