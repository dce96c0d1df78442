//! Operators' calls that several tools make, and procedures of several calls. They take and return
//! the generated messages. A tool that alone needs a call uses `Admin::call` itself.

mod bucket;
mod cluster;
mod connections;
mod groups;
mod letters;
mod load;
mod mirrors;
mod moves;
mod queues;
mod rules;
mod schemas;
mod security;
mod transactions;
mod vhosts;

use std::time::Duration;

use bytes::Bytes;
use tidelog_client::admin::{Call, PagedCall, Route, v1};
use tidelog_client::{Admin, Error, ErrorKind, Result};
use tidelog_types::TopicId;

pub use self::bucket::{ExpiredRecords, TopicCopy};
pub use self::cluster::{BrokerReport, topic_settings};
pub use self::groups::{each_partition, partitions_in};
pub use self::letters::DeadLetters;
pub use self::load::{progress_of, unknown_partitions};
pub use self::mirrors::{MirrorExt, MirrorTopic};
pub use self::moves::{cancellation, move_to};
pub use self::queues::{EntryPage, QueueEntry, dead_letters_to, queue_setting};
pub use self::rules::{AclNames, AclResource, AclRule};
pub use self::schemas::settings_of;
pub use self::security::{NewCredential, Password, QuotaRate, secret_of};
pub use self::vhosts::{ExchangesExt, MAX_BODY_BYTES, VhostTools, arguments_of, encoded, new_policy};

/// Timeout for one broker, which may itself wait for a queue's new coordinator.
const QUEUE_ATTEMPT_TIMEOUT: Duration = Duration::from_secs(15);

/// The operators' calls of one [`Admin`].
#[derive(Debug, Clone, Copy)]
pub struct Tools<'a>(&'a Admin);

/// Adds [`Tools`] to the client's `Admin`.
pub trait AdminExt {
    fn tools(&self) -> Tools<'_>;
}

impl AdminExt for Admin {
    fn tools(&self) -> Tools<'_> {
        Tools(self)
    }
}

impl Tools<'_> {
    async fn call<R: Call>(self, request: R) -> Result<R::Response> {
        self.0.call(Route::Any, request).await
    }

    /// Gives each broker `attempt`, in place of the five seconds of a read.
    async fn call_within<R: Call>(self, attempt: Duration, request: R) -> Result<R::Response> {
        self.patient(attempt).call(Route::Any, request).await
    }

    fn patient(self, attempt: Duration) -> Admin {
        self.0.clone().attempt_timeout(attempt)
    }

    async fn list<R: PagedCall>(self, request: R) -> Result<R::Response> {
        self.0.call_pages(Route::Any, request).await
    }

    /// Also repeats the call after a lost response, although it is not idempotent.
    async fn insist<R: Call>(self, request: R) -> Result<R::Response> {
        self.0.call_with(Route::Any, request, |_, outcome| outcome).await
    }
}

/// Returns a message's text field, unless it is not set.
pub fn non_empty<T: AsRef<str>>(text: T) -> Option<T> {
    (!text.as_ref().is_empty()).then_some(text)
}

/// Returns a topic's id as messages have it.
pub fn id_bytes(id: TopicId) -> Bytes {
    Bytes::copy_from_slice(id.as_bytes())
}

/// Chooses a page. `token` is `None` for the first, and a size of 0 leaves it to the broker.
pub fn page(size: u32, token: Option<&str>) -> v1::PageRequest {
    v1::PageRequest {
        size,
        token: token.unwrap_or_default().to_owned(),
    }
}

fn invalid(text: impl Into<String>) -> Error {
    Error::new(ErrorKind::InvalidArgument, text.into())
}

fn malformed(what: &str) -> Error {
    Error::new(
        ErrorKind::Corrupt,
        format!("the broker's response has no valid {what}"),
    )
    .with_advice("check that the client and broker versions are compatible")
}
