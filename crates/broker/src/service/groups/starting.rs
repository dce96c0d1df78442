//! Keeps a member from starting further on than its group is owed.

use std::collections::BTreeSet;

use tidelog_group::{CommittedOffset, NamedOffset, OffsetToCommit};
use tidelog_types::{GroupId, Offset, Refusal, TopicIdPartition, TopicPartition};

use super::offsets::{GroupOffsets, id_of};
use super::{GroupService, resets};
use crate::coordinator::StateLog;
use crate::service::Caller;

impl<L: StateLog> GroupService<L> {
    /// If members may have begun in some of these partitions unseen, asks the leaders at once.
    /// Returns `None` if there was no need, and false if some beginning may still be missing.
    pub(super) async fn find_beginnings(
        &self,
        group: &GroupId,
        partitions: &[TopicIdPartition],
    ) -> Option<bool> {
        let rounds = self
            .rounds
            .as_ref()
            .filter(|rounds| rounds.lacks_beginning(group, partitions))?;
        let is_whole = Box::pin(rounds.store_beginnings()).await;
        Some(is_whole || !rounds.lacks_beginning(group, partitions))
    }

    /// Returns the offsets for a Kafka client, which knows only numbers, and by default jumps to
    /// the end from one that is deleted. So the partitions of `from_log_start` get their log start,
    /// and so do the caller's own partitions whose offset lies below it.
    pub async fn within_logs(
        &self,
        group: &GroupId,
        offsets: GroupOffsets,
    ) -> Result<Vec<NamedOffset>, Refusal> {
        let GroupOffsets {
            mut committed,
            from_log_start,
            unstable,
            owned,
            ..
        } = offsets;
        let topics = self.topics();
        committed.extend(from_log_start.iter().filter_map(|id| {
            Some(NamedOffset {
                partition: TopicPartition {
                    topic: topics.name(id.topic_id)?.clone(),
                    partition: id.partition,
                },
                topic_id: id.topic_id,
                committed: CommittedOffset::default(),
            })
        }));
        let Some(rounds) = &self.rounds else {
            return Ok(committed);
        };
        let own = committed
            .iter()
            .filter(|one| !one.committed.is_beginning)
            .map(id_of);
        let own = own.filter(|id| owned.contains(id) && !unstable.contains(id));
        let starts = Box::pin(rounds.log_starts(own.chain(from_log_start).collect())).await;
        let mut raised = Vec::new();
        for one in &mut committed {
            let id = id_of(one);
            if let Some(&start) = starts.get(&id).filter(|start| one.committed.offset < **start) {
                (one.committed.offset, one.committed.leader_epoch) = (start, None);
                raised.extend(owned.contains(&id).then_some((id, start)));
            }
        }
        self.redirecting(group, Box::pin(rounds.raise(group, raised)))
            .await?;
        Ok(committed)
    }

    /// True if a commit without a member moves the group by an operator's choice. A mirror's copy
    /// of a group only follows its source, and a tool adds metadata to offsets that it has read.
    pub(super) fn is_reset(&self, caller: &Caller, offsets: &[OffsetToCommit]) -> bool {
        let image = self.image();
        let mut topics = offsets.iter().filter_map(|one| image.topic_by_name(&one.topic));
        resets::is_tool(caller)
            && offsets.iter().all(|one| one.metadata.is_empty() && !one.is_copy)
            && topics.all(|topic| topic.configs.mirror().is_none())
    }

    /// Counts the deleted records that a reset is about to pass under their own reasons. If that
    /// fails, the reset counts them.
    pub(super) async fn count_before_reset(&self, group: &GroupId, offsets: &[OffsetToCommit]) {
        let Some(rounds) = &self.rounds else { return };
        let (topics, now_ms) = (self.topics(), self.now_ms());
        let targets = offsets.iter().filter_map(|one| {
            Some((
                topics.resolve(&one.topic, one.topic_id, one.partition).ok()?,
                one.offset?,
            ))
        });
        let targets: Vec<_> = targets.collect();
        let read = self.groups.read(group, move |coordinator, group| {
            let is_empty = coordinator
                .committed()
                .group(group)
                .is_some_and(|known| known.member_count() == 0);
            let positions = coordinator.positions(group, now_ms);
            let moves = targets
                .into_iter()
                .filter_map(|(id, to)| Some((id, positions.of(id).offset()?, to)));
            Ok(moves.filter(|(_, from, to)| is_empty && from < to).collect())
        });
        let moves: Vec<(TopicIdPartition, Offset, Offset)> = read.await.unwrap_or_default();
        let starts = rounds
            .log_starts(moves.iter().map(|(id, ..)| *id).collect::<BTreeSet<_>>())
            .await;
        let passed = moves.into_iter().filter_map(|(id, from, to)| {
            Some((id, to.min(*starts.get(&id).filter(|start| from < **start)?)))
        });
        let _ = rounds.raise(group, passed.collect()).await;
    }
}
