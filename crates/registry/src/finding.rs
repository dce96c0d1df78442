//! Finds the version that a client means by a schema.
//!
//! The stored digest finds most. It cannot change, so after a miss the subject's versions are
//! compared by their [essence](tidelog_schema::Schema::essence).

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tidelog_cluster::schemas::{SchemaContent, SchemaImage};
use tidelog_types::{ErrorCode, Refusal, SchemaFormat, Subject};
use tokio::time::Instant;

use crate::models;
use crate::reads::{Calls, Version};
use crate::registry::busy;

/// Maximum number of a subject's versions, from the newest, that are compared after a miss.
const MAX_COMPARED: usize = 1_000;

/// The call that looks for a version.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Search {
    Registration,
    /// A lookup cannot add a version, so generated code also finds the file that it was made from.
    Lookup {
        with_deleted: bool,
    },
}

impl Calls {
    pub(crate) async fn version_with(
        &self,
        (image, subject): (&Arc<SchemaImage>, &Subject),
        wanted: &Arc<SchemaContent>,
        search: Search,
    ) -> Result<Option<Version>, Refusal> {
        let with_deleted = search == Search::Lookup { with_deleted: true };
        if let Some(found) = image.find(subject, wanted, with_deleted) {
            return Ok(Version::of(image, subject, found));
        }
        let versions = image
            .subject(subject)
            .into_iter()
            .flat_map(|own| own.iter(with_deleted).rev());
        let versions = versions
            .take(MAX_COMPARED)
            .filter_map(|one| Version::of(image, subject, one));
        let mut versions: Vec<_> = versions.collect();
        if versions.is_empty() {
            return Ok(None);
        }
        versions.sort_by_key(|version| version.is_deleted);
        let (registry, image, wanted) = (Arc::clone(&self.registry), Arc::clone(image), Arc::clone(wanted));
        let turn = self.turn().await?;
        let time_left = self.deadline().saturating_duration_since(Instant::now());
        let compare = move |has_left: &Arc<AtomicBool>| {
            let began = std::time::Instant::now();
            versions.retain(|version| has_surroundings_of(&image, &version.content, &wanted, search));
            if wanted.format == SchemaFormat::Json {
                return Ok(versions
                    .into_iter()
                    .find(|version| version.content.digest == wanted.digest));
            }
            let Ok(model) = models::build(&image, &wanted) else {
                return Ok(None);
            };
            for as_file in [false]
                .into_iter()
                .chain((search != Search::Registration).then_some(true))
            {
                let Some(essence) = model.essence(as_file) else {
                    break;
                };
                for version in &versions {
                    if began.elapsed() > time_left || has_left.load(Ordering::Relaxed) {
                        return Err(busy());
                    } else if registry.models.essence(&image, version.id, &version.content) == Some(essence) {
                        if as_file && model.is_misread_as_file() {
                            require_import(version)?;
                        }
                        return Ok(Some(version.clone()));
                    }
                }
            }
            Ok(None)
        };
        self.registry.blocking(turn, compare).await?
    }
}

/// True if the format, the metadata and the references of a stored schema suit a request.
fn has_surroundings_of(
    image: &SchemaImage,
    stored: &SchemaContent,
    wanted: &SchemaContent,
    search: Search,
) -> bool {
    // After an import, one schema can be in two versions of the subject that is referred to.
    let targets = |content: &SchemaContent| -> BTreeSet<_> {
        let targets = content.references.iter().map(|one| {
            let id = image.entry(&one.subject, one.version).map(|entry| entry.id);
            let version = (search == Search::Registration).then_some(one.version);
            (one.name.clone(), one.subject.clone(), id, version)
        });
        targets.collect()
    };
    stored.format == wanted.format
        && stored.has_metadata_of(wanted)
        && (wanted.may_be_inlined() || targets(stored) == targets(wanted))
}

/// Refuses a version whose id records may bear. Serializers name an import's subject by its file.
fn require_import(found: &Version) -> Result<(), Refusal> {
    let Version { subject, version, .. } = found;
    if subject.as_str().rsplit('.').next() == Some("proto") {
        return Ok(());
    }
    let text = format!(
        "version {version} of {subject} has this schema, but this client numbers its nested messages \
         differently"
    );
    Err(Refusal::new(ErrorCode::UnknownSchema, text)
        .with_advice("declare them before the map fields, and generate the code again"))
}
