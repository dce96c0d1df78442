//! The metadata, and one broker that leads all partitions.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use tidelog_cluster::command::{
    AddPartitions, CreateTopic, DeleteTopic, InitCluster, PurgeTopics, RegisterBroker,
};
use tidelog_cluster::configs::RETENTION_MS;
use tidelog_cluster::{BrokerIncarnation, ClusterImage, Command, FeatureLevel, MetadataIndex, decide};
use tidelog_coordinator::Now;
use tidelog_group::holds::{Demand, Disk, HeldLog, Needs, Pressure, give_way};
use tidelog_group::progress::{self, Logs, waits_for_groups};
use tidelog_group::stale::{StalePosition, StalePositions, Verdict, Visit, may_have_stale};
use tidelog_group::starts::{Reader, Starts};
use tidelog_history::account::{RecordId, Retention, WEEK};
use tidelog_replica::retention::{Moment, Policy, plan_with_hold, start_for_size};
use tidelog_replica::{EpochCache, LeaderProgress};
use tidelog_types::{
    BrokerEpoch, BrokerId, ClusterId, DirectoryId, EpochEntry, LeaderEpoch, LogInterval, LogIntervals,
    LogTail, Offset, PartitionIndex, SkipReason, TopicId, TopicIdPartition, TopicName,
};

const BROKER: BrokerId = BrokerId::new(1).expect("a broker's id");
const RECORD_BYTES: u64 = 1000;
/// The wall clock at the start of a run, in milliseconds since 1970.
const FIRST_MS: i64 = 1_700_000_000_000;

#[derive(Debug, Clone, Copy)]
pub(super) struct StoredRecord {
    pub(super) id: RecordId,
    pub(super) epoch: LeaderEpoch,
    pub(super) append_ms: i64,
}

/// A partition's log. Each record is a batch and an interval of its own.
#[derive(Debug, Default)]
pub(super) struct Log {
    pub(super) start: Offset,
    pub(super) records: VecDeque<StoredRecord>,
    /// The reason for which the start last rose.
    pub(super) reason: SkipReason,
    epochs: Vec<EpochEntry>,
    /// Set while groups hold records that are past their retention.
    yields_at: Option<Pressure>,
}

impl Log {
    pub(super) fn end(&self) -> Offset {
        Offset(self.start.0 + self.records.len() as u64)
    }

    pub(super) fn size_bytes(&self) -> u64 {
        self.records.len() as u64 * RECORD_BYTES
    }

    /// Returns the offset at which an epoch ends, as OffsetForLeaderEpoch does.
    pub(super) fn end_of(&self, epoch: LeaderEpoch) -> Offset {
        EpochCache::new(self.epochs.clone(), self.start)
            .end_of(epoch, self.end())
            .1
    }

    pub(super) fn trim(&mut self, start: Offset, reason: SkipReason) {
        if start > self.start {
            self.records.drain(..start.distance_from(self.start) as usize);
            (self.start, self.reason) = (start, reason);
        }
    }

    fn intervals(&self) -> LogIntervals {
        let interval = |(record, offset): (&StoredRecord, u64)| LogInterval {
            last_batch: Offset(offset),
            append_ms: record.append_ms,
            max_timestamp_ms: record.append_ms,
            size_bytes: RECORD_BYTES,
        };
        LogIntervals {
            size_bytes: self.size_bytes(),
            intervals: self.records.iter().zip(self.start.0..).map(interval).collect(),
            tail: Some(LogTail {
                append_ms: 0,
                max_timestamp_ms: 0,
                size_bytes: 0,
            }),
        }
    }
}

/// A deletion by retention.
pub(super) struct Expiry {
    pub(super) topic: TopicName,
    pub(super) partition: PartitionIndex,
    pub(super) log_start: Offset,
    pub(super) reason: SkipReason,
    pub(super) retention: Retention,
}

pub(super) struct Leaders {
    pub(super) now: Now,
    pub(super) image: ClusterImage,
    pub(super) logs: BTreeMap<TopicIdPartition, Log>,
    pub(super) starts: Starts,
    pub(super) stale: StalePositions,
    index: u64,
    disk_bytes: u64,
}

impl Leaders {
    /// Founds a cluster whose disk takes this many records.
    pub(super) fn new(disk_records: u64) -> Self {
        let mut leaders = Self {
            now: Now {
                monotonic: Duration::ZERO,
                wall_ms: FIRST_MS,
            },
            image: ClusterImage::default(),
            logs: BTreeMap::new(),
            starts: Starts::default(),
            stale: StalePositions::default(),
            index: 0,
            disk_bytes: disk_records * RECORD_BYTES,
        };
        leaders.propose(&Command::InitCluster(InitCluster {
            cluster_id: ClusterId::from_slice(&[1; 16]).expect("a cluster's id"),
            feature_level: FeatureLevel::NEWEST,
        }));
        leaders.restart();
        leaders
    }

    fn propose(&mut self, command: &Command) {
        self.index += 1;
        let index = MetadataIndex(self.index);
        let (changes, outcome) = decide(&self.image, index, command);
        assert!(outcome.result.is_ok(), "{command:?} ends with {outcome:?}");
        self.image.replay(index, &changes);
        self.logs.retain(|id, _| self.image.topic(id.topic_id).is_some());
        for (id, _) in self.image.topics().flat_map(|topic| topic.iter()) {
            self.logs.entry(id).or_default();
        }
    }

    /// Gives each partition a new leader epoch, and forgets all that is not stored.
    pub(super) fn restart(&mut self) {
        self.propose(&Command::RegisterBroker(RegisterBroker {
            broker: BROKER,
            directory: DirectoryId::from_slice(&[1; 16]).expect("a directory's id"),
            peer_address: "broker:1".to_owned(),
            listeners: Vec::new(),
            supported_level: FeatureLevel::NEWEST,
            rack: None,
        }));
        self.propose(&Command::UnfenceBroker(BrokerIncarnation {
            broker: BROKER,
            epoch: BrokerEpoch(self.index),
        }));
        self.starts = Starts::default();
        for log in self.logs.values_mut() {
            (log.reason, log.yields_at) = (SkipReason::Unknown, None);
        }
    }

    /// Creates a topic, with the default retention unless one is chosen.
    pub(super) fn create(&mut self, name: &TopicName, partitions: u32, retention: Option<Duration>) {
        let mut unique = [0; 10];
        unique[2..].copy_from_slice(&(self.index << 8).to_be_bytes());
        let chosen = retention.map(|time| (RETENTION_MS.to_owned(), time.as_millis().to_string()));
        self.propose(&Command::CreateTopic(CreateTopic {
            name: name.clone(),
            topic_id: TopicId::created_at(self.now.wall_ms, unique),
            partitions: Some(partitions),
            replication_factor: None,
            configs: chosen.into_iter().collect(),
            placement_start: 0,
            replicas: Vec::new(),
            internal: false,
            creator: None,
        }));
    }

    /// Applies a rule to a reader's request, if that may carry a position in a deleted topic.
    pub(super) fn with_stale<T>(
        &mut self,
        reader: &Reader,
        id: TopicIdPartition,
        rule: impl FnOnce(&mut StalePositions, Visit<'_>) -> T,
    ) -> Option<T> {
        let topic = self.image.topic(id.topic_id)?;
        let visit = Visit::new((reader, 0), (topic, id.partition), self.now.wall_ms);
        may_have_stale(topic).then(|| rule(&mut self.stale, visit))
    }

    /// Notes a fetch. Returns true if its offset belongs to a deleted topic.
    pub(super) fn refuses(&mut self, reader: &Arc<Reader>, id: TopicIdPartition, offset: Offset) -> bool {
        let verdict = self.with_stale(reader, id, |stale, visit| stale.fetched(visit, offset, true));
        if let (Some(Verdict::Serve(Some(kind))), Some(topic)) = (verdict, self.image.topic(id.topic_id)) {
            let report = StalePosition::new((topic, id.partition), offset, kind);
            self.stale.note(reader, &mut vec![report], self.now.monotonic);
        }
        verdict == Some(Verdict::Refuse)
    }

    pub(super) fn delete(&mut self, topic_id: TopicId, at_once: bool) {
        self.propose(&Command::DeleteTopic(DeleteTopic {
            topic_id,
            now_ms: self.now.wall_ms,
            at_once,
        }));
    }

    /// Purges the deleted topics whose delay has passed.
    pub(super) fn purge(&mut self) {
        let topics: Vec<_> = self.image.deleted_topics().map(|topic| topic.id).collect();
        if !topics.is_empty() {
            let now_ms = self.now.wall_ms;
            self.propose(&Command::PurgeTopics(PurgeTopics { topics, now_ms }));
        }
    }

    pub(super) fn add_partition(&mut self, name: &TopicName) {
        let ids = self.partitions(name);
        self.propose(&Command::AddPartitions(AddPartitions {
            topic_id: ids[0].topic_id,
            replicas: Vec::new(),
            expected: ids.len() as u32,
            total: ids.len() as u32 + 1,
            now_ms: self.now.wall_ms,
        }));
    }

    /// Returns the partitions of the topic that has this name now.
    pub(super) fn partitions(&self, name: &TopicName) -> Vec<TopicIdPartition> {
        let topic = self.image.topic_by_name(name).into_iter();
        topic.flat_map(|topic| topic.iter().map(|(id, _)| id)).collect()
    }

    pub(super) fn resolve(&self, name: &TopicName, partition: PartitionIndex) -> Option<TopicIdPartition> {
        let topic_id = self.image.topic_by_name(name)?.id;
        Some(TopicIdPartition { topic_id, partition }).filter(|id| self.logs.contains_key(id))
    }

    pub(super) fn epoch(&self, id: TopicIdPartition) -> LeaderEpoch {
        self.image
            .partition(id)
            .expect("a log has a partition")
            .leader_epoch
    }

    pub(super) fn log_mut(&mut self, id: TopicIdPartition) -> &mut Log {
        self.logs.get_mut(&id).expect("a partition has a log")
    }

    pub(super) fn append(&mut self, partition: TopicIdPartition, id: RecordId) -> Offset {
        let (epoch, append_ms) = (self.epoch(partition), self.now.wall_ms);
        let log = self.log_mut(partition);
        let start_offset = log.end();
        if log.epochs.last().is_none_or(|last| last.epoch < epoch) {
            log.epochs.push(EpochEntry { epoch, start_offset });
        }
        log.records.push_back(StoredRecord { id, epoch, append_ms });
        start_offset
    }

    pub(super) fn bounds(&self) -> Logs {
        let bounds = self.logs.iter().map(|(id, log)| {
            let (readable, size_bytes) = (log.start..log.end(), Some(log.size_bytes()));
            (*id, progress::Log { readable, size_bytes })
        });
        bounds.collect()
    }

    pub(super) fn disk(&self) -> Disk {
        let free_bytes = self.disk_bytes - self.logs.values().map(Log::size_bytes).sum::<u64>();
        Disk {
            total_bytes: self.disk_bytes,
            free_bytes,
            is_short: free_bytes < self.disk_bytes / 20,
        }
    }

    /// Makes groups give way where room is short, and checks each log's retention.
    pub(super) fn expire(&mut self, needs: impl Fn(TopicIdPartition) -> Needs) -> Vec<Expiry> {
        let held = self.logs.iter().filter_map(|(id, log)| {
            Some(HeldLog {
                partition: *id,
                replicas: vec![BROKER],
                size_bytes: log.size_bytes(),
                yields_at: log.yields_at?,
                is_evictable: false,
                is_near_quota: false,
            })
        });
        let disk = self.disk();
        let pressed = give_way(&held.collect::<Vec<_>>(), &[(BROKER, disk)].into());
        let free_percent = disk.free_bytes * 100 / disk.total_bytes;
        let expiries = self.logs.iter_mut().filter_map(|(id, log)| {
            let topic = self.image.topic(id.topic_id)?;
            let (kept_ms, waits) = (topic.configs.kept_ms()?, waits_for_groups(&self.image, topic));
            let demand = waits.then(|| pressed.get(id).copied().unwrap_or_default());
            let log_start = expire(log, (kept_ms, self.now.wall_ms), demand, || needs(*id))?;
            let chosen = Retention::Chosen(Duration::from_millis(kept_ms.unsigned_abs()));
            let has_default = kept_ms == WEEK.as_millis() as i64;
            Some(Expiry {
                topic: topic.name.clone(),
                partition: id.partition,
                log_start,
                reason: log.reason,
                retention: if has_default {
                    Retention::Default { free_percent }
                } else {
                    chosen
                },
            })
        });
        expiries.collect()
    }
}

/// Checks one log, and returns its new start. `demand` is set if its retention waits for groups.
fn expire(
    log: &mut Log,
    (kept_ms, now_ms): (i64, i64),
    demand: Option<Demand>,
    needs: impl FnOnce() -> Needs,
) -> Option<Offset> {
    let bounds = LeaderProgress {
        high_watermark: log.end(),
        log_start: log.start,
        delete_horizon: Offset::ZERO,
    };
    let policy = Policy {
        ms: Some(kept_ms),
        bytes: None,
    };
    let moment = Moment {
        now_ms,
        since_ms: FIRST_MS,
    };
    let intervals = log.intervals();
    log.yields_at = None;
    let pressure = demand.map(|one| {
        (
            one.pressure,
            start_for_size(&intervals, log.start, one.size_bytes),
        )
    });
    let hold = |until| {
        pressure.map_or(Offset::MAX, |pressure| {
            let needs = needs();
            log.yields_at = needs.yields_at(pressure, until);
            needs.held_from(pressure)
        })
    };
    let start = plan_with_hold(&intervals, bounds, policy, moment, hold)
        .expired?
        .log_start;
    let reason = match pressure {
        None => SkipReason::Retention,
        Some((Pressure::None, _)) => SkipReason::Unused,
        Some((Pressure::Tight | Pressure::Short, _)) => SkipReason::NoRoom,
    };
    log.trim(start, reason);
    Some(start)
}
