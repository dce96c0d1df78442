//! Start offsets from the application's own database.

use std::fmt;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::{FutureExt as _, StreamExt as _};
use tidelog_types::{LeaderEpoch, TopicId, TopicName};

use super::committer::Committer;
use super::shared::Shared;
use super::slot::ReadState;
use super::slots::{FROM_STORE, SlotId};
use crate::backoff;
use crate::failure::Failure;
use crate::wire::session::AssignedPartition;

/// Maximum number of lookups at once, for each assignment.
const MAX_LOOKUPS: usize = 16;
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(30);
/// Time for which the group's own offsets may delay the start. They only serve a warning.
const GROUP_TIMEOUT: Duration = Duration::from_secs(2);

/// A partition that a member has just got. See
/// [`offsets_from`](super::GroupConsumerBuilder::offsets_from).
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Assignment {
    /// The topic's name.
    pub topic: TopicName,
    /// The key under which to store offsets. A later topic of the same name has another id.
    pub topic_id: TopicId,
    /// The partition, from 0.
    pub partition: u32,
    /// The member's epoch, which is higher for each new owner. It starts again once the group is
    /// deleted, so prefer a guard by offset.
    pub epoch: u32,
}

/// The place at which the application's database goes on in a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StoredOffset {
    /// The offset of the last finished record, plus one.
    pub next: u64,
    /// That record's `leader_epoch`. After a restore or an unclean election, it shows where the
    /// log's records differ from those that were finished, and the member starts there. `None`
    /// leaves that unchecked.
    pub leader_epoch: Option<u32>,
}

type Lookup = dyn Fn(Assignment) -> BoxFuture<'static, Result<Option<StoredOffset>, Failure>> + Send + Sync;

/// The application's function that returns a partition's next offset.
#[derive(Clone)]
pub(crate) struct Store(Arc<Lookup>);

impl Store {
    pub(super) fn new<F, R>(look_up: F) -> Self
    where
        F: FnOnce(Assignment) -> R + Clone + Send + 'static,
        R: Future<Output = Result<Option<StoredOffset>, Failure>> + Send + 'static,
    {
        let look_up = parking_lot::Mutex::new(look_up);
        Self(Arc::new(move |at| {
            let look_up = look_up.lock().clone();
            Box::pin(async move { look_up(at).await })
        }))
    }

    /// Begins to read each partition once its lookup has succeeded, unless it has left by then.
    pub(super) async fn begin(
        self,
        (shared, committer): (Arc<Shared>, Committer),
        mut open: Vec<(SlotId, AssignedPartition)>,
    ) {
        let of_group = crate::runtime::timeout(GROUP_TIMEOUT, committer.committed()).await;
        let mut resets = of_group.ok().and_then(Result::ok).unwrap_or_default();
        resets.retain(|one| one.metadata != FROM_STORE);
        let mut pauses = backoff::delays();
        while !open.is_empty() {
            let epoch = shared.identity().epoch;
            let lookups = std::mem::take(&mut open).into_iter().map(|(id, read)| {
                let looking = self.look_up(&read, epoch);
                async move { (id, read, looking.await) }
            });
            let mut results =
                futures_util::stream::iter(lookups.collect::<Vec<_>>()).buffer_unordered(MAX_LOOKUPS);
            let mut failed = None;
            while let Some((id, read, result)) = results.next().await {
                match result {
                    Ok(next) => {
                        let stored = next.map(|at| (at.next, at.leader_epoch.map(LeaderEpoch)));
                        let reset = resets.iter().find(|one| one.partition == read.partition);
                        if let Some(reset) =
                            reset.filter(|reset| reset.offset != next.map_or(0, |at| at.next))
                        {
                            tracing::warn!(
                                "group {} ignores its offset {} in {}, because `offsets_from` decides where it \
                                 starts; to replay or skip records, change the offset in your database",
                                committer.group(),
                                reset.offset,
                                read.partition
                            );
                        }
                        shared.change(|slots| slots.begin_stored(id, stored));
                        shared.started.notify_one();
                    }
                    Err(failure) => {
                        failed = Some(format!(
                            "`offsets_from` has failed for {}: {failure}",
                            read.partition
                        ));
                        open.push((id, read));
                    }
                }
            }
            shared.with_slots(|slots| slots.store_failure.clone_from(&failed));
            if let Some(failed) = failed {
                let waiting = tidelog_types::plural(open.len(), "partition");
                tracing::warn!(group = %committer.group(), "{failed}; retrying for {waiting}");
                crate::runtime::sleep(pauses.next().unwrap_or(backoff::LONGEST)).await;
            }
            shared.with_slots(|slots| {
                let state = |id: &SlotId| slots.by_id.get(id).map(|slot| slot.read_state);
                open.retain(|(id, _)| state(id) == Some(ReadState::Arriving));
                slots.store_failure.take_if(|_| open.is_empty());
            });
        }
    }

    fn look_up(
        &self,
        read: &AssignedPartition,
        epoch: u32,
    ) -> impl Future<Output = Result<Option<StoredOffset>, Failure>> + use<> {
        let looking = (self.0)(Assignment {
            topic: read.partition.topic.clone(),
            topic_id: read.topic_id,
            partition: read.partition.partition.0,
            epoch,
        });
        async move {
            let looking = crate::runtime::timeout(LOOKUP_TIMEOUT, AssertUnwindSafe(looking).catch_unwind());
            let result = looking.await.map_err(|_| Failure::timed_out(LOOKUP_TIMEOUT))?;
            result.map_err(|panic| Failure::panicked(&*panic))?
        }
    }
}

impl fmt::Debug for Store {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Store")
    }
}
