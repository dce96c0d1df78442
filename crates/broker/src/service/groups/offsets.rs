//! Commits, reads and deletes a group's offsets.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tidelog_group::positions::{Owner, Position};
use tidelog_group::starts::Reader;
use tidelog_group::{
    Command, CommitFailure, Coordinator, InstanceId, NamedOffset, OffsetPermit, OffsetToCommit, Reply,
    RequestId, limits,
};
use tidelog_types::{
    ErrorCode, GroupId, Offset, PartitionIndex, Refusal, TopicIdPartition, TopicName, TopicPartition,
    coordinator_partition,
};

use super::rights::{self, known_partitions};
use super::{AsMember, GroupService, MAX_REPLICATION_WAIT, NamedPartitions, resets};
use crate::coordinator::{PendingReply, StateLog};
use crate::service::access::Operation;
use crate::service::audit::{Deed, Line, list};
use crate::service::{Caller, TopicRef};

/// Maximum number of old offsets in an audit line.
const AUDITED_OFFSETS: usize = 1000;

/// A group's position in its partitions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupOffsets {
    /// The committed offsets, and those at which members began.
    pub committed: Vec<NamedOffset>,
    /// Partitions that the group must read from the log start, whatever its reset policy. They have
    /// no offset, and are newer than the group's use of their topic's name.
    pub from_log_start: BTreeSet<TopicIdPartition>,
    /// The requested topics that the caller may not describe.
    pub refused_topics: Vec<(TopicName, Refusal)>,
    /// The partitions whose offset a transaction may still change.
    pub unstable: BTreeSet<TopicIdPartition>,
    /// The requested partitions that the caller owns as a member.
    pub(super) owned: BTreeSet<TopicIdPartition>,
    /// The requested partitions without a position.
    unknown: Vec<TopicIdPartition>,
    has_committed: bool,
    /// True if the caller may be a consumer that assigns its own partitions.
    may_assign: bool,
}

pub(super) const fn id_of(offset: &NamedOffset) -> TopicIdPartition {
    TopicIdPartition {
        topic_id: offset.topic_id,
        partition: offset.partition.partition,
    }
}

/// A change of committed offsets that was queued at its coordinator.
pub struct PendingCommit {
    line: Line,
    /// `None` if every partition was refused for a missing right.
    reply: Option<PendingReply<Reply>>,
    /// The partitions that were refused for a missing right.
    failures: Vec<CommitFailure>,
}

impl GroupOffsets {
    /// Moves each partition whose committed offset is the special value "beginning" to
    /// `from_log_start`, for clients that only understand numeric offsets.
    #[must_use]
    pub fn without_beginnings(mut self) -> Self {
        let beginnings = self
            .committed
            .extract_if(.., |found| found.committed.is_beginning);
        self.from_log_start.extend(beginnings.map(|found| id_of(&found)));
        self
    }
}

impl<L: StateLog> GroupService<L> {
    /// Queues an offset commit at the group's coordinator, in call order. Wait for the result with
    /// [`Self::committed`].
    pub async fn commit(
        &self,
        caller: &Caller,
        group: &GroupId,
        member: AsMember,
        instance_id: Option<InstanceId>,
        offsets: Vec<OffsetToCommit>,
    ) -> Result<PendingCommit, Refusal> {
        self.commit_with(caller, group, (member, instance_id), offsets, None)
            .await
    }

    /// Authorizes a commit, and returns the run of the group's coordinator for its permit.
    pub(in crate::service) async fn run(&self, caller: &Caller, group: &GroupId) -> Result<u64, Refusal> {
        caller.authorize_group(Operation::Read, group)?;
        let read = self.groups.read(group, |coordinator, _| Ok(coordinator.run()));
        self.redirecting(group, read).await
    }

    /// Like [`Self::commit`]. With a permit, the offsets wait for its transaction.
    pub(in crate::service) async fn commit_with(
        &self,
        caller: &Caller,
        group: &GroupId,
        (member, instance_id): (AsMember, Option<InstanceId>),
        mut offsets: Vec<OffsetToCommit>,
        permit: Option<OffsetPermit>,
    ) -> Result<PendingCommit, Refusal> {
        tracing::trace!(%caller, %group, offsets = offsets.len(), "commits");
        caller.authorize_group(Operation::Read, group)?;
        self.check_name(group, ErrorCode::GroupIdNotFound)?;
        if offsets.len() > limits::MAX_OFFSETS_PER_COMMIT {
            return Err(too_many(
                "offsets in one commit",
                offsets.len(),
                limits::MAX_OFFSETS_PER_COMMIT,
            ));
        }
        let failures = rights::take_unreadable(caller, &mut offsets, |one| (&one.topic, one.partition));
        let is_empty = offsets.is_empty();
        if let Some(rounds) = &self.rounds {
            let image = self.image();
            let topics = offsets
                .iter()
                .filter_map(|one| Some(image.topic_by_name(&one.topic)?.id));
            rounds.keep_topics(topics.collect()).await;
        }
        let mut deed = None;
        let is_alone = member.is_none() && !is_empty;
        if let Some(rounds) = self.rounds.as_ref().filter(|_| is_alone && permit.is_none()) {
            for one in offsets.iter_mut().filter(|one| rounds.is_stale(one, caller)) {
                one.offset = Some(Offset::ZERO);
            }
        }
        if is_alone && permit.is_none() && self.resets.note(caller, group) {
            let new = offsets.iter().map(|one| {
                let offset = one.offset.map_or("none".to_owned(), |offset| offset.to_string());
                format!("{}-{}={offset}", one.topic, one.partition)
            });
            let new = list(new);
            deed = Some(Box::pin(self.deed("group offsets set", group)).await.to(new));
        }
        let is_reset = deed.is_some() && self.is_reset(caller, &offsets);
        if is_reset {
            Box::pin(self.count_before_reset(group, &offsets)).await;
        }
        let command = |request| {
            let group = group.clone();
            match permit {
                None if is_reset => Command::Reset {
                    request,
                    group,
                    offsets,
                },
                None => Command::Commit {
                    request,
                    group,
                    member,
                    instance_id,
                    offsets,
                },
                Some(permit) => Command::CommitPending {
                    request,
                    group,
                    member,
                    instance_id,
                    offsets,
                    permit,
                },
            }
        };
        let user = caller.creator(&self.image());
        let pending = self
            .queue(group, |request| command(request).by(user), is_empty, failures)
            .await?;
        if let Some(rounds) = self.rounds.as_ref().filter(|_| is_alone) {
            rounds.note_assigner_commit(group, || caller.reader());
        }
        Ok(PendingCommit {
            line: caller.audit(deed),
            ..pending
        })
    }

    /// Describes a change of a group, with the first offsets that it has now.
    pub(super) async fn deed(&self, message: &'static str, group: &GroupId) -> Deed {
        let old = self.groups.read(group, |coordinator, group| {
            let all = coordinator.committed().offsets(group).take(AUDITED_OFFSETS);
            Ok(all.map(|(id, own)| (*id, own.offset)).collect::<Vec<_>>())
        });
        let (old, topics) = (old.await.unwrap_or_default(), self.topics());
        let old = old.iter().filter_map(|(id, offset)| {
            Some(format!("{}-{}={offset}", topics.name(id.topic_id)?, id.partition))
        });
        Deed::new(message).group(group).from(list(old))
    }

    /// Queues a change of offsets, unless it `is_empty` because all its partitions are `failures`.
    async fn queue(
        &self,
        group: &GroupId,
        command: impl FnOnce(RequestId) -> Command,
        is_empty: bool,
        failures: Vec<CommitFailure>,
    ) -> Result<PendingCommit, Refusal> {
        let reply = if is_empty && !failures.is_empty() {
            None
        } else {
            Some(
                self.redirecting(group, self.groups.request(group, command))
                    .await?,
            )
        };
        Ok(PendingCommit {
            line: Line::default(),
            reply,
            failures,
        })
    }

    /// Waits until a commit is replicated, and returns the refused partitions. After `within` it
    /// fails with REQUEST_TIMED_OUT, and the commit may or may not take effect.
    pub async fn committed(
        &self,
        group: &GroupId,
        commit: PendingCommit,
        within: Duration,
    ) -> Result<Vec<CommitFailure>, Refusal> {
        let PendingCommit {
            line,
            reply,
            mut failures,
        } = commit;
        let Some(reply) = reply else {
            return Ok(failures);
        };
        let committed = self.redirecting(group, async {
            match reply.wait_for(within.min(MAX_REPLICATION_WAIT)).await? {
                Reply::Committed(result) => result,
                other => unreachable!("unexpected reply to a commit: {other:?}"),
            }
        });
        let committed = committed.await;
        line.end(committed.as_ref().err());
        failures.extend(committed?);
        Ok(failures)
    }

    /// Returns the committed offsets of the `wanted` partitions, or of all partitions if it is
    /// `None`. A request from a member is subject to the same fencing checks as a commit.
    /// Topics that the caller may not describe are left out.
    pub async fn offsets(
        &self,
        caller: &Caller,
        group: GroupId,
        member: AsMember,
        wanted: Option<Vec<NamedPartitions>>,
    ) -> Result<GroupOffsets, Refusal> {
        tracing::trace!(%caller, %group, "offset fetch request");
        caller.authorize_group(Operation::Describe, &group)?;
        let named = wanted.iter().flatten().map(|named| &named.topic);
        let refused_topics = rights::undescribable(caller, named);
        let lease = self.reads.take(&caller.party(), 1).await;
        let restorable = self.restorable(wanted.as_deref().unwrap_or_default());
        let mut wanted = wanted.map(|wanted| self.resolve(&wanted)).transpose()?;
        if let Some(wanted) = &mut wanted {
            // An offset with its metadata is far larger than its partition's number.
            let mut seen = BTreeSet::new();
            wanted.retain(|partition| seen.insert(*partition));
        }
        let query = Arc::new(Query {
            member,
            reader: caller.reader(),
            wanted,
            restorable,
            now_ms: self.now_ms(),
        });
        let read = || {
            let query = Arc::clone(&query);
            self.redirecting(
                &group,
                self.groups
                    .read(&group, move |coordinator, group| query.answer(coordinator, group)),
            )
        };
        let mut offsets = read().await?;
        if offsets.has_committed
            && let Some(is_whole) = self.find_beginnings(&group, &offsets.unknown).await
        {
            offsets = read().await?;
            if !is_whole && offsets.unknown.iter().any(|id| offsets.owned.contains(id)) {
                let text =
                    format!("a broker has not reported where the members of group {group} began to read");
                return Err(Refusal::new(ErrorCode::CoordinatorLoadInProgress, text).with_advice("retry"));
            }
        }
        self.confirm_coordinator(&group).await?;
        drop(lease);
        if let Some(rounds) = &self.rounds {
            if offsets.may_assign && !resets::is_tool(caller) {
                rounds.expect_assigner(&group, &offsets.unknown, &query.reader);
            }
            offsets.unknown.retain(|id| offsets.owned.contains(id));
            Box::pin(rounds.expect_beginnings(&group, &offsets.unknown, caller.reader())).await;
            let stored = offsets
                .committed
                .iter()
                .map(|one| (id_of(one), one.committed.offset));
            let stored: Vec<_> = stored.collect();
            Box::pin(rounds.withdraw_stale(&query.reader, &stored)).await;
            let all = stored
                .into_iter()
                .chain(offsets.from_log_start.iter().map(|id| (*id, Offset::ZERO)));
            rounds.note_resumed(
                &group,
                &all.filter(|(id, _)| offsets.owned.contains(id))
                    .collect::<Vec<_>>(),
            );
        }
        offsets.refused_topics = refused_topics;
        offsets
            .committed
            .retain(|found| caller.may_know(&found.partition.topic));
        offsets.from_log_start = known_partitions(caller, &self.topics(), &offsets.from_log_start);
        offsets.unstable = known_partitions(caller, &self.topics(), &offsets.unstable);
        Ok(offsets)
    }

    async fn confirm_coordinator(&self, group: &GroupId) -> Result<(), Refusal> {
        let image = self.image();
        let topic = image.topic_by_name(&TopicName::consumer_offsets());
        let Some((succession, topic)) = self.succession.as_ref().zip(topic) else {
            return Ok(());
        };
        let id = TopicIdPartition {
            topic_id: topic.id,
            partition: coordinator_partition(group),
        };
        if succession.still_led(&image, [id].into()).await.is_empty() {
            return Err(succession.refusal(ErrorCode::NotCoordinator));
        }
        Ok(())
    }

    /// Deletes the committed offsets of topics that no member reads. Like a commit, it waits for
    /// replication and returns the refused partitions.
    pub async fn delete_offsets(
        &self,
        caller: &Caller,
        group: &GroupId,
        mut partitions: Vec<(TopicName, PartitionIndex)>,
        within: Duration,
    ) -> Result<Vec<CommitFailure>, Refusal> {
        caller.authorize_group(Operation::Delete, group)?;
        let failures = rights::take_unreadable(caller, &mut partitions, |(topic, index)| (topic, *index));
        let is_empty = partitions.is_empty();
        let named = list(partitions.iter().map(|(topic, index)| format!("{topic}-{index}")));
        let deed = self.deed("group offsets deleted", group).await.detail(named);
        let command = |request| Command::DeleteOffsets {
            request,
            group: group.clone(),
            partitions,
        };
        let pending = self.queue(group, command, is_empty, failures).await?;
        let line = caller.audit((!is_empty).then_some(deed));
        self.committed(group, PendingCommit { line, ..pending }, within)
            .await
    }

    /// Returns the partitions that are named without an id, and whose name last belonged to a topic
    /// that can be restored. A consumer that got no offset for one would start at the end after the
    /// restore, and overwrite the offset that was kept.
    fn restorable(&self, named: &[NamedPartitions]) -> BTreeMap<TopicPartition, TopicIdPartition> {
        let (image, mut found) = (self.image(), BTreeMap::new());
        for NamedPartitions { topic, partitions } in named {
            let TopicRef::Named { name, id: None } = topic else {
                continue;
            };
            let free = name
                .parse()
                .ok()
                .filter(|name| image.topic_by_name(name).is_none());
            let deleted = free.into_iter().flat_map(|name| image.deleted_topics_named(name));
            let Some(last) = deleted.max_by_key(|topic| topic.deletion.map(|own| own.deleted_ms)) else {
                continue;
            };
            for &partition in partitions.iter().filter(|one| last.partition(**one).is_some()) {
                let (topic, topic_id) = (last.name.clone(), last.id);
                found.insert(
                    TopicPartition { topic, partition },
                    TopicIdPartition { topic_id, partition },
                );
            }
        }
        found
    }
}

/// A request for a group's offsets.
struct Query {
    member: AsMember,
    reader: Reader,
    wanted: Option<Vec<TopicIdPartition>>,
    restorable: BTreeMap<TopicPartition, TopicIdPartition>,
    now_ms: i64,
}

impl Query {
    fn answer(&self, coordinator: &Coordinator, group: &GroupId) -> Result<GroupOffsets, Refusal> {
        let (positions, wanted) = (coordinator.positions(group, self.now_ms), self.wanted.as_deref());
        let mut committed = coordinator.offsets(group, self.member.as_ref(), wanted)?;
        committed.extend(self.restorable.iter().filter_map(|(partition, id)| {
            Some(NamedOffset {
                partition: partition.clone(),
                topic_id: id.topic_id,
                committed: positions.stored(*id)?.clone(),
            })
        }));
        let all = wanted.map_or_else(
            || positions.partitions(),
            |wanted| wanted.iter().copied().collect(),
        );
        let with = |position: Position| -> Vec<_> {
            all.iter()
                .copied()
                .filter(|id| positions.of(*id) == position)
                .collect()
        };
        let pending = coordinator.committed().pending().partitions(group);
        // A classic member's request has no member id.
        let is_caller = |owner: &Owner| match &self.member {
            Some((member, _)) => owner.member == *member,
            None => {
                wanted.is_some()
                    && *owner.client_id == *self.reader.client_id
                    && owner.host == self.reader.host
            }
        };
        Ok(GroupOffsets {
            committed,
            from_log_start: with(Position::New).into_iter().collect(),
            refused_topics: Vec::new(),
            unstable: pending
                .filter(|id| wanted.is_none() || all.contains(id))
                .collect(),
            owned: positions
                .owners(is_caller)
                .into_keys()
                .filter(|id| all.contains(id))
                .collect(),
            unknown: with(Position::Unknown),
            has_committed: positions.has_committed,
            may_assign: wanted.is_some()
                && coordinator
                    .committed()
                    .group(group)
                    .is_none_or(|known| known.member_count() == 0),
        })
    }
}

fn too_many(what: &str, count: usize, max: usize) -> Refusal {
    let text = format!("too many {what} ({count})");
    Refusal::new(ErrorCode::InvalidRequest, text)
        .with_advice(format!("at most {max} are allowed, so split the request"))
}
