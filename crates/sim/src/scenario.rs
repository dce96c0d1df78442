//! Directed scenarios: short scripted tests on the simulated cluster.
//!
//! [`Scenario`] configures the cluster, and [`Cluster`] drives it. Brokers, disks, network, clients
//! and the history checker are the same as in random runs. However, no random faults occur, and
//! clients act only on instructions until [`Cluster::ends_well`]. That call heals everything, lets
//! the clients run freely, and checks all invariants.
//!
//! ```
//! use tidelog_sim::Scenario;
//!
//! let mut cluster = Scenario::of_brokers(3).topic(1, 3).build();
//! cluster.produce("a").is_acknowledged();
//! let leader = cluster.leader();
//! cluster.kill(leader);
//! cluster.until(|now| now.has_another_leader_than(leader));
//! assert_eq!(cluster.read_all(), ["a"]);
//! cluster.ends_well();
//! ```
//!
//! All waits use virtual time. They time out after 30 seconds and then print the cluster's state.
//! Message and disk latencies are still random, from a fixed seed that [`SEED`] can override. A
//! scenario must pass with any seed.
//!
//! - `clients`: actions of producers, consumers and members
//! - `faults`: injecting and repairing faults
//! - `inspect`: queries of the cluster's state
//! - `sickness`: slow brokers, their marks, and the delay of records
//! - `topics`: operator actions on topics
//! - `transactions`: requests of transactional producers, and their faults
//! - `upgrades`: brokers with binaries of different versions

mod clients;
mod faults;
mod inspect;
mod moves;
mod sickness;
mod topics;
mod transactions;
mod upgrades;

use std::collections::BTreeMap;
use std::time::Duration;

use tidelog_cluster::FeatureLevel;
use tidelog_cluster::sessions::SESSION_TIMEOUT;
use tidelog_history::event::{SendId, Value};
use tidelog_replica::Settings;

pub use clients::SentRecord;
pub use transactions::{Dialect, TransactionalProducer};

use crate::config::transactions::TransactionsConfig;
use crate::config::{Config, Outliers};
use crate::random::Random;
use crate::recorder::Options;
use crate::world::World;

/// The environment variable that overrides the seed.
pub const SEED: &str = "TIDELOG_SCENARIO_SEED";

/// Default timeout for every wait.
const TIMEOUT: Duration = Duration::from_secs(30);
/// Interval between checks of a wait condition.
const CHECK_INTERVAL: Duration = Duration::from_millis(2);
/// Number of recent events shown with a failure.
const SHOWN: usize = 60;

/// Builder for a scenario's cluster.
#[must_use]
pub struct Scenario {
    config: Config,
}

impl Scenario {
    /// Starts a scenario with `count` brokers, of which the first three are metadata voters. With
    /// three brokers, the first partition's leader is not the metadata leader. With six brokers,
    /// none of that partition's three replicas is on a voter.
    pub fn of_brokers(count: u32) -> Self {
        Self {
            config: Config::directed(count),
        }
    }

    /// Adds a topic. Its min.insync.replicas is 2, or 1 if it has fewer than three replicas.
    pub fn topic(self, partitions: u32, replicas: u32) -> Self {
        let min_insync_replicas = if replicas >= 3 { 2 } else { 1 };
        self.topic_with_min_insync(partitions, replicas, min_insync_replicas)
    }

    /// Adds a topic with the given min.insync.replicas.
    pub fn topic_with_min_insync(mut self, partitions: u32, replicas: u32, min_insync: u32) -> Self {
        self.config.add_topic(partitions, replicas, min_insync);
        self
    }

    /// Sets the retention time of all topics added so far.
    pub fn with_retention(mut self, time: Duration) -> Self {
        for topic in &mut self.config.topics {
            topic.retention_ms = Some(time.as_millis() as u64);
        }
        self
    }

    /// Enables compaction for all topics added so far.
    pub fn compacted(mut self) -> Self {
        for topic in &mut self.config.topics {
            topic.is_compacted = true;
        }
        self
    }

    /// Adds a topic for transactions, with two partitions of this many replicas. Its first
    /// partition becomes "the partition". Transactions time out after 20 seconds.
    pub fn with_transactions(mut self, replicas: u32) -> Self {
        self.config.transactions = Some(TransactionsConfig::directed(replicas));
        self
    }

    /// Lets followers fetch one batch at a time, so that a short log takes several fetches.
    pub fn with_small_fetches(mut self) -> Self {
        self.config.feed.partition_bytes = 1;
        self
    }

    /// Starts the cluster at the first feature level, with brokers that support only that level.
    pub fn of_the_first_level(mut self) -> Self {
        self.config.feature_level = FeatureLevel::FIRST;
        self
    }

    /// Adds members of a group that reads all topics.
    pub fn members(mut self, count: u32) -> Self {
        self.config.members = count;
        self
    }

    /// Runs a preferred leader election at this interval. By default, leaderships are not moved
    /// back to the preferred leaders.
    pub fn balanced_every(mut self, time: Duration) -> Self {
        self.config.balance_interval = time;
        self
    }

    /// Replaces the replicas of a broker that has been fenced this long. By default they stay.
    pub fn replacing_after(mut self, time: Duration) -> Self {
        self.config.replace_after = Some(time);
        self
    }

    /// Lets the brokers look for a sick one. Sessions and the lag time get their real lengths, and
    /// only a fault makes a message or a sync slow.
    pub fn watching(mut self) -> Self {
        (self.config.has_watch, self.config.outliers) = (true, Outliers::Nowhere);
        self.config.session = SESSION_TIMEOUT;
        self.config.replica = Settings::default();
        self
    }

    /// Starts the cluster and waits until every broker serves and knows the cluster time, and every
    /// replica is in sync.
    ///
    /// # Panics
    /// If the cluster does not reach that state.
    #[track_caller]
    pub fn build(self) -> Cluster {
        let seed = std::env::var(SEED).map_or(1, |seed| seed.parse().expect("a seed is a number"));
        let options = Options {
            keep: true,
            ..Options::default()
        };
        let mut cluster = Cluster {
            world: World::of(self.config, Random::new(seed), options),
            values: BTreeMap::new(),
            sends: BTreeMap::new(),
            has_ended: false,
        };
        cluster.until(Cluster::is_healthy);
        cluster
    }
}

/// A simulated cluster that a scenario drives. "The partition" always means the first partition of
/// the first topic.
pub struct Cluster {
    world: World,
    /// The name that the scenario gave to each record that it sent.
    values: BTreeMap<Value, String>,
    sends: BTreeMap<String, SendId>,
    has_ended: bool,
}

impl Cluster {
    /// Advances virtual time.
    ///
    /// # Panics
    /// If an invariant is violated in the meantime.
    #[track_caller]
    pub fn pass(&mut self, time: Duration) {
        let until = self.world.context.now + time;
        if !self.world.run_until(until) {
            self.fail_if_broken();
        }
    }

    /// Advances time until the condition holds. Returns the elapsed time.
    ///
    /// # Panics
    /// If the condition does not hold within 30 seconds, or an invariant is violated.
    #[track_caller]
    pub fn until(&mut self, condition: impl FnMut(&Self) -> bool) -> Duration {
        self.within(TIMEOUT, condition)
    }

    /// Like [`Self::until`], with an explicit timeout.
    #[track_caller]
    pub fn within(&mut self, time: Duration, mut condition: impl FnMut(&Self) -> bool) -> Duration {
        let began = self.world.context.now;
        while !condition(self) {
            if self.world.context.now >= began + time {
                self.fail(&format!("what is waited for did not happen within {time:?}"));
            }
            self.pass(CHECK_INTERVAL);
        }
        self.world.context.now.saturating_sub(began)
    }

    /// Advances time and checks that the condition holds throughout.
    ///
    /// # Panics
    /// If the condition is false at any point, or an invariant is violated.
    #[track_caller]
    pub fn throughout(&mut self, time: Duration, mut condition: impl FnMut(&Self) -> bool) {
        let until = self.world.context.now + time;
        while self.world.context.now < until {
            if !condition(self) {
                self.fail(&format!("what is to stay so for {time:?} is so no longer"));
            }
            self.pass(CHECK_INTERVAL);
        }
    }

    /// Ends a scenario by healing all faults. Every partition must then be served again, the
    /// brokers must converge, and the whole history must satisfy all invariants.
    ///
    /// # Panics
    /// If any of these checks fails.
    #[track_caller]
    pub fn ends_well(mut self) {
        self.has_ended = true;
        self.world.clients.set_free();
        if let Err((invariant, late)) = self.world.end_well() {
            self.world.context.history.fail(invariant, &late);
        }
        self.world.context.history.finish();
        self.fail_if_broken();
    }

    #[track_caller]
    fn fail_if_broken(&self) {
        if let Some(failure) = &self.world.context.history.violation {
            self.fail(&failure.what);
        }
    }

    #[track_caller]
    fn fail(&self, what: &str) -> ! {
        panic!(
            "{what}. Seen instead, after {:?}:\n{}",
            self.world.context.now,
            self.summary()
        )
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let events = self.world.context.history.events();
            eprintln!("the newest events, the last one last:");
            for event in events.iter().skip(events.len().saturating_sub(SHOWN)) {
                eprintln!("{event}");
            }
        } else {
            assert!(self.has_ended, "a scenario ends with `ends_well`");
        }
    }
}
