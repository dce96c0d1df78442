//! The handlers for subjects and schemas.

use axum::body::Body;
use serde_json::json;
use tidelog_registry::{Calls, Origin, SchemaKey, Which, is_base64_descriptor};
use tidelog_types::{ErrorCode, SchemaId, Subject};

use crate::errors::Error;
use crate::input::{self, Query, SchemaBody};
use crate::output::{self, ShownSchema};
use crate::route::{SchemaPart, VersionPart};

/// One request of one caller.
pub(crate) struct Call<'a> {
    pub(crate) calls: Calls,
    pub(crate) query: Query<'a>,
    pub(crate) body: &'a [u8],
    /// The header `Confluent-Client-Version`, such as `python/2.16.0`.
    pub(crate) client: &'a str,
}

impl Call<'_> {
    fn with_deleted(&self) -> bool {
        self.query.flag("deleted")
    }

    /// Confluent's serializer for JavaScript sends map entries in their places, but does not count
    /// them in message indexes. Those are right only once the entries are last.
    fn normalizes(&self, subject: &Subject) -> bool {
        let (_, switches) = self.calls.switches(Some(subject));
        switches.normalize == Some(true)
            || self.query.flag("normalize")
            || self.client.starts_with("javascript/")
    }

    fn is_serialized(&self) -> bool {
        self.query
            .text("format")
            .is_some_and(|format| format == "serialized")
    }

    fn prefix(&self) -> String {
        let prefix = self.query.text("subjectPrefix").unwrap_or_default();
        // These stand for all contexts, and for the default one.
        prefix
            .strip_prefix(":*:")
            .or_else(|| prefix.strip_prefix(":.:"))
            .unwrap_or(&prefix)
            .to_owned()
    }

    pub(crate) async fn subjects(&self) -> Result<Body, Error> {
        let (listing, prefix, only_deleted) = (
            self.calls.list().await?,
            self.prefix(),
            self.query.flag("deletedOnly"),
        );
        let latest = listing.versions(None, &prefix, (self.with_deleted() || only_deleted, true));
        let chosen = latest
            .map(|version| version.subject)
            .filter(|subject| !(only_deleted && listing.is_live(subject)));
        Ok(output::list(self.query.page(chosen)?))
    }

    pub(crate) async fn schemas(&self) -> Result<Body, Error> {
        let (listing, prefix, is_serialized) =
            (self.calls.list().await?, self.prefix(), self.is_serialized());
        let versions = listing.versions(
            None,
            &prefix,
            (self.with_deleted(), self.query.flag("latestOnly")),
        );
        let versions: Vec<_> = self.query.page(versions)?.collect();
        let lease = self.calls.hold_list(versions.len())?;
        Ok(output::streamed(versions, move |version, out| {
            // The body keeps the lease.
            debug_assert!(lease.amount() > 0);
            serde_json::to_writer(out, &ShownSchema::of(version, is_serialized))
        }))
    }

    pub(crate) async fn versions(&self, subject: &Subject) -> Result<Body, Error> {
        let only_deleted = self.query.flag("deletedOnly");
        let mut versions = self
            .calls
            .versions(subject, self.with_deleted() || only_deleted)
            .await?;
        versions.retain(|(_, is_deleted)| *is_deleted || !only_deleted);
        Ok(output::list(
            self.query.page(versions)?.map(|(version, _)| version),
        ))
    }

    pub(crate) async fn version(
        &self,
        subject: &Subject,
        which: Which,
        part: VersionPart,
    ) -> Result<Body, Error> {
        let with_deleted =
            self.with_deleted() || matches!((part, which), (VersionPart::Referrers, Which::Number(_)));
        let version = self.calls.version(subject, which, with_deleted).await?;
        let shown = ShownSchema::of(&version, self.is_serialized());
        Ok(match part {
            VersionPart::Whole => output::json(&shown),
            VersionPart::Text => shown.schema.into_owned().into(),
            VersionPart::Referrers => {
                output::list(self.query.page(self.calls.list().await?.referrers(&version))?)
            }
        })
    }

    /// Clients add `subject` to this call, which must not narrow it.
    pub(crate) async fn schema(&self, key: SchemaKey, part: SchemaPart) -> Result<Body, Error> {
        let (id, content) = self.calls.schema(key).await?;
        let shown = ShownSchema::new(id, &content, self.is_serialized());
        Ok(match part {
            SchemaPart::Whole => output::json(&shown),
            SchemaPart::Text => shown.schema.into_owned().into(),
            SchemaPart::Subjects => {
                let mut subjects: Vec<_> = self.uses(id).await?.into_iter().map(|one| one.subject).collect();
                subjects.dedup();
                output::list(self.query.page(subjects)?)
            }
            SchemaPart::Versions => output::list(self.query.page(self.uses(id).await?)?),
        })
    }

    async fn uses(&self, id: SchemaId) -> Result<Vec<Place>, Error> {
        let listing = self.calls.list().await?;
        let uses = listing.uses(id, self.with_deleted());
        Ok(uses
            .map(|(subject, version)| Place {
                subject: subject.clone(),
                version: version.0,
            })
            .collect())
    }

    pub(crate) async fn register(&self, subject: &Subject) -> Result<Body, Error> {
        let body: SchemaBody = input::json(self.body)?;
        let (place, draft) = (body.place(), body.into_draft(self.normalizes(subject))?);
        let version = match place {
            (None, None) => self.calls.register(subject, &draft).await?.version,
            (Some(id), version) => {
                let origin = Origin {
                    id,
                    guid: None,
                    version,
                    is_deleted: false,
                    needs_mode: true,
                };
                self.calls.import(subject, &draft, origin).await?
            }
            (None, Some(_)) => {
                return Err(Error::new(
                    42205,
                    "a version can be chosen only together with an id, in the mode IMPORT",
                ));
            }
        };
        // Python's client keeps this schema for its deserializer, which reads only descriptors.
        let is_serialized = self.is_serialized() || is_base64_descriptor(&draft.text);
        Ok(output::json(&ShownSchema::of(&version, is_serialized)))
    }

    pub(crate) async fn latest_with_metadata(&self, subject: &Subject) -> Result<Body, Error> {
        let properties: Vec<_> = self.query.texts("key").zip(self.query.texts("value")).collect();
        let version = self
            .calls
            .latest_with(subject, &properties, self.with_deleted())
            .await?;
        Ok(output::json(&ShownSchema::of(&version, self.is_serialized())))
    }

    pub(crate) async fn look_up(&self, subject: &Subject) -> Result<Body, Error> {
        let draft = input::json::<SchemaBody>(self.body)?.into_draft(self.normalizes(subject))?;
        let version = self.calls.look_up(subject, &draft, self.with_deleted()).await?;
        Ok(output::json(&ShownSchema::of(&version, self.is_serialized())))
    }

    pub(crate) async fn check(&self, subject: &Subject, against: Option<Which>) -> Result<Body, Error> {
        let draft = input::json::<SchemaBody>(self.body)?.into_draft(self.normalizes(subject))?;
        let is_verbose = self.query.flag("verbose");
        let reasons = match self.calls.check(subject, &draft, against).await {
            Err(invalid) if is_verbose && invalid.code == ErrorCode::InvalidSchema => vec![invalid.message],
            reasons => reasons?,
        };
        let mut verdict = json!({"is_compatible": reasons.is_empty()});
        if is_verbose {
            verdict["messages"] = reasons.into();
        }
        Ok(output::json(&verdict))
    }

    pub(crate) async fn delete(&self, subject: &Subject, which: Option<Which>) -> Result<Body, Error> {
        let deleted = self
            .calls
            .delete(subject, which, self.query.flag("permanent"))
            .await;
        Ok(match which {
            Some(_) => output::json(&deleted.map_err(Error::of_version)?.first()),
            None => output::list(deleted?),
        })
    }
}

#[derive(serde::Serialize)]
struct Place {
    subject: Subject,
    version: u32,
}
