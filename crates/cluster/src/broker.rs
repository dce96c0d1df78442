//! A broker's entry in the cluster metadata.

use tidelog_types::mutant::{self, Mutant};
use tidelog_types::sickness::{Sickness, Stage, Symptom};
use tidelog_types::{BrokerEpoch, BrokerId, DirectoryId};

use crate::ids::Listener;

/// The latest registration of a broker.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BrokerImage {
    pub id: BrokerId,
    /// Index of this registration in the metadata log.
    pub epoch: BrokerEpoch,
    /// Id of the broker's data directory.
    pub directory: DirectoryId,
    /// The last registration in which it came back on a new, empty directory.
    pub emptied_in: Option<BrokerEpoch>,
    /// Number of writes that the directory had synced at the broker's last report (R40).
    pub synced_writes: u64,
    /// True if the broker is out of service: it is dead, has stopped sending heartbeats, or has
    /// registered but not yet caught up with the metadata.
    pub fenced: bool,
    /// True if the broker is about to stop. It gets no new leaderships and joins no ISR.
    pub draining: bool,
    /// Whether the broker's disk is marked as slow, damaged or full.
    pub disk: DiskPace,
    /// Set while the broker is active and delays the others ([`crate::sick`]).
    pub sickness: Option<Sickness>,
    /// True if the broker is to leave the cluster for good ([`crate::retirement`]).
    pub retiring: bool,
    /// The rack or zone. A broker without one counts as a rack of its own.
    pub rack: Option<String>,
    /// Address for other brokers, as "host:port".
    pub peer_address: String,
    /// Addresses advertised to clients.
    pub listeners: Vec<Listener>,
}

/// The assessment of a broker's disk: of its speed by the metadata leader ([`crate::slow`]), and of
/// its data by the broker itself ([`crate::damage`]).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum DiskPace {
    /// The disk is as fast as the other brokers' disks, or has not been checked yet.
    #[default]
    Healthy,
    /// The disk is slow. The broker leads a partition only if no other in-sync replica can.
    Slow,
    /// The disk is slow, and the broker also leaves every ISR that is large enough without it.
    SlowAndOut,
    /// The broker has found damage in its logs. It leads only if no other in-sync replica can.
    Damaged,
    /// The broker refuses produces for lack of room. It leads only if no other in-sync replica can.
    Full,
    /// The broker no longer replicates either, and leaves every ISR that is large enough without
    /// it.
    FullAndOut,
}

impl DiskPace {
    /// True if the disk is marked as full.
    pub const fn is_full(self) -> bool {
        matches!(self, Self::Full | Self::FullAndOut)
    }

    /// True if the disk is marked as slow.
    pub const fn is_slow(self) -> bool {
        matches!(self, Self::Slow | Self::SlowAndOut)
    }
}

impl BrokerImage {
    /// True if the broker may lead partitions and join an ISR.
    pub const fn is_active(&self) -> bool {
        !self.fenced && !self.draining
    }

    /// True if more differs than the number of synced writes, which changes every few seconds.
    pub fn differs_from(&self, other: &Self) -> bool {
        let synced_writes = other.synced_writes;
        self != other
            && *other
                != (Self {
                    synced_writes,
                    ..self.clone()
                })
    }

    /// True if the broker may get new replicas.
    pub const fn takes_replicas(&self) -> bool {
        self.is_active() && !self.retiring
    }

    /// True if the broker takes replicas, is not severely sick, and its disk has no mark.
    pub fn should_lead(&self) -> bool {
        self.takes_replicas() && self.disk == DiskPace::Healthy && !self.is_severely_sick()
    }

    /// True if either rule finds the disk so slow that the broker should not lead.
    pub fn has_slow_disk(&self) -> bool {
        let is_disk = self
            .sickness
            .is_some_and(|sickness| sickness.symptom == Symptom::Disk);
        self.disk.is_slow() || (is_disk && self.is_severely_sick())
    }

    pub fn is_severely_sick(&self) -> bool {
        self.sickness
            .is_some_and(|sickness| sickness.stage == Stage::Severe)
            && !mutant::is_on(Mutant::SickKeepsLeading)
    }

    /// Returns the advertised address of the client listener `name`.
    pub fn listener_address(&self, name: &str) -> Option<&str> {
        self.listeners
            .iter()
            .find(|listener| listener.name == name)
            .map(|listener| listener.address.as_str())
    }
}
