//! The traits through which a broker gives the registry its metadata, and a caller's rights.

use std::any::Any;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use tidelog_cluster::schemas::{SchemaEdit, SchemaResult};
use tidelog_cluster::{ClusterImage, MetadataIndex, Outcome};
use tidelog_fair::Party;
use tidelog_types::{AclOperation, Refusal, Subject, UserName};

/// One broker's access to the cluster's metadata.
pub trait Host: Send + Sync + 'static {
    /// Returns the metadata as this broker knows it.
    fn image(&self) -> Arc<ClusterImage>;

    /// False while this broker is starting or cut off, so that its metadata may be old.
    fn is_current(&self) -> bool;

    /// Proposes an edit, and returns its outcome once the metadata leader has applied it. A
    /// caller's edit is appended only if it still has its right then. After an error the edit may
    /// or may not be applied.
    fn propose<'a>(
        &'a self,
        edit: SchemaEdit,
        caller: Option<(&'a dyn Rights, Need<'a>)>,
        within: Duration,
    ) -> BoxFuture<'a, Result<Outcome<SchemaResult>, Refusal>>;

    /// Waits until this broker has applied `index`. Returns false if it never will.
    fn applied(&self, index: MetadataIndex) -> BoxFuture<'_, bool>;

    /// Waits briefly for all live brokers to apply `index`.
    fn spread(&self, index: MetadataIndex) -> BoxFuture<'_, ()>;
}

/// A right that a call needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Need<'a> {
    /// Any login will do.
    Login,
    Subject(AclOperation, &'a Subject),
    /// Changing the registry as a whole.
    Cluster,
}

/// One caller's rights, by the broker's current metadata.
pub trait Rights: Any + Send + Sync {
    /// Returns the party whose shares the caller uses.
    fn party(&self) -> Party;

    /// Refuses a caller that lacks a right, and records that.
    fn require(&self, need: Need<'_>) -> Result<(), Refusal>;

    /// Returns the user to whose share the caller's new schemas and subjects count.
    fn user(&self) -> Option<UserName> {
        None
    }

    /// True if the caller may read a subject. It records nothing.
    fn may_read(&self, subject: &Subject) -> bool;

    /// True if a missing right makes this caller's calls fail.
    fn is_restricted(&self) -> bool;
}
