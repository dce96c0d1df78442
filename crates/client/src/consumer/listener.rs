//! Rebalance callbacks.

use std::fmt;
use std::pin::Pin;

use tidelog_types::TopicPartition;

use super::committer::Committer;

/// A boxed future, which a hook may return in place of being an `async fn`.
pub type HookFuture<'a> = Pin<Box<dyn Future<Output = ()> + Send + 'a>>;

/// Hooks that run when partitions are assigned, revoked or lost. Every method is optional.
///
/// A consumer's hooks run one at a time on their own task. Meanwhile heartbeats continue, and
/// records of unaffected partitions are still delivered. If a hook takes longer than
/// `max_poll_interval` during a revocation, the coordinator removes the member. Every `assigned`
/// partition is later either `revoked` or `lost`, exactly once. Each is revoked as soon as it is
/// free, so one rebalance may call `revoked` several times, and `assigned` before the last.
///
/// ```no_run
/// use tidelog_client::{Committer, RebalanceListener, TopicPartition};
///
/// struct Cache;
///
/// impl RebalanceListener for Cache {
///     async fn revoked(&self, partitions: &[TopicPartition], committer: &Committer) {
///         // Flush the cache for these partitions, then commit.
///         if let Err(error) = committer.commit().await {
///             eprintln!("{partitions:?} will be read again from the last commit: {error}");
///         }
///     }
/// }
/// ```
pub trait RebalanceListener: Send + Sync + 'static {
    /// Called when partitions have been assigned. None of their records is delivered until this
    /// returns.
    fn assigned<'a>(&'a self, partitions: &'a [TopicPartition]) -> impl Future<Output = ()> + Send {
        let _ = partitions;
        std::future::ready(())
    }

    /// Called before partitions are given up. The member owns them until this returns, so it can
    /// still commit. No more of their records are delivered. Marked records are always committed
    /// after this returns.
    fn revoked<'a>(
        &'a self,
        partitions: &'a [TopicPartition],
        committer: &'a Committer,
    ) -> impl Future<Output = ()> + Send {
        let _ = (partitions, committer);
        std::future::ready(())
    }

    /// Called when partitions were lost because the member's session expired or it was fenced. They
    /// may already have another owner, so nothing can be committed for them. Their next owner reads
    /// the uncommitted records again.
    fn lost<'a>(&'a self, partitions: &'a [TopicPartition]) -> impl Future<Output = ()> + Send {
        let _ = partitions;
        std::future::ready(())
    }
}

/// The default listener, which does nothing.
pub(super) struct NoListener;

impl RebalanceListener for NoListener {}

/// A listener of any type.
pub(crate) trait Hooks: Send + Sync {
    fn assigned<'a>(&'a self, partitions: &'a [TopicPartition]) -> HookFuture<'a>;
    fn revoked<'a>(&'a self, partitions: &'a [TopicPartition], committer: &'a Committer) -> HookFuture<'a>;
    fn lost<'a>(&'a self, partitions: &'a [TopicPartition]) -> HookFuture<'a>;
}

impl<L: RebalanceListener> Hooks for L {
    fn assigned<'a>(&'a self, partitions: &'a [TopicPartition]) -> HookFuture<'a> {
        Box::pin(RebalanceListener::assigned(self, partitions))
    }

    fn revoked<'a>(&'a self, partitions: &'a [TopicPartition], committer: &'a Committer) -> HookFuture<'a> {
        Box::pin(RebalanceListener::revoked(self, partitions, committer))
    }

    fn lost<'a>(&'a self, partitions: &'a [TopicPartition]) -> HookFuture<'a> {
        Box::pin(RebalanceListener::lost(self, partitions))
    }
}

impl fmt::Debug for dyn Hooks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("RebalanceListener")
    }
}
