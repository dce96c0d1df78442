//! Commits the offsets of a group member. The coordinator fences each commit by the member's epoch.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tidelog_types::limits::MAX_COMMIT_METADATA_BYTES;
use tidelog_types::{ErrorCode, LeaderEpoch, Offset, TopicId, TopicPartition};
use tokio::time::Instant;

use super::offset::OffsetAndMetadata;
use super::shared::{Identity, Shared};
use super::slots::{SlotId, Slots};
use crate::admin_types::CommittedOffset;
use crate::client::Client;
use crate::error::{Error, ErrorKind, Result};
use crate::metadata::topic_deleted;
use crate::wire::RefusalWithHint;
use crate::wire::groups::{self as wire, Committer as Stamp, MAX_OFFSETS_PER_REQUEST, OffsetToCommit};
use crate::wire::session::AssignedPartition;
use tidelog_member::marks::Committable;

/// Time for which a commit is retried.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(30);
/// Timeout for one commit attempt, including replication by the coordinator.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(10);

/// Commits offsets for a group consumer. Cheap to clone.
/// [`RebalanceListener::revoked`](crate::RebalanceListener::revoked) receives one.
///
/// ```no_run
/// # async fn example(consumer: tidelog_client::Consumer) -> tidelog_client::Result<()> {
/// let committer = consumer.committer()?;
/// tokio::spawn(async move { committer.commit().await });
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone)]
pub struct Committer {
    client: Client,
    group: Arc<str>,
    shared: Arc<Shared>,
}

type Turn = tokio::sync::OwnedMutexGuard<()>;

/// An offset that is being committed.
#[derive(Debug, Clone)]
struct PendingCommit {
    slot: SlotId,
    partition: TopicPartition,
    topic_id: TopicId,
    offset: Offset,
    leader_epoch: Option<LeaderEpoch>,
    metadata: String,
    /// True if the application passed this offset explicitly, false if it was derived from marked
    /// records. If the topic has been deleted, an explicit offset causes an error, while a derived
    /// offset is dropped silently.
    is_explicit: bool,
}

impl Committer {
    pub(super) fn new(client: Client, group: &str, shared: Arc<Shared>) -> Self {
        Self {
            client,
            group: group.into(),
            shared,
        }
    }

    /// Commits, for each partition, the offset of the first record that is not marked yet. Returns
    /// when the commit is replicated. A partition that began at the end of its log gets that
    /// offset even without a mark, so that its next owner skips nothing.
    ///
    /// Partitions of deleted topics are skipped. Retriable errors are retried for up to 30 s. An
    /// error for which [`Error::is_retriable`] is false means that the member was fenced, that it
    /// has left its group because `max_poll_interval` passed, or that the cluster refuses the
    /// commit permanently. Dropping the future is safe: a commit that has begun goes on, and the
    /// next one waits for it.
    pub async fn commit(&self) -> Result<()> {
        self.check_not_transactional()?;
        self.shared.with_slots(|slots| slots.commits = true);
        self.commit_marked(None).await?;
        self.check_marks()
    }

    /// Fails from the time that the member has left with uncommitted records until its next poll.
    pub(super) fn check_marks(&self) -> Result<()> {
        let Some(why) = self.shared.with_slots(|slots| slots.lost_marks.clone()) else {
            return Ok(());
        };
        let text = format!(
            "this member has left group {}, so the records that it was processing will be delivered \
             again: {why}",
            self.group
        );
        Err(Error::new(ErrorKind::Refused(ErrorCode::FencedMemberEpoch), text))
    }

    /// Commits the given offsets, each as a number or an [`OffsetAndMetadata`]. An offset is the
    /// position to resume from, that is, the offset of the last processed record plus one. All
    /// records below it count as marked. The partitions must be assigned to this consumer.
    pub async fn commit_offsets<O: Into<OffsetAndMetadata>>(
        &self,
        offsets: impl IntoIterator<Item = (TopicPartition, O)>,
    ) -> Result<()> {
        self.check_not_transactional()?;
        let turn = Arc::clone(&self.shared.commits).lock_owned().await;
        let wanted: Vec<PendingCommit> = offsets
            .into_iter()
            .map(|(partition, offset)| self.wanted(partition, offset.into()))
            .collect::<Result<_>>()?;
        let marks: Vec<(SlotId, Offset)> = wanted.iter().map(|one| (one.slot, one.offset)).collect();
        let _turn = self.commit_all(turn, wanted).await?;
        self.shared.change(|slots| {
            for (id, offset) in marks {
                slots.with(id, |slot| slot.marks.mark_below(offset));
            }
        });
        Ok(())
    }

    fn check_not_transactional(&self) -> Result<()> {
        if self.shared.with_slots(|slots| !slots.is_transactional) {
            return Ok(());
        }
        Err(Error::invalid(format!(
            "transactions commit the offsets of this member of group {}; commit a transaction instead",
            self.group
        )))
    }

    pub(super) fn group(&self) -> Arc<str> {
        Arc::clone(&self.group)
    }

    /// Returns all offsets that any member of the group has committed.
    pub(super) async fn committed(&self) -> Result<Vec<CommittedOffset>> {
        self.client.admin().group_offsets(&self.group).await
    }

    fn wanted(&self, partition: TopicPartition, wanted: OffsetAndMetadata) -> Result<PendingCommit> {
        let offset = Offset(wanted.offset);
        let found = self.shared.with_slots(|slots| {
            let id = slots.id(&partition)?;
            let slot = slots.by_id.get(&id)?;
            let is_replaced = slots
                .left_unsettled
                .get(&partition)
                .is_some_and(|old| *old != slot.topic_id);
            let is_stale = is_replaced && offset > slot.position;
            Some((id, slot.topic_id, slot.marks.epoch_below(offset), is_stale))
        });
        let (slot, topic_id, leader_epoch, is_stale) =
            found.ok_or_else(|| super::errors::not_assigned(&partition))?;
        if is_stale {
            let text = format!(
                "offset {offset} of {partition} was not committed, because the topic was created again, and this \
                 consumer has not read that far in the new one; go on receiving"
            );
            return Err(Error::new(ErrorKind::Refused(ErrorCode::UnknownTopicId), text));
        }
        Ok(PendingCommit {
            slot,
            partition,
            topic_id,
            offset,
            leader_epoch,
            metadata: wanted.metadata,
            is_explicit: true,
        })
    }

    /// Commits the marked records of the partitions in `of`, or of all partitions if it is `None`.
    pub(super) async fn commit_marked(&self, of: Option<&BTreeSet<SlotId>>) -> Result<()> {
        self.commit_chosen(|slots| slots.committable(of)).await
    }

    /// Commits each start at a log's end as soon as it is known. Otherwise the partition's next
    /// owner would start at a later end, and skip the records in between.
    pub(super) async fn keep_starts_committed(self) {
        loop {
            self.shared.started.notified().await;
            let mut pauses = crate::backoff::delays();
            while let Err(error) = self.commit_chosen(Slots::uncommitted_starts).await {
                tracing::warn!(%error, "cannot commit the offsets at which this consumer starts");
                if !error.is_retriable() {
                    break;
                }
                crate::runtime::sleep(pauses.next().unwrap_or(crate::backoff::LONGEST)).await;
            }
        }
    }

    async fn commit_chosen(
        &self,
        choose: impl FnOnce(&Slots) -> Vec<(SlotId, AssignedPartition, Committable)>,
    ) -> Result<()> {
        let turn = Arc::clone(&self.shared.commits).lock_owned().await;
        // Skip partitions that this member has just lost. They belong to another member now, and
        // the application is about to be notified of the loss.
        let incarnation = self.shared.identity().incarnation;
        let wanted = self.shared.with_slots(|slots| {
            let marked = choose(slots).into_iter();
            let marked = marked.filter(|(id, ..)| slots.is_of_incarnation(*id, incarnation));
            let wanted = marked.map(|(slot, read, committable)| PendingCommit {
                slot,
                partition: read.partition,
                topic_id: read.topic_id,
                offset: committable.offset,
                leader_epoch: committable.leader_epoch,
                metadata: slots.metadata_at(&slots.by_id[&slot], committable.offset),
                is_explicit: false,
            });
            wanted.collect()
        });
        self.commit_all(turn, wanted).await.map(drop)
    }

    /// Goes on if the caller leaves. Otherwise its request could overwrite the next turn's.
    async fn commit_all(&self, turn: Turn, wanted: Vec<PendingCommit>) -> Result<Turn> {
        if wanted.is_empty() {
            return Ok(turn);
        }
        let (this, deadline) = (self.clone(), Instant::now() + COMMIT_TIMEOUT);
        let committing = self.client.inner.runtime.spawn(async move {
            for chunk in requests(wanted) {
                this.commit_chunk(chunk, deadline).await?;
            }
            Ok(turn)
        });
        committing.await.unwrap_or_else(|_| Err(super::errors::closed()))
    }

    /// Retries until every offset is replicated or permanently refused. Offsets of partitions that
    /// this member no longer owns are not retried.
    async fn commit_chunk(&self, mut open: Vec<PendingCommit>, deadline: Instant) -> Result<()> {
        let mut pauses = crate::backoff::delays();
        let mut refused = None;
        while !open.is_empty() {
            let mut identities = self.shared.identities();
            let identity = identities.borrow_and_update().clone();
            // A deleted topic's partitions are revoked too, and that is no failure.
            self.drop_deleted(&mut open, &mut refused);
            self.drop_lost(&mut open, identity.incarnation, &mut refused);
            if open.is_empty() {
                break;
            }
            let failure = match self.attempt(&identity, &open, deadline).await {
                Ok(failures) => self.settle(&mut open, failures, &mut refused),
                Err(error) => Some(error),
            };
            let Some(error) = failure else { break };
            if !error.is_retriable() {
                return Err(error);
            }
            self.client.inner.metadata.check_cluster()?;
            if error.is_unknown_topic() {
                // Refresh the metadata to find out whether the topic was deleted. Otherwise the
                // coordinator just does not know the topic yet.
                self.client.inner.metadata.request_refresh();
            }
            let wake = Instant::now() + pauses.next().unwrap_or(crate::backoff::LONGEST);
            if wake >= deadline {
                return Err(error);
            }
            tracing::debug!(group = %self.group, %error, "offset commit failed; retrying");
            if error.code() == Some(ErrorCode::StaleMemberEpoch) {
                // Wait for the new member epoch, which is about to arrive on the session's stream.
                let _ = crate::runtime::timeout_at(wake, identities.changed()).await;
            } else {
                crate::runtime::sleep_until(wake).await;
            }
        }
        refused.map_or(Ok(()), Err)
    }

    async fn attempt(
        &self,
        identity: &Identity,
        wanted: &[PendingCommit],
        deadline: Instant,
    ) -> Result<Vec<(TopicPartition, Error)>> {
        let inner = &self.client.inner;
        let timeout = ATTEMPT_TIMEOUT.min(deadline - Instant::now());
        let (address, channel) = inner.coordinator_channel(&self.group, timeout).await?;
        let offsets = wanted.iter().map(|one| OffsetToCommit {
            partition: one.partition.clone(),
            topic_id: Some(one.topic_id),
            offset: one.offset.0,
            leader_epoch: one.leader_epoch.map(|epoch| epoch.0),
            metadata: one.metadata.clone(),
        });
        let stamp = Stamp {
            member_id: identity.member_id.clone(),
            member_epoch: identity.epoch,
        };
        let offsets = offsets.collect();
        let call = |channel| wire::commit(channel, &self.group, stamp, offsets, timeout);
        let answer = inner.metadata.unless_sick(channel, call).await;
        answer.map_err(|refusal: RefusalWithHint| {
            inner.coordinator_refused(&self.group, &address, &refusal);
            refusal.error.context(format!("group {}", self.group))
        })
    }

    /// Applies the response to a commit request. Committed offsets are recorded, and only the
    /// offsets that should be retried stay in `open`. Returns one of their errors, or `None` if
    /// nothing is left to retry.
    fn settle(
        &self,
        open: &mut Vec<PendingCommit>,
        failures: Vec<(TopicPartition, Error)>,
        refused: &mut Option<Error>,
    ) -> Option<Error> {
        let mut again = None;
        let failure_of = |partition: &TopicPartition| failures.iter().find(|(failed, _)| failed == partition);
        self.shared.with_slots(|slots| {
            open.retain(|one| match failure_of(&one.partition) {
                None => {
                    if !std::mem::replace(&mut slots.commits, true) {
                        self.shared.started.notify_one();
                    }
                    if let Some(slot) = slots.by_id.get_mut(&one.slot) {
                        slot.marks.committed(one.offset);
                        slot.committed_metadata.clone_from(&one.metadata);
                    }
                    false
                }
                Some((partition, error)) if error.is_retriable() => {
                    again = Some(error.clone().context(partition));
                    true
                }
                Some((partition, error)) => {
                    refused.get_or_insert(error.clone().context(partition));
                    false
                }
            });
        });
        again
    }

    /// Removes the offsets of deleted topics from `open`. Retrying them could commit them for a new
    /// topic with the same name.
    fn drop_deleted(&self, open: &mut Vec<PendingCommit>, refused: &mut Option<Error>) {
        let snapshot = self.client.inner.metadata.snapshot();
        open.retain(|one| {
            let is_gone = snapshot.is_deleted(one.topic_id);
            if is_gone {
                let error =
                    topic_deleted(&one.partition.topic, one.topic_id, &snapshot).context(&one.partition);
                tracing::debug!(group = %self.group, %error, "offset commit was rejected");
                if one.is_explicit {
                    refused.get_or_insert(error);
                }
            }
            !is_gone
        });
    }

    /// Drops the offsets of partitions that were lost between two attempts. Another member commits
    /// for those partitions now.
    fn drop_lost(&self, open: &mut Vec<PendingCommit>, incarnation: u64, refused: &mut Option<Error>) {
        self.shared.with_slots(|slots| {
            open.retain(|one| {
                let is_ours = slots.is_of_incarnation(one.slot, incarnation);
                if !is_ours {
                    let message = format!(
                        "group {}: partition {} was revoked from this consumer before the offset commit \
                         was confirmed; the partition's next owner may read some records again",
                        self.group, one.partition
                    );
                    let fenced = ErrorKind::Refused(ErrorCode::FencedMemberEpoch);
                    refused.get_or_insert(Error::new(fenced, message));
                }
                is_ours
            });
        });
    }
}

/// Splits offsets into requests of the size that brokers accept.
fn requests(wanted: Vec<PendingCommit>) -> Vec<Vec<PendingCommit>> {
    let mut requests: Vec<Vec<PendingCommit>> = Vec::new();
    let mut room = (0, 0);
    for one in wanted {
        let size = one.metadata.len();
        match requests.last_mut() {
            Some(request) if room.0 > 0 && room.1 >= size => request.push(one),
            _ => {
                requests.push(vec![one]);
                room = (MAX_OFFSETS_PER_REQUEST, MAX_COMMIT_METADATA_BYTES);
            }
        }
        room = (room.0 - 1, room.1.saturating_sub(size));
    }
    requests
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fake::partition;

    #[test]
    fn requests_are_split_by_count_and_metadata_size() {
        let one = |index: u32, metadata: usize| PendingCommit {
            slot: SlotId(1),
            partition: partition("t", index),
            topic_id: crate::fake::topic_id("t"),
            offset: Offset(7),
            leader_epoch: None,
            metadata: "m".repeat(metadata),
            is_explicit: false,
        };
        let sizes = |metadata: usize| -> Vec<usize> {
            let wanted = (0..2_500).map(|index| one(index, metadata)).collect();
            requests(wanted).iter().map(Vec::len).collect()
        };
        assert_eq!(sizes(0), [1_000, 1_000, 500]);
        let large = sizes(4_096);
        assert_eq!(
            (large[0], large.iter().sum::<usize>()),
            (MAX_COMMIT_METADATA_BYTES / 4_096, 2_500)
        );
        // An offset with oversized metadata gets its own request, so that the other offsets are not
        // refused with it.
        assert_eq!(requests(vec![one(0, 1), one(1, 1 << 20), one(2, 1)]).len(), 3);
        assert!(requests(Vec::new()).is_empty());
    }
}
