//! Leader election for one partition, and its eligible leader replicas (R8, KIP-966).
//!
//! 1. The ISR becomes the target ISR. If that is smaller than `min.insync.replicas`, a replica that
//!    leaves it becomes an eligible leader replica (ELR). The high watermark does not advance below
//!    the minimum, so that replica has every acknowledged record. Once the minimum is met, the high
//!    watermark may advance again, and the ELR is cleared.
//! 2. The leader stays if it is in the ISR and active. Otherwise the first active ISR member in
//!    replica order leads, or else a draining member. If the ISR is empty, the first ELR member
//!    leads, or else, if the topic allows unclean election, the live replica that has had its
//!    directory longest. If there is no candidate, the partition has no leader and the last leader
//!    is remembered. A broker that is retiring, severely sick or has a slow disk leads only if no
//!    other active ISR member can.
//! 3. A leader change, including a change to no leader, bumps the leader epoch. Any change bumps
//!    the partition epoch (M28).
//!
//! Every change of an ISR is an election, so a [move](crate::moves) ends here, between steps 1 and
//! 2.

use tidelog_types::mutant::{self, Mutant};
use tidelog_types::{BrokerId, PartitionRegistration};

use crate::broker::DiskPace;
use crate::image::ClusterImage;
use crate::moves;

/// The inputs of an election for one partition.
#[derive(Debug, Clone)]
pub struct Election<'a> {
    /// The partition's current state.
    pub registration: &'a PartitionRegistration,
    /// The target ISR. Contains only unfenced brokers.
    pub isr: Vec<BrokerId>,
    /// A replica that lost its data directory. It is excluded from the ELR, even if it was a member
    /// before.
    pub lost: Option<BrokerId>,
    /// True if the topic allows unclean election: electing a replica that may lack acknowledged
    /// records, instead of staying leaderless.
    pub unclean_allowed: bool,
    /// True if the preferred leader, when in sync and active, takes over even from a healthy
    /// current leader.
    pub prefer_first: bool,
}

/// The result of an election.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ElectionResult {
    /// The partition's new registration.
    pub registration: PartitionRegistration,
    /// True if the new leader may lack acknowledged records.
    pub unclean: bool,
}

/// The chosen leader, and the set that it came from.
enum LeaderChoice {
    InSync(BrokerId),
    Eligible(BrokerId),
    Unclean(BrokerId),
    NoLeader,
}

impl<'a> Election<'a> {
    /// Creates an election that keeps the current ISR.
    pub fn of(registration: &'a PartitionRegistration, unclean_allowed: bool) -> Self {
        Self {
            registration,
            isr: registration.isr.clone(),
            lost: None,
            unclean_allowed,
            prefer_first: false,
        }
    }

    /// Sets the target ISR.
    #[must_use]
    pub fn with_isr(mut self, isr: Vec<BrokerId>) -> Self {
        self.isr = isr;
        self
    }

    /// Removes `broker` from the target ISR.
    #[must_use]
    pub fn without(mut self, broker: BrokerId) -> Self {
        self.isr.retain(|member| *member != broker);
        self
    }

    /// Runs the election, with broker liveness taken from `image`. Returns `None` if nothing
    /// changes.
    pub fn hold(mut self, image: &ClusterImage) -> Option<ElectionResult> {
        self.drop_draining(image);
        self.drop_slow(image);
        self.drop_sick(image);
        let Some(settled) = moves::ended(self.registration, &self.isr, image.index) else {
            return self.elect(image, false);
        };
        let election = Election {
            registration: &settled,
            ..self
        };
        election.elect(image, true).map(|mut result| {
            moves::fence_removed(self.registration, &mut result.registration);
            result
        })
    }

    /// `is_changed` is true if the registration is already a new one.
    fn elect(mut self, image: &ClusterImage, is_changed: bool) -> Option<ElectionResult> {
        self.isr = self.in_replica_order(&self.isr);
        let mut elr = self.eligible();
        let mut isr = std::mem::take(&mut self.isr);
        let found = self.find_leader(&isr, &elr, image);
        let (leader, unclean) = match found {
            LeaderChoice::InSync(leader) => (Some(leader), false),
            LeaderChoice::Eligible(leader) => {
                isr = vec![leader];
                elr.retain(|member| *member != leader);
                (Some(leader), false)
            }
            LeaderChoice::Unclean(leader) => {
                isr = vec![leader];
                elr.clear();
                (Some(leader), true)
            }
            LeaderChoice::NoLeader => (None, false),
        };
        if isr.len() >= self.registration.effective_min_insync_replicas() {
            elr.clear();
        }
        let registration = self.registered(isr, elr, leader);
        let is_changed = is_changed || differs(self.registration, &registration);
        is_changed.then_some(ElectionResult {
            registration,
            unclean,
        })
    }

    /// Removes draining brokers from the ISR, unless no active member would remain.
    fn drop_draining(&mut self, image: &ClusterImage) {
        if self.isr.iter().any(|member| image.is_active(*member)) {
            self.isr.retain(|member| image.is_active(*member));
        }
    }

    /// Removes a broker whose slow disk delays every acknowledgement, if the ISR stays large
    /// enough.
    fn drop_slow(&mut self, image: &ClusterImage) {
        let is_enough = self.isr.len() > self.registration.effective_min_insync_replicas();
        if let Some(slow) = image.excluded_slow_broker().filter(|_| is_enough) {
            self.isr.retain(|member| *member != slow);
        }
    }

    /// Removes a sick broker if the ISR stays large enough, and keeps a member whose data is whole
    /// (R28).
    fn drop_sick(&mut self, image: &ClusterImage) {
        let mut members = self.isr.iter().filter_map(|member| image.broker(*member));
        let Some(sick) = members.clone().find(|member| member.sickness.is_some()) else {
            return;
        };
        let is_enough = self.isr.len() > self.registration.effective_min_insync_replicas()
            || mutant::is_on(Mutant::SickLeavesSmallIsr);
        let keeps_leading = self.registration.leader == Some(sick.id) && !sick.is_severely_sick();
        let has_heir = members.any(|other| other.id != sick.id && other.disk != DiskPace::Damaged);
        if is_enough && has_heir && !keeps_leading {
            self.isr.retain(|member| *member != sick.id);
        }
    }

    fn in_replica_order(&self, members: &[BrokerId]) -> Vec<BrokerId> {
        self.registration
            .replicas
            .iter()
            .filter(|replica| members.contains(replica))
            .copied()
            .collect()
    }

    fn eligible(&self) -> Vec<BrokerId> {
        let old = self.registration;
        let was_eligible = |replica: &BrokerId| {
            let dropped = mutant::is_on(Mutant::DropEligibleLeader) && old.leader == Some(*replica);
            (old.isr.contains(replica) && !dropped) || old.elr.contains(replica)
        };
        old.replicas
            .iter()
            .filter(|replica| {
                was_eligible(replica) && !self.isr.contains(replica) && self.lost != Some(**replica)
            })
            .copied()
            .collect()
    }

    fn find_leader(&self, isr: &[BrokerId], elr: &[BrokerId], image: &ClusterImage) -> LeaderChoice {
        let active = |member: &&BrokerId| image.is_active(**member);
        let well = |member: &&BrokerId| image.should_lead(**member);
        let has_mark = |member: &BrokerId, mark| image.broker(*member).is_some_and(|own| own.disk == mark);
        // A full broker still serves every read.
        let is_damaged = isr.iter().any(|member| has_mark(member, DiskPace::Damaged));
        let is_full =
            |member: &BrokerId| has_mark(member, DiskPace::Full) || has_mark(member, DiskPace::FullAndOut);
        let is_heir = |member: &&BrokerId| is_damaged && active(member) && is_full(member);
        let unfenced = |member: &&BrokerId| image.is_unfenced(**member);
        let old = self.registration;
        let preferred = old.replicas.first().filter(|_| self.prefer_first);
        let stays = old.leader.as_ref();
        if let Some(leader) = preferred
            .filter(well)
            .filter(|leader| isr.contains(leader))
            .or_else(|| stays.filter(well).filter(|leader| isr.contains(leader)))
            .or_else(|| isr.iter().find(well))
            .or_else(|| isr.iter().find(is_heir))
            .or_else(|| stays.filter(active).filter(|leader| isr.contains(leader)))
            .or_else(|| isr.iter().find(active))
            .or_else(|| stays.filter(unfenced).filter(|leader| isr.contains(leader)))
            .or_else(|| isr.iter().find(unfenced))
        {
            return LeaderChoice::InSync(*leader);
        }
        if !isr.is_empty() {
            return LeaderChoice::NoLeader;
        }
        if let Some(leader) = elr.iter().find(active) {
            return LeaderChoice::Eligible(*leader);
        }
        // A copy may be empty, and so may a broker that has lost its directory.
        let is_member = |replica: &&BrokerId| !old.is_copying(**replica);
        let emptied = |replica: &&BrokerId| image.broker(**replica).and_then(|own| own.emptied_in);
        match old
            .replicas
            .iter()
            .filter(is_member)
            .filter(active)
            .min_by_key(emptied)
        {
            Some(leader) if mutant::is_on(Mutant::ElectOutsideIsr) => LeaderChoice::InSync(*leader),
            Some(leader) if self.unclean_allowed => LeaderChoice::Unclean(*leader),
            _ => LeaderChoice::NoLeader,
        }
    }

    fn registered(
        &self,
        isr: Vec<BrokerId>,
        elr: Vec<BrokerId>,
        leader: Option<BrokerId>,
    ) -> PartitionRegistration {
        let old = self.registration;
        PartitionRegistration {
            isr,
            elr,
            leader,
            last_known_leader: old.leader.or(old.last_known_leader).filter(|_| leader.is_none()),
            leader_epoch: if leader == old.leader {
                old.leader_epoch
            } else {
                old.leader_epoch.next()
            },
            partition_epoch: old.partition_epoch.next(),
            ..old.clone()
        }
    }
}

/// True if an election has changed more than the partition epoch and the order of members.
fn differs(old: &PartitionRegistration, new: &PartitionRegistration) -> bool {
    let is_same = |old: &[BrokerId], new: &[BrokerId]| {
        old.len() == new.len() && old.iter().all(|member| new.contains(member))
    };
    (old.leader, old.last_known_leader) != (new.leader, new.last_known_leader)
        || !is_same(&old.isr, &new.isr)
        || !is_same(&old.elr, &new.elr)
}

/// Returns how many in-sync followers must know of no later leader epoch, to show that no successor
/// has acknowledged anything (G12). A successor is one of them, and needs `min.insync.replicas`
/// replicas that know of it.
pub fn followers_to_confirm(partition: &PartitionRegistration) -> usize {
    let spare = partition
        .replicas
        .len()
        .saturating_sub(partition.effective_min_insync_replicas());
    spare.max(1).min(partition.isr.len().saturating_sub(1))
}
