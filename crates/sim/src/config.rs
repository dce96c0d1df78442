//! The configuration of a run, drawn from its seed.

pub(crate) mod amqp;
pub(crate) mod bucket;
pub(crate) mod queues;
mod topics;
pub(crate) mod transactions;

use std::time::Duration;

use tidelog_cluster::FeatureLevel;
use tidelog_replica::feed::Limits;
use tidelog_replica::{Settings, copying};
use tidelog_types::{BrokerId, TopicId, TopicIdPartition};

use self::amqp::AmqpConfig;
use self::bucket::BucketConfig;
use self::queues::{DEAD_LETTER_TOPIC, QueuesConfig, dead_letter_partition};
pub(crate) use self::topics::TopicSpec;
use self::topics::{topic, topic_id};
use self::transactions::TransactionsConfig;
use crate::random::Random;

/// Number of metadata voters.
pub(crate) const VOTERS: usize = 3;

/// The group whose members read all topics.
pub(crate) const MEMBERS_GROUP: &str = "group";

/// The seeds from this one on have AMQP, and none of the other workloads.
pub(crate) const FIRST_AMQP_SEED: u64 = 1_000_000_000;

/// Returns the seed of the AMQP run with this number. Such a seed is its own number too.
pub const fn amqp_seed(number: u64) -> u64 {
    if number < FIRST_AMQP_SEED {
        FIRST_AMQP_SEED + number
    } else {
        number
    }
}

/// The seeds from this one on have a bucket, and the workloads of the seeds from 0 on.
pub(crate) const FIRST_BUCKET_SEED: u64 = 2_000_000_000;

/// Returns the seed of the bucket's run with this number. Such a seed is its own number too.
pub const fn bucket_seed(number: u64) -> u64 {
    if number < FIRST_BUCKET_SEED {
        FIRST_BUCKET_SEED + number
    } else {
        number
    }
}

/// The seeds from this one on keep the account of groups over months, without a cluster's faults.
pub(crate) const FIRST_GROUPS_SEED: u64 = 3_000_000_000;

/// Returns the seed of the groups' run with this number. Such a seed is its own number too.
pub const fn groups_seed(number: u64) -> u64 {
    if number < FIRST_GROUPS_SEED {
        FIRST_GROUPS_SEED + number
    } else {
        number
    }
}

/// The seeds from this one on are short runs whose members have handlers.
pub(crate) const FIRST_HANDLERS_SEED: u64 = 4_000_000_000;

/// Returns the seed of the handlers' run with this number. Such a seed is its own number too.
pub const fn handlers_seed(number: u64) -> u64 {
    if number < FIRST_HANDLERS_SEED {
        FIRST_HANDLERS_SEED + number
    } else {
        number
    }
}

/// Returns these seeds, with a run of AMQP and one of handlers for every four, a bucket's after
/// every second, and a run of groups after each.
pub fn with_twins(seeds: impl Iterator<Item = u64>) -> impl Iterator<Item = u64> {
    seeds.flat_map(|seed| {
        let has_twin = seed < FIRST_AMQP_SEED && seed.is_multiple_of(4);
        let has_bucket = seed < FIRST_AMQP_SEED && seed % 2 == 1;
        let has_handlers = seed < FIRST_AMQP_SEED && seed % 4 == 2;
        std::iter::once(seed)
            .chain(has_handlers.then(|| handlers_seed(seed / 4)))
            .chain(has_twin.then(|| amqp_seed(seed)))
            .chain(has_bucket.then(|| bucket_seed(seed / 2)))
            .chain((seed < FIRST_AMQP_SEED).then(|| groups_seed(seed)))
    })
}

/// True if the run of this seed has queues, as every fourth has.
pub const fn has_queues(seed: u64) -> bool {
    seed % 4 == 3
}

/// True if the run of this seed has records with message ids. No such run has queues.
pub const fn has_ids(seed: u64) -> bool {
    matches!(seed % 16, 9 | 13 | 14)
}

/// True if the run of this seed moves partitions, as about every fourth does.
pub const fn has_moves(seed: u64) -> bool {
    matches!(seed % 64, 32..47)
}

/// True if the run of this seed replaces replicas, and ends with the loss of one broker of five.
pub(crate) const fn has_replacement(seed: u64) -> bool {
    matches!(seed % 64, 36 | 43 | 56..60)
}

/// True if the run of this seed has transactions, as every fourth has.
pub const fn has_transactions(seed: u64) -> bool {
    matches!(seed % 64, 13..19 | 22..28 | 33..37)
}

/// True if the brokers of this seed's run fall sick, and watch each other, as in three runs of
/// four. The pattern shifts, so that each workload also has runs without.
pub const fn has_sickness(seed: u64) -> bool {
    !(seed % 4 + seed / 4 + seed / 64).is_multiple_of(4)
}

/// The places in which a step now and then takes a hundred times as long.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Outliers {
    /// All brokers look restless, so only a long sickness is marked.
    Everywhere,
    /// Not in probes or syncs, so no witness sees them.
    Unwatched,
    Nowhere,
}

/// The id and partition count of the offsets topic in this run. Its other settings have their
/// defaults.
#[derive(Debug, Clone, Copy)]
pub(crate) struct OffsetsTopic {
    pub(crate) id: TopicId,
    pub(crate) partitions: u32,
}

/// Probabilities, in thousandths, of coordinator errors that are injected directly rather than
/// caused by machine faults.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct CoordinatorFaults {
    /// The broker's session expires briefly, just before the coordinator runs a command.
    pub(crate) lapse: u64,
    /// The log refuses the first records that a coordinator command produces.
    pub(crate) full_log: u64,
    /// The log refuses the remaining records of a coordinator command after some were appended.
    pub(crate) partial_decision: u64,
    /// A member stops reading its stream.
    pub(crate) slow_member: u64,
}

/// All parameters that are drawn before a run starts.
#[derive(Debug, Clone)]
pub(crate) struct Config {
    pub(crate) brokers: u32,
    /// The feature level that the cluster starts at. The brokers' software initially supports only
    /// this level.
    pub(crate) feature_level: FeatureLevel,
    pub(crate) topics: Vec<TopicSpec>,
    pub(crate) offsets_topic: OffsetsTopic,
    pub(crate) replica: Settings,
    /// Size limits for a leader's responses to followers. They are kept small, so that runs
    /// actually reach them.
    pub(crate) feed: Limits,
    /// Probability, in thousandths, that a follower's fetch needs a disk read.
    pub(crate) cold_per_mille: u64,
    /// Maximum number of partitions in one message from a follower to a leader.
    pub(crate) link_message_partitions: usize,
    pub(crate) session: Duration,
    pub(crate) heartbeat: Duration,
    pub(crate) balance_interval: Duration,
    pub(crate) group_session: Duration,
    pub(crate) group_heartbeat: Duration,
    pub(crate) idempotent_producers: u32,
    pub(crate) plain_producers: u32,
    pub(crate) readers: u32,
    pub(crate) members: u32,
    /// Maximum pause between a producer's sends.
    pub(crate) send_interval: Duration,
    /// Time for which a producer retries a batch.
    pub(crate) delivery_timeout: Duration,
    /// Duration of the phase in which faults are injected.
    pub(crate) faulty: Duration,
    /// Minimum number of faults.
    pub(crate) faults: u32,
    /// Time between a topic's deletion and its restoration.
    pub(crate) restored_after: Duration,
    /// True if every topic keeps acknowledged records on at least two disks, so that the run may
    /// destroy one disk.
    pub(crate) survives_disk_loss: bool,
    pub(crate) coordinator_faults: CoordinatorFaults,
    /// True if clients act only on a scenario's instructions until the scenario ends.
    pub(crate) is_directed: bool,
    pub(crate) queues: Option<QueuesConfig>,
    pub(crate) transactions: Option<TransactionsConfig>,
    pub(crate) amqp: Option<AmqpConfig>,
    pub(crate) bucket: Option<BucketConfig>,
    /// True if the members run their records through handlers.
    pub(crate) has_handlers: bool,
    /// True if the operator moves partitions.
    pub(crate) has_moves: bool,
    /// Time after which a fenced broker's replicas move to others.
    pub(crate) replace_after: Option<Duration>,
    pub(crate) copying: copying::Limits,
    /// True if the brokers look for a sick one.
    pub(crate) has_watch: bool,
    pub(crate) outliers: Outliers,
}

impl Config {
    /// Draws a configuration at random.
    pub(crate) fn draw(random: &mut Random) -> Self {
        let brokers = random.pick(&[3, 3, 3, 4, 5]).unwrap_or(3);
        let topic_count = random.between(1, 2) as u8;
        let feature_level = if random.per_mille(120) {
            FeatureLevel::FIRST
        } else {
            FeatureLevel::NEWEST
        };
        let topics: Vec<_> = (0..topic_count)
            .map(|number| draw_topic(number, feature_level, random))
            .collect();
        let offsets_topic = OffsetsTopic {
            id: topic_id(255),
            partitions: random.between(1, 2) as u32,
        };
        let survives_disk_loss = topics.iter().all(|topic| topic.min_insync_replicas >= 2);
        let is_quick = random.per_mille(500);
        let replica = Settings {
            lag_time_max: if is_quick {
                random.millis(1500, 4000)
            } else {
                Duration::from_secs(10)
            },
            ..Settings::default()
        };
        let session = if is_quick {
            random.millis(1500, 3000)
        } else {
            Duration::from_secs(6)
        };
        let faults = random.between(20, 32) as u32;
        Self {
            brokers,
            feature_level,
            topics,
            offsets_topic,
            replica,
            feed: draw_limits(random),
            cold_per_mille: random.pick(&[30, 60, 300]).unwrap_or(60),
            link_message_partitions: random.between(1, 6) as usize,
            session,
            heartbeat: if is_quick {
                Duration::from_millis(250)
            } else {
                Duration::from_millis(500)
            },
            balance_interval: if random.per_mille(500) {
                random.millis(3_000, 20_000)
            } else {
                random.millis(30_000, 120_000)
            },
            group_session: random.millis(4_000, 12_000),
            group_heartbeat: Duration::from_secs(1),
            idempotent_producers: random.between(1, 3) as u32,
            plain_producers: random.between(0, 1) as u32,
            readers: random.between(1, 2) as u32,
            members: random.between(2, 4) as u32,
            send_interval: random.millis(30, 250),
            delivery_timeout: random.millis(4_000, 30_000),
            faulty: Duration::from_millis(u64::from(faults) * random.between(1200, 3200)),
            faults,
            restored_after: random.millis(100, 6000),
            survives_disk_loss,
            coordinator_faults: CoordinatorFaults {
                lapse: 2,
                full_log: 2,
                partial_decision: 100,
                slow_member: 2,
            },
            is_directed: false,
            queues: None,
            transactions: None,
            amqp: None,
            bucket: None,
            has_handlers: false,
            has_moves: false,
            replace_after: None,
            copying: copying::Limits::DEFAULT,
            has_watch: false,
            outliers: Outliers::Everywhere,
        }
    }

    /// Draws a short run whose only clients are AMQP's.
    pub(crate) fn draw_for_amqp(random: &mut Random) -> Self {
        let mut config = Self::draw(random);
        config.brokers = config.brokers.min(4);
        config.feature_level = FeatureLevel::NEWEST;
        config.topics = vec![topic(0, 1, 3, 2)];
        config.survives_disk_loss = true;
        config.offsets_topic.partitions = 1;
        config.replica.lag_time_max = random.millis(1500, 4000);
        (config.session, config.heartbeat) = (random.millis(1500, 3000), Duration::from_millis(250));
        (config.idempotent_producers, config.plain_producers) = (0, 0);
        (config.readers, config.members) = (0, 0);
        config.faults = random.between(5, 8) as u32;
        config.faulty = config.faults * random.millis(1000, 2000);
        config.queues = Some(QueuesConfig::for_amqp(config.topics[0].id, config.brokers));
        config.amqp = Some(AmqpConfig::draw(random));
        config
    }

    /// Draws a short run whose members have handlers.
    pub(crate) fn draw_for_handlers(random: &mut Random) -> Self {
        let mut config = Self::draw(random);
        config.brokers = 3;
        config.readers = 0;
        config.faults = random.between(6, 10) as u32;
        config.faulty = config.faults * random.millis(1500, 3000);
        config.has_handlers = true;
        config
    }

    /// Returns AMQP's parameters of a run that has some.
    pub(crate) fn amqp(&self) -> &AmqpConfig {
        self.amqp.as_ref().expect("the run has AMQP")
    }

    /// Returns the base configuration for scenarios: no random parameters, no random faults, and
    /// short sessions. It has no topics or members yet.
    pub(crate) fn directed(brokers: u32) -> Self {
        let session = Duration::from_secs(2);
        Self {
            brokers,
            feature_level: FeatureLevel::NEWEST,
            topics: Vec::new(),
            offsets_topic: OffsetsTopic {
                id: topic_id(255),
                partitions: 1,
            },
            replica: Settings {
                lag_time_max: session,
                ..Settings::default()
            },
            feed: Limits::DEFAULT,
            cold_per_mille: 0,
            link_message_partitions: usize::MAX,
            session,
            heartbeat: Duration::from_millis(250),
            balance_interval: Duration::from_hours(1),
            group_session: Duration::from_secs(4),
            group_heartbeat: Duration::from_secs(1),
            idempotent_producers: 1,
            plain_producers: 0,
            readers: 0,
            members: 0,
            send_interval: Duration::from_millis(50),
            delivery_timeout: Duration::from_secs(10),
            faulty: Duration::ZERO,
            faults: 0,
            restored_after: Duration::from_hours(24),
            survives_disk_loss: true,
            coordinator_faults: CoordinatorFaults::default(),
            is_directed: true,
            queues: None,
            transactions: None,
            amqp: None,
            bucket: None,
            has_handlers: false,
            has_moves: false,
            replace_after: None,
            copying: copying::Limits::DEFAULT,
            has_watch: false,
            outliers: Outliers::Everywhere,
        }
    }

    /// Lets the operator of a configuration that was drawn move partitions.
    pub(crate) fn add_moves(&mut self, random: &mut Random) {
        self.feature_level = FeatureLevel::NEWEST;
        self.brokers = self.brokers.max(4);
        self.has_moves = true;
        self.copying = copying::Limits {
            concurrent_copies: random.between(1, 4) as usize,
            patience: random.millis(500, 4000),
        };
    }

    /// Lets the cluster replace replicas, so soon that ordinary faults cause it too.
    pub(crate) fn add_replacement(&mut self, random: &mut Random) {
        self.feature_level = FeatureLevel::NEWEST;
        self.brokers = 5;
        self.replace_after = Some(random.millis(1000, 6000));
    }

    pub(crate) fn add_bucket(&mut self, random: &mut Random) {
        self.feature_level = FeatureLevel::NEWEST;
        self.bucket = Some(BucketConfig::draw(self.faulty, random));
    }

    /// Lets brokers fall sick, and watch each other.
    pub(crate) fn add_sickness(&mut self, random: &mut Random) {
        self.has_watch = true;
        if random.per_mille(800) {
            self.outliers = Outliers::Unwatched;
        }
    }

    /// Adds queues to a configuration that was drawn.
    pub(crate) fn add_queues(&mut self, random: &mut Random) {
        self.feature_level = FeatureLevel::NEWEST;
        // Holds matter only where records expire by age.
        if random.per_mille(250) {
            self.topics[0].retention_ms = Some(random.between(1_000, 6_000));
        }
        let topics = self.topics.iter().map(|topic| topic.id).collect();
        self.queues = Some(QueuesConfig::draw(topics, self.brokers, self.faulty, random));
    }

    /// Gives the topics of a configuration that was drawn a window for message ids.
    pub(crate) fn add_ids(&mut self, random: &mut Random) {
        self.feature_level = FeatureLevel::NEWEST;
        for topic in &mut self.topics {
            topic.id_window_ms = Some(random.between(3_000, 25_000));
        }
    }

    /// Adds transactions to a configuration that was drawn.
    pub(crate) fn add_transactions(&mut self, random: &mut Random) {
        self.feature_level = FeatureLevel::NEWEST;
        self.transactions = Some(TransactionsConfig::draw(random));
    }

    /// Returns the transactions of a run that has some.
    pub(crate) fn transactions(&self) -> &TransactionsConfig {
        self.transactions.as_ref().expect("the run has transactions")
    }

    /// Returns the topics that the plain producers and readers do not use.
    pub(crate) fn further_topics(&self) -> Vec<TopicSpec> {
        let of_transactions = self
            .transactions
            .iter()
            .flat_map(|own| [own.ledger.clone(), own.table.clone()]);
        self.dead_letter_topic()
            .into_iter()
            .chain(of_transactions)
            .collect()
    }

    /// Returns the queues of a run that has some.
    pub(crate) fn queues(&self) -> &QueuesConfig {
        self.queues.as_ref().expect("the run has queues")
    }

    /// Returns the dead-letter topic, if the run has one. Only queues read and write it.
    fn dead_letter_topic(&self) -> Option<TopicSpec> {
        self.queues.as_ref()?.dead_letters.as_ref()?;
        Some(TopicSpec {
            name: DEAD_LETTER_TOPIC.parse().expect("a topic's name"),
            id: dead_letter_partition().topic_id,
            ..topic(0, 1, 3, 2)
        })
    }

    /// Adds a topic.
    pub(crate) fn add_topic(&mut self, partitions: u32, replicas: u32, min_insync_replicas: u32) {
        let number = self.topics.len() as u8;
        let topic = topic(number, partitions, replicas, min_insync_replicas);
        self.topics.push(topic);
    }

    /// Returns the broker ids in order.
    pub(crate) fn broker_ids(&self) -> impl Iterator<Item = BrokerId> + use<> {
        (1..=self.brokers).filter_map(BrokerId::new)
    }

    /// Returns all partitions of the user topics.
    pub(crate) fn partitions(&self) -> Vec<TopicIdPartition> {
        self.topics.iter().flat_map(TopicSpec::iter).collect()
    }
}

fn draw_topic(number: u8, feature_level: FeatureLevel, random: &mut Random) -> TopicSpec {
    let replication_factor = random.pick(&[3, 3, 3, 2]).unwrap_or(3);
    let min_insync_replicas = match replication_factor {
        3 => random.pick(&[1, 2, 2, 2, 2, 3]).unwrap_or(2),
        _ => random.between(1, 2) as u32,
    };
    let partitions = random.between(1, 2) as u32;
    let mut topic = topic(number, partitions, replication_factor, min_insync_replicas);
    if feature_level == FeatureLevel::FIRST {
        return topic;
    }
    topic.retention_ms = random.per_mille(250).then(|| random.between(3_000, 15_000));
    topic.retention_bytes = random.per_mille(150).then(|| random.between(500, 4_000));
    topic.is_compacted = random.per_mille(250);
    topic.delete_retention_ms = random.pick(&[0, 0, 1_000, 4_000]).unwrap_or_default();
    topic
}

fn draw_limits(random: &mut Random) -> Limits {
    let partition_bytes = 100 * random.between(1, 12) as usize;
    Limits {
        partition_bytes,
        message_bytes: partition_bytes * random.between(1, 4) as usize,
        read_bytes: partition_bytes * random.between(1, 2) as usize,
        progress_delay: random.millis(1, 20),
    }
}
