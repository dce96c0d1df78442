//! The command that changes the registry, and its result.

use std::sync::Arc;

use tidelog_types::{SchemaId, SchemaSettings, SchemaVersion, Subject, UserName};

use super::content::SchemaContent;
use super::switches::Switches;
use crate::ids::MetadataIndex;

/// See [`crate::Command::AlterSchemas`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SchemaEdit {
    /// Changes nothing. A broker that has applied it knows every earlier change (S3).
    CatchUp,
    /// Adds a version, unless the subject has that schema already.
    Register(VersionToAdd),
    /// Adds a version from another registry, with its id. Its compatibility is not judged.
    Import {
        new: VersionToAdd,
        id: SchemaId,
        /// `None` means the next one.
        version: Option<SchemaVersion>,
        is_deleted: bool,
    },
    /// Deletes a version, or all of a subject's. A soft-deleted version stays readable by its id.
    /// Only such a version can be deleted permanently.
    Delete {
        subject: Subject,
        version: Option<SchemaVersion>,
        permanent: bool,
    },
    Configure(SettingsEdit),
}

/// A schema for a subject.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VersionToAdd {
    pub subject: Subject,
    pub content: Arc<SchemaContent>,
    /// The index of the metadata by which the proposer parsed and judged the schema.
    pub judged_at: MetadataIndex,
    /// The user to whose share a new schema or subject counts.
    pub user: Option<UserName>,
}

/// A change of the settings of a subject, or of the whole registry.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct SettingsEdit {
    /// `None` means the whole registry.
    pub subject: Option<Subject>,
    /// True to drop the level, the policy and `normalize` before `set` applies.
    pub resets_compatibility: bool,
    /// True to drop the mode before `set` applies.
    pub resets_mode: bool,
    pub set: SchemaSettings,
    pub switches: Switches,
    /// The user to whose share a new subject counts.
    pub user: Option<UserName>,
}

/// The result of an accepted [`SchemaEdit`].
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct SchemaResult {
    /// The id of a registered or imported schema.
    pub id: Option<SchemaId>,
    /// The version that holds it, or the versions that were deleted.
    pub versions: Vec<SchemaVersion>,
}
