//! Test harness: a coordinator with an in-memory log, and helpers that build member requests.

mod classic;
mod classic_misbehavior;
mod classic_random;
mod commits;
mod holds;
mod interests;
mod leases;
mod members;
#[cfg(feature = "mutants")]
mod mutants;
mod polled;
mod positions;
mod progress;
mod random;
mod shares;
mod storms;
mod transactions;
mod upkeep;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tidelog_coordinator::{Machine as _, Now};
use tidelog_types::{GroupId, Offset, PartitionIndex, TopicId, TopicIdPartition, TopicName};

use crate::*;

pub(crate) fn topic_id(n: u8) -> TopicId {
    TopicId::from_slice(&[n; 16]).unwrap()
}

pub(crate) fn member_id(n: u8) -> MemberId {
    format!("member-{n}").parse().unwrap()
}

pub(crate) fn name(name: &str) -> TopicName {
    name.parse().unwrap()
}

pub(crate) fn group_id() -> GroupId {
    "g".parse().unwrap()
}

/// Creates topics t1, t2 … with the given partition counts.
pub(crate) fn topics(counts: &[u32]) -> Arc<Topics> {
    let topic = |(i, count): (usize, &u32)| {
        let n = i as u8 + 1;
        (
            name(&format!("t{n}")),
            Topic {
                id: topic_id(n),
                partition_count: *count,
            },
        )
    };
    Arc::new(Topics::new(counts.iter().enumerate().map(topic)))
}

pub(crate) fn p(topic: u8, partition: u32) -> TopicIdPartition {
    TopicIdPartition {
        topic_id: topic_id(topic),
        partition: PartitionIndex(partition),
    }
}

pub(crate) fn set(partitions: &[TopicIdPartition]) -> BTreeSet<TopicIdPartition> {
    partitions.iter().copied().collect()
}

pub(crate) fn subscription(names: &[&str]) -> Subscription {
    let names = names.iter().map(|n| name(n)).collect();
    Subscription::new(names, None, AssignorName::Uniform).unwrap()
}

pub(crate) fn join(member: u8) -> Join {
    Join {
        group: group_id(),
        member: member_id(member),
        epoch: MemberEpoch::NONE,
        instance_id: None,
        subscription: subscription(&["t1"]),
        owned: BTreeSet::new(),
        client_id: "test".to_owned(),
        client_host: "127.0.0.1".to_owned(),
        max_poll_interval: Duration::from_mins(1),
        uses_lease: false,
    }
}

/// A coordinator with a log that replicates immediately unless `hold` is set.
pub(crate) struct Bench {
    pub(crate) coordinator: Coordinator,
    pub(crate) log: Vec<(Record, Offset)>,
    pub(crate) high_watermark: Offset,
    pub(crate) hold: bool,
    /// Simulates a backlog of commands: due work is not run after each command.
    pub(crate) is_busy: bool,
    pub(crate) now: Now,
    pub(crate) topics: Arc<Topics>,
    config: GroupConfig,
}

impl Bench {
    pub(crate) fn new(counts: &[u32]) -> Self {
        Self::with_config(counts, GroupConfig::default())
    }

    pub(crate) fn with_config(counts: &[u32], config: GroupConfig) -> Self {
        let now = Now {
            monotonic: Duration::from_secs(1000),
            wall_ms: 1_000_000,
        };
        let topics = topics(counts);
        let mut coordinator = Coordinator::new(config.clone(), Arc::clone(&topics));
        coordinator.start(Offset::ZERO, now);
        Self {
            coordinator,
            log: Vec::new(),
            high_watermark: Offset::ZERO,
            hold: false,
            is_busy: false,
            now,
            topics,
            config,
        }
    }

    /// Runs a command and any work that it makes due. Returns the effects.
    pub(crate) fn run(&mut self, command: Command) -> Vec<Effect> {
        let mut effects = self.step(command);
        if !self.is_busy {
            effects.extend(self.run_due());
        }
        effects
    }

    /// Decides, appends and applies a command. Replicates unless `hold` is set.
    fn step(&mut self, command: Command) -> Vec<Effect> {
        let decision = self.coordinator.decide(&command, self.now);
        let mut end = None;
        for record in &decision.records {
            let next = Offset(self.log.len() as u64 + 1);
            self.log.push((record.clone(), next));
            end = Some(next);
        }
        self.coordinator.apply(decision, end, self.now);
        if self.hold {
            self.coordinator.advance(self.high_watermark)
        } else {
            self.replicate()
        }
    }

    pub(crate) fn replicate(&mut self) -> Vec<Effect> {
        self.high_watermark = Offset(self.log.len() as u64);
        self.coordinator.advance(self.high_watermark)
    }

    /// Runs every command that time or changed topics have made due.
    pub(crate) fn run_due(&mut self) -> Vec<Effect> {
        let mut effects = Vec::new();
        while let Some(command) = self.coordinator.due(self.now) {
            effects.extend(self.step(command));
        }
        effects
    }

    pub(crate) fn pass(&mut self, time: Duration) -> Vec<Effect> {
        self.now.monotonic += time;
        self.now.wall_ms += time.as_millis() as i64;
        self.run_due()
    }

    pub(crate) fn set_topics(&mut self, counts: &[u32]) -> Vec<Effect> {
        self.topics = topics(counts);
        self.coordinator.set_topics(Arc::clone(&self.topics));
        self.run_due()
    }

    /// Replaces the coordinator with one that has only the replicated records.
    pub(crate) fn fail_over(&mut self) {
        self.log.truncate(self.high_watermark.0 as usize);
        let mut next = Coordinator::new(self.config.clone(), Arc::clone(&self.topics));
        for (record, _) in &self.log {
            next.replay(record);
        }
        next.start(Offset(self.log.len() as u64), self.now);
        self.coordinator = next;
    }

    pub(crate) fn join(&mut self, stream: u64, join: Join) -> Vec<Effect> {
        self.run(Command::Join {
            stream: StreamId(stream),
            join: Box::new(join),
        })
    }

    /// True if the group has this member, that is, it was neither removed nor replaced.
    pub(crate) fn knows(&self, member: u8, instance: Option<&InstanceId>) -> bool {
        let group = self.coordinator.latest().group(&group_id());
        let known = group.and_then(|group| group.member(&member_id(member)));
        known.is_some_and(|known| known.instance_id.as_ref() == instance)
    }

    /// True if the stream is attached to the member.
    pub(crate) fn serves(&self, member: u8, stream: StreamId) -> bool {
        let session = self.coordinator.sessions().get(&group_id(), &member_id(member));
        session.is_some_and(|session| session.stream == Some(stream))
    }

    pub(crate) fn revoked(&mut self, stream: u64, version: u64, owned: &[TopicIdPartition]) -> Vec<Effect> {
        let version = AssignmentVersion(version);
        self.run(Command::Revoked {
            stream: StreamId(stream),
            version,
            owned: set(owned),
        })
    }

    pub(crate) fn heartbeat(&mut self, stream: u64, epoch: u32) -> Vec<Effect> {
        self.run(Command::Heartbeat {
            stream: StreamId(stream),
            epoch: MemberEpoch(epoch),
        })
    }

    /// Deletes topic t1 and recreates it with the given id.
    pub(crate) fn recreate(&mut self, id: u8, partition_count: u32) -> Vec<Effect> {
        let topic = Topic {
            id: topic_id(id),
            partition_count,
        };
        self.topics = Arc::new(Topics::new([(name("t1"), topic)]));
        self.coordinator.set_topics(Arc::clone(&self.topics));
        self.run_due()
    }

    /// Replaces the topics.
    pub(crate) fn show(&mut self, topics: Topics) -> Vec<Effect> {
        self.topics = Arc::new(topics);
        self.coordinator.set_topics(Arc::clone(&self.topics));
        self.run_due()
    }

    pub(crate) fn commit(&mut self, member: Option<(u8, u32)>, offsets: &[(&str, u32, u64)]) -> Vec<Effect> {
        let offset =
            |(topic, partition, offset): &(&str, u32, u64)| to_commit(topic, None, *partition, *offset);
        self.commit_all(member, offsets.iter().map(offset).collect())
    }

    pub(crate) fn commit_all(
        &mut self,
        member: Option<(u8, u32)>,
        offsets: Vec<OffsetToCommit>,
    ) -> Vec<Effect> {
        self.run(Command::Commit {
            request: RequestId(1),
            group: group_id(),
            member: member.map(|(member, epoch)| (member_id(member), MemberEpoch(epoch))),
            instance_id: None,
            offsets,
        })
    }

    pub(crate) fn committed(&self, partition: TopicIdPartition) -> Option<u64> {
        self.coordinator
            .committed()
            .offset(&group_id(), partition)
            .map(|committed| committed.offset.0)
    }
}

pub(crate) fn to_commit(topic: &str, id: Option<u8>, partition: u32, offset: u64) -> OffsetToCommit {
    OffsetToCommit {
        topic: name(topic),
        topic_id: id.map(topic_id),
        partition: PartitionIndex(partition),
        offset: Some(Offset(offset)),
        is_beginning: false,
        is_copy: false,
        leader_epoch: None,
        metadata: String::new(),
    }
}

pub(crate) fn joined(stream: u64, member: u8, epoch: u32) -> Effect {
    Effect::Joined {
        stream: StreamId(stream),
        member: member_id(member),
        epoch: MemberEpoch(epoch),
        lease: None,
    }
}

pub(crate) fn assign(stream: u64, version: u64, epoch: u32, partitions: &[TopicIdPartition]) -> Effect {
    Effect::Assign {
        stream: StreamId(stream),
        version: AssignmentVersion(version),
        epoch: MemberEpoch(epoch),
        partitions: Arc::new(set(partitions)),
        unknown_topics: Vec::new(),
    }
}

/// Returns the first error code in a reply or a stream close.
pub(crate) fn refusal(effects: &[Effect]) -> Option<tidelog_types::ErrorCode> {
    effects.iter().find_map(|effect| match effect {
        Effect::End {
            error: Some(error), ..
        } => Some(error.code),
        Effect::Reply {
            reply: Reply::Committed(Err(error)) | Reply::Deleted(Err(error)) | Reply::Polled(Err(error)),
            ..
        } => Some(error.code),
        Effect::Reply {
            reply: Reply::Committed(Ok(failures)),
            ..
        } => failures.first().map(|failure| failure.error.code),
        _ => None,
    })
}

/// True if every instance id has one holder. This holds after every complete decision.
pub(crate) fn has_single_instances(group: &Group) -> bool {
    let mut seen = BTreeSet::new();
    let mut held = group
        .members()
        .filter_map(|(_, member)| member.instance_id.as_ref());
    held.all(|instance| seen.insert(instance))
}
