//! Scenario queries of the cluster's state.

use std::fmt::Write as _;
use std::sync::Arc;

use tidelog_history::event::Entry;
use tidelog_types::{BrokerId, PartitionRegistration, TopicIdPartition};

use super::Cluster;
use crate::broker::Process;
use crate::config::VOTERS;
use crate::config::transactions::TransactionsConfig;
use crate::recorder::RunStats;
use crate::world::{Host, World};

impl Cluster {
    /// Returns the partition's replicas, with the leader first.
    ///
    /// # Panics
    /// If the partition does not have `COUNT` replicas.
    #[track_caller]
    pub fn replicas<const COUNT: usize>(&self) -> [BrokerId; COUNT] {
        let mut replicas = self.registration().replicas;
        replicas.sort_by_key(|broker| (*broker != self.leader(), *broker));
        replicas
            .try_into()
            .unwrap_or_else(|_| self.fail(&format!("the partition has not {COUNT} replicas")))
    }

    /// Returns the partition's leader according to the newest metadata on any broker.
    ///
    /// # Panics
    /// If there is none.
    #[track_caller]
    pub fn leader(&self) -> BrokerId {
        let leader = self.registration().leader;
        leader.unwrap_or_else(|| self.fail("the partition has no leader"))
    }

    /// True if the partition has a leader other than `broker`.
    pub fn has_another_leader_than(&self, broker: BrokerId) -> bool {
        self.registration().leader.is_some_and(|leader| leader != broker)
    }

    /// True if `broker` leads the partition.
    pub fn is_led_by(&self, broker: BrokerId) -> bool {
        self.registration().leader == Some(broker)
    }

    /// True if the partition has no leader.
    pub fn has_no_leader(&self) -> bool {
        self.registration().leader.is_none()
    }

    /// True if `broker` is in the partition's ISR.
    pub fn is_in_sync(&self, broker: BrokerId) -> bool {
        self.registration().isr.contains(&broker)
    }

    /// Returns the partition's min.insync.replicas.
    pub fn min_insync(&self) -> u32 {
        self.registration().min_insync_replicas
    }

    /// True if `broker` is fenced in the metadata.
    pub fn is_fenced(&self, broker: BrokerId) -> bool {
        let image = self.world.newest_image();
        image.is_some_and(|image| !image.is_unfenced(broker))
    }

    /// Returns the metadata leader.
    ///
    /// # Panics
    /// If there is none.
    #[track_caller]
    pub fn metadata_leader(&self) -> BrokerId {
        let leader = self.world.metadata_leader();
        leader.unwrap_or_else(|| self.fail("nobody leads the metadata"))
    }

    /// Returns the metadata leader's term. Each election increases it.
    ///
    /// # Panics
    /// If there is no metadata leader.
    #[track_caller]
    pub fn metadata_term(&self) -> u64 {
        let leader = self.host(self.metadata_leader()).process.as_deref();
        let term = leader.and_then(Process::leads_metadata);
        term.unwrap_or_else(|| self.fail("nobody leads the metadata"))
    }

    /// Returns the metadata voters other than the leader.
    ///
    /// # Panics
    /// If there is no metadata leader.
    #[track_caller]
    pub fn other_voters(&self) -> [BrokerId; VOTERS - 1] {
        let leader = self.metadata_leader();
        let voters = self.world.hosts[..VOTERS].iter().map(|host| host.broker);
        let others: Vec<_> = voters.filter(|broker| *broker != leader).collect();
        others.try_into().expect("one of the voters leads")
    }

    /// Returns the broker that coordinates all groups.
    ///
    /// # Panics
    /// If there is none.
    #[track_caller]
    pub fn coordinator(&self) -> BrokerId {
        let coordinator = self.newest_coordinator();
        coordinator.unwrap_or_else(|| self.fail("nobody coordinates groups"))
    }

    /// True if a broker other than `broker` coordinates all groups.
    pub fn has_another_coordinator_than(&self, broker: BrokerId) -> bool {
        self.newest_coordinator().is_some_and(|leader| leader != broker)
    }

    /// True if a broker other than `broker` leads the metadata.
    pub fn has_another_metadata_leader_than(&self, broker: BrokerId) -> bool {
        self.world
            .metadata_leader()
            .is_some_and(|leader| leader != broker)
    }

    /// True if there is no metadata leader.
    pub fn has_no_metadata_leader(&self) -> bool {
        self.world.metadata_leader().is_none()
    }

    /// True if `broker` is a metadata voter under its current data directory.
    pub fn votes(&self, broker: BrokerId) -> bool {
        let process = |broker: BrokerId| self.host(broker).process.as_deref();
        let leader = self.world.metadata_leader().and_then(process);
        let node = process(broker).map(Process::node);
        leader
            .zip(node)
            .is_some_and(|(leader, node)| leader.has_settled_voter(node))
    }

    /// True if `broker` is running.
    pub fn is_up(&self, broker: BrokerId) -> bool {
        self.host(broker).process.is_some()
    }

    /// True if a follower has a stream to the leader, or is trying to open one.
    pub fn keeps_link(&self, follower: BrokerId, leader: BrokerId) -> bool {
        let process = self.host(follower).process.as_deref();
        process.is_some_and(|process| process.keeps_link_to(leader))
    }

    /// Returns the names of the records in a broker's log of the partition, synced or not.
    pub fn log_of(&self, broker: BrokerId) -> Vec<String> {
        let log = self.entries_of(broker);
        let records = log.iter().flat_map(|entry| entry.records());
        records.map(|record| self.name_of(record.value)).collect()
    }

    /// Returns the end offset of that log, or 0 if it is empty. Markers count.
    pub fn end_of(&self, broker: BrokerId) -> u64 {
        let log = self.entries_of(broker);
        log.last().map_or(0, |last| last.end_offset().0)
    }

    fn entries_of(&self, broker: BrokerId) -> Vec<Arc<Entry>> {
        let host = self.host(broker);
        match (&host.process, &host.disks) {
            (Some(process), _) => process.log(self.partition()),
            (None, Some(disks)) => disks.records.entries(self.partition()),
            (None, None) => Vec::new(),
        }
    }

    /// Returns the counters so far.
    pub fn stats(&self) -> RunStats {
        self.world.context.history.stats
    }

    /// True if every broker is serving, every replica is in sync, and the group's members own all
    /// partitions.
    pub(super) fn is_healthy(&self) -> bool {
        let config = &self.world.context.config;
        let members = self.world.clients.members();
        let share = config.partitions().len() / members.len().max(1);
        // Also wait until every broker knows the cluster time. Records that are appended before
        // that have no known age for retention.
        let mut processes = self.world.hosts.iter().filter_map(|host| host.process.as_deref());
        processes.all(|process| process.expiry_ms(&self.world.context).is_some())
            && self.world.has_topics()
            && self.world.have_applied_the_same()
            && self.world.is_in_sync()
            && members.iter().all(|member| self.owned_by(*member) >= share)
    }

    pub(super) fn partition(&self) -> TopicIdPartition {
        let config = &self.world.context.config;
        let of_transactions = config.transactions.as_ref().map(TransactionsConfig::partitions);
        let partitions = of_transactions.unwrap_or_else(|| config.partitions());
        *partitions.first().expect("the scenario has a topic")
    }

    pub(super) fn registration(&self) -> PartitionRegistration {
        let image = self.world.newest_image().expect("a broker runs");
        let known = image.partition(self.partition());
        known.expect("the topic is there").clone()
    }

    fn newest_coordinator(&self) -> Option<BrokerId> {
        let topic = self.world.context.config.offsets_topic.id;
        let image = self.world.newest_image()?;
        image.topic(topic)?.partitions.first()?.leader
    }

    pub(super) fn host(&self, broker: BrokerId) -> &Host {
        &self.world.hosts[World::index_of(broker)]
    }

    /// Summarizes the cluster's state in a few lines.
    pub(super) fn summary(&self) -> String {
        let mut text = String::new();
        // Writing to a string does not fail.
        let metadata_leader = list(self.world.metadata_leader());
        let _ = writeln!(text, "  metadata led by {metadata_leader}");
        for host in &self.world.hosts {
            let state = match &host.process {
                None => "down",
                Some(_) if host.is_paused => "paused",
                Some(_) if self.is_fenced(host.broker) => "up, and fenced",
                Some(_) => "up",
            };
            let _ = writeln!(text, "  broker {}: {state}", host.broker);
        }
        let image = self.world.newest_image();
        for (id, known) in image
            .iter()
            .flat_map(|image| image.topics())
            .flat_map(|topic| topic.iter())
        {
            let (leader, epoch) = (list(known.leader), known.leader_epoch);
            let (isr, elr) = (list(known.isr.clone()), list(known.elr.clone()));
            let _ = writeln!(
                text,
                "  {id}: led by {leader} in epoch {epoch}, ISR {isr}, ELR {elr}"
            );
        }
        text
    }
}

/// Formats a list of broker ids.
fn list(brokers: impl IntoIterator<Item = BrokerId>) -> String {
    let brokers: Vec<_> = brokers.into_iter().map(|broker| broker.to_string()).collect();
    if brokers.is_empty() {
        "nobody".to_owned()
    } else {
        brokers.join(" ")
    }
}
