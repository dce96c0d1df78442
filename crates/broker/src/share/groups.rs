//! The calls about consumer groups: to their coordinators, and on their behalf to leaders.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tidelog_cluster::image::ClusterImage;
use tidelog_group::holds::{Disk, Needs};
use tidelog_group::stale::StalePosition;
use tidelog_group::starts::{Reader, Start, TurnRequest};
use tidelog_types::limits::CONSUMER_OFFSETS_PARTITIONS;
use tidelog_types::{
    BrokerId, ErrorCode, GroupId, Offset, PartitionIndex, Refusal, TopicId, TopicIdPartition,
    coordinator_partition,
};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::brokers::Brokers;
use super::calls::{Answer, Backlog, Call};
use crate::coordinator::{leader, unless_replaced};
use crate::group::GroupKind;

/// Time that a group coordinator gets to answer.
const GROUP_TIMEOUT: Duration = Duration::from_secs(2);
/// Pause before coordinators that move or load are asked again.
const RETRY_PAUSE: Duration = Duration::from_millis(250);
/// Time that a broker gets for an answer that the next round can ask for again.
const BRIEF_TIMEOUT: Duration = Duration::from_secs(1);
/// Pause before a leader is asked for a turn again.
const TURN_PAUSE: Duration = Duration::from_millis(50);
const STARTS_PER_CALL: usize = 5_000;

impl Brokers {
    /// True if a consumer group is known to have this id.
    pub(crate) async fn has_group(&self, group: &GroupId) -> bool {
        let asking = self.ask(coordinator_partition(group), Call::HasGroup(group.clone()));
        timeout(GROUP_TIMEOUT, asking).await == Ok(Some(Answer::HasGroup(true)))
    }

    /// True if a consumer group has an offset in this topic, or subscribes to it. Fails unless
    /// every group coordinator answers.
    pub(crate) async fn has_reader(&self, topic: TopicId) -> Result<bool, Refusal> {
        let partitions = (0..CONSUMER_OFFSETS_PARTITIONS).map(PartitionIndex);
        let asking = join_all(partitions.map(|index| self.ask(index, Call::HasReader(index, topic))));
        let answers = timeout(GROUP_TIMEOUT, asking).await.ok();
        let answers = answers.and_then(|all| all.into_iter().collect::<Option<Vec<_>>>());
        let answers = answers.ok_or_else(silent)?;
        Ok(answers.iter().any(|answer| *answer != Answer::HasGroup(false)))
    }

    /// Returns the lowest offsets that consumer groups have yet to read in each partition. It takes
    /// one call for each broker, and fails unless every group coordinator answers.
    pub(crate) async fn group_needs(&self, partitions: &[TopicIdPartition]) -> Result<Vec<Needs>, Refusal> {
        let asking = async {
            loop {
                if let Some(needs) = self.group_needs_once(partitions).await {
                    return needs;
                }
                sleep(RETRY_PAUSE).await;
            }
        };
        timeout(GROUP_TIMEOUT, asking).await.map_err(|_| silent())
    }

    async fn group_needs_once(&self, partitions: &[TopicIdPartition]) -> Option<Vec<Needs>> {
        let (image, now_ms) = (self.metadata.image(), self.replicas.clock().expiry_ms()?);
        let mut coordinators: BTreeMap<BrokerId, Vec<PartitionIndex>> = BTreeMap::new();
        for index in (0..CONSUMER_OFFSETS_PARTITIONS).map(PartitionIndex) {
            let (broker, _) = leader::<GroupKind>(&image, index)?;
            coordinators.entry(broker).or_default().push(index);
        }
        let ask = |broker: &BrokerId| self.call(*broker, Call::GroupNeeds(partitions.to_vec(), now_ms));
        let answers = join_all(coordinators.keys().map(ask)).await;
        let mut lowest = vec![Needs::NONE; partitions.len()];
        for (answer, wanted) in answers.into_iter().zip(coordinators.values()) {
            let Ok(Answer::GroupNeeds(covered, needs)) = answer else {
                return None;
            };
            if needs.len() != lowest.len() || !wanted.iter().all(|index| covered.contains(index)) {
                return None;
            }
            lowest = lowest.into_iter().zip(needs).map(|(a, b)| a.and(b)).collect();
        }
        Some(lowest)
    }

    /// Returns the notes of all live brokers, since a leader may have changed after a start. Also
    /// returns true if all have answered.
    pub(crate) async fn starts(&self, partitions: BTreeSet<TopicIdPartition>) -> (Vec<Start>, bool) {
        let (image, partitions) = (self.metadata.image(), Vec::from_iter(partitions));
        let live = || image.brokers.keys().filter(|id| image.is_unfenced(**id));
        let (mut starts, mut is_whole) = (Vec::new(), true);
        for part in partitions.chunks(STARTS_PER_CALL) {
            let ask =
                |broker: &BrokerId| self.call_briefly(*broker, Call::Starts(part.iter().copied().collect()));
            for answer in join_all(live().map(ask)).await {
                match answer {
                    Some(Answer::Starts(more)) => starts.extend(more),
                    _ => is_whole = false,
                }
            }
        }
        (starts, is_whole)
    }

    /// Gets a group's turn at the leaders of these partitions, and waits for it `until` then. They
    /// are asked in the order of their ids, so that no two groups wait for each other.
    pub(crate) async fn take_turn(
        &self,
        (group, reader): (&GroupId, &Arc<Reader>),
        partitions: Vec<(TopicIdPartition, Offset)>,
        until: Instant,
    ) {
        let ask = |leader, partitions, may_wait| {
            let request = TurnRequest {
                group: group.clone(),
                reader: Arc::clone(reader),
                partitions,
                may_wait,
            };
            self.call_briefly(leader, Call::Turn(request))
        };
        let mut leaders = self.by_leader(partitions, |(id, _)| *id);
        let in_order = async {
            while let Some(next) = leaders.first_entry() {
                if ask(*next.key(), next.get().clone(), true).await == Some(Answer::HasTurn(false)) {
                    sleep(TURN_PAUSE).await;
                } else {
                    next.remove();
                }
            }
        };
        let _ = timeout_at(until, in_order).await;
        join_all(leaders.into_iter().map(|(leader, own)| ask(leader, own, false))).await;
    }

    /// Notes a reader's positions in deleted topics at all live brokers.
    pub(crate) async fn report_stale(&self, reader: Reader, mut positions: Vec<StalePosition>) {
        let (image, reader) = (self.metadata.image(), Arc::new(reader));
        self.replicas.note_stale(&reader, &mut positions);
        let others = image.brokers.keys().copied();
        let others = others.filter(|id| image.is_unfenced(*id) && *id != self.own_id());
        for part in positions.chunks(STARTS_PER_CALL) {
            let report = |broker| self.call_briefly(broker, Call::Stale(Arc::clone(&reader), part.to_vec()));
            join_all(others.clone().map(report)).await;
        }
    }

    /// Groups items by the leader of their partition. Those without one are left out.
    fn by_leader<T>(
        &self,
        items: impl IntoIterator<Item = T>,
        partition: impl Fn(&T) -> TopicIdPartition,
    ) -> BTreeMap<BrokerId, Vec<T>> {
        let (image, mut by_leader) = (self.metadata.image(), BTreeMap::<_, Vec<_>>::new());
        for item in items {
            if let Some(leader) = image.partition(partition(&item)).and_then(|known| known.leader) {
                by_leader.entry(leader).or_default().push(item);
            }
        }
        by_leader
    }

    /// Asks the leaders for the first record from each position on. A silent one is left out.
    pub(crate) async fn backlogs(
        &self,
        positions: impl IntoIterator<Item = (TopicIdPartition, Offset)>,
    ) -> BTreeMap<(TopicIdPartition, Offset), Backlog> {
        let by_leader = self.by_leader(positions, |(id, _)| *id);
        let calls = by_leader.into_iter().map(|(leader, positions)| async move {
            match self
                .call_briefly(leader, Call::Waiting(positions.clone()))
                .await?
            {
                Answer::Waiting(backlogs) => Some(positions.into_iter().zip(backlogs)),
                _ => None,
            }
        });
        join_all(calls).await.into_iter().flatten().flatten().collect()
    }

    /// Returns the room on these brokers' disks. A silent one is left out.
    pub(crate) async fn disks(&self, brokers: BTreeSet<BrokerId>) -> BTreeMap<BrokerId, Disk> {
        let calls = brokers.into_iter().map(|broker| async move {
            match self.call_briefly(broker, Call::Disk).await? {
                Answer::Disk(disk) => Some((broker, disk)),
                _ => None,
            }
        });
        join_all(calls).await.into_iter().flatten().collect()
    }

    async fn call_briefly(&self, broker: BrokerId, call: Call) -> Option<Answer> {
        timeout(BRIEF_TIMEOUT, self.call(broker, call)).await.ok()?.ok()
    }

    async fn ask(&self, partition: PartitionIndex, question: Call) -> Option<Answer> {
        loop {
            let coordinator = leader::<GroupKind>(&self.metadata.image(), partition)?;
            let has_moved = |image: &ClusterImage| leader::<GroupKind>(image, partition) != Some(coordinator);
            let calling = self.call(coordinator.0, question.clone());
            match unless_replaced(self.metadata.subscribe_quietly(), has_moved, calling).await {
                Some(Ok(answer)) => return Some(answer),
                None if has_moved(&self.metadata.image()) => {}
                _ => return None,
            }
        }
    }
}

fn silent() -> Refusal {
    let text = "a group coordinator did not report whether its groups read the topic";
    Refusal::new(ErrorCode::CoordinatorNotAvailable, text)
        .with_advice("retry, and check the cluster's health")
}
