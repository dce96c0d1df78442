//! One partition: its replicas, its committed log and its registration.

use std::collections::BTreeMap;
use std::sync::Arc;

use tidelog_types::archive::Archive;
use tidelog_types::{BrokerId, LeaderEpoch, Offset, PartitionRegistration};

use super::committed::CommittedLog;
use super::comparison::Comparison;
use super::replica::Replica;
use crate::bucket_event::LogCopy;
use crate::event::{Entry, SendId, Value};
use crate::paged::PagedMap;

/// The known state of one partition.
#[derive(Debug, Clone, Default)]
pub(crate) struct Partition {
    pub(crate) replicas: BTreeMap<BrokerId, Replica>,
    /// The replicas on lost disks and those that moves have removed, as they were at that time.
    pub(crate) lost: Vec<(BrokerId, Replica)>,
    pub(crate) committed: CommittedLog,
    /// The end of the committed log reached in each leader epoch.
    committed_in: BTreeMap<LeaderEpoch, Offset>,
    /// The highest log start reported so far. Records below it may legitimately be missing.
    pub(crate) log_start: Offset,
    /// Offsets that compaction removed from some replica. These may legitimately be missing too.
    pub(crate) compacted: PagedMap<()>,
    /// Acknowledged sends by their first offset.
    pub(crate) acknowledged: BTreeMap<Offset, SendId>,
    pub(crate) registration: Option<PartitionRegistration>,
    /// The lowest effective min.insync.replicas that metadata registered in each leader epoch.
    pub(crate) minimums: BTreeMap<LeaderEpoch, usize>,
    /// True if the partition has had an unclean election that its topic allowed. The new leader may
    /// lack committed records.
    pub(super) is_unclean: bool,
    pub(crate) is_purged: bool,
    /// True if a replica's log start is only its local start.
    pub(crate) is_tiered: bool,
    pub(crate) archive: Archive,
    /// The archive's start at the beginning of each leader epoch.
    archive_starts: BTreeMap<LeaderEpoch, Offset>,
    /// The highest local start of a replica that truncated. Its scan for producers began there.
    pub(crate) scanned_from: Offset,
}

impl Partition {
    pub(super) fn replica(&mut self, broker: BrokerId) -> &mut Replica {
        self.replicas.entry(broker).or_default()
    }

    pub(super) fn begins(&mut self, log_start: Offset) {
        self.log_start = self.log_start.max(log_start);
    }

    pub(super) fn replica_begins(&mut self, local_start: Offset) {
        if !self.is_tiered {
            self.begins(local_start);
        }
    }

    pub(super) fn drop_archive(&mut self) {
        let archive = std::mem::take(&mut self.archive);
        if archive.is_evictable {
            self.begins(archive.end);
        }
    }

    pub(super) fn truncate(&mut self, broker: BrokerId, to: Offset) {
        self.replica(broker).truncate(to);
        self.scanned_from = self.scanned_from.max(self.replicas[&broker].log_start);
    }

    /// Returns the archive's start that a leader knows at least.
    pub(crate) fn archive_start(&self, leader: &Replica) -> Offset {
        let known = leader.leads.and_then(|epoch| self.archive_starts.get(&epoch));
        known.copied().unwrap_or_default()
    }

    /// Returns the first offset of a replica's log, with the evicted records that are not deleted.
    pub(crate) fn start_of(&self, replica: &Replica) -> Offset {
        if self.is_unclean {
            replica.log_start
        } else {
            replica.log_start.min(self.log_start)
        }
    }

    /// Returns a replica's batches from [`Self::start_of`] on.
    pub(crate) fn log_of<'a>(
        &'a self,
        replica: &'a Replica,
    ) -> impl DoubleEndedIterator<Item = &'a Arc<Entry>> {
        let committed = self.committed.entries_from(self.start_of(replica));
        let evicted = committed.partition_point(|entry| entry.end_offset() <= replica.log_start);
        committed[..evicted].iter().chain(&replica.entries)
    }

    /// Checks that a copy has no gap and equals the committed log, except for compaction.
    pub(crate) fn check_copy(&self, copy: &LogCopy) -> Result<(), String> {
        let (mut next, mut epoch) = (copy.offsets.start, LeaderEpoch(0));
        for entry in &copy.entries {
            if entry.base_offset > next || entry.leader_epoch < epoch {
                return Err(format!("{entry} follows offset {next} of epoch {epoch}"));
            }
            if !self.is_unclean {
                self.check_entry(entry, next)?;
            }
            (next, epoch) = (entry.end_offset(), entry.leader_epoch);
        }
        if next != copy.offsets.end {
            return Err(format!("its batches end at {next}"));
        }
        Ok(())
    }

    fn check_entry(&self, entry: &Arc<Entry>, from: Offset) -> Result<(), String> {
        if entry.end_offset() > self.committed.end() {
            return Err(format!("{entry} is not committed"));
        }
        if entry.values.contains(&Value::GONE) {
            let records = self
                .committed
                .entries_from(from)
                .iter()
                .flat_map(|whole| whole.records());
            for record in records.take_while(|record| record.offset < entry.end_offset()) {
                if record.offset >= from
                    && self.compacted.get(record.offset.0).is_none()
                    && entry.records().all(|kept| kept != record)
                {
                    return Err(format!("{record} is missing"));
                }
            }
        }
        self.committed.difference(entry, from).map_or(Ok(()), Err)
    }

    pub(super) fn compact(&mut self, broker: BrokerId, left: &Arc<Entry>) {
        let replica = self.replicas.entry(broker).or_default();
        let replaced = replica.replace(left);
        for record in replaced.iter().flat_map(|whole| whole.records()) {
            if left.values[record.offset.distance_from(left.base_offset) as usize] != record.value {
                self.compacted.insert(record.offset.0, ());
            }
        }
    }

    /// Records a new leader, and compares its log with the records committed in earlier epochs.
    pub(super) fn lead(&mut self, broker: BrokerId, epoch: LeaderEpoch) -> Comparison {
        self.replica(broker).leads = Some(epoch);
        let end = self.committed_before(epoch);
        self.compare(broker, end)
    }

    /// Returns the end offset of the records committed in epochs before `epoch`. The leader of
    /// `epoch` must have only these records. It may learn of its leadership after the epoch has
    /// ended, and then lack records that later epochs committed.
    pub(crate) fn committed_before(&self, epoch: LeaderEpoch) -> Offset {
        let ends = self.committed_in.range(..epoch).map(|(_, end)| *end);
        ends.max().unwrap_or_default()
    }

    /// Records that a replica's high watermark moved to `to`. The replica's batches below `to` are
    /// compared with the committed log, and any that lie past the end of the committed log are
    /// added to it.
    ///
    /// Only a leader's event is used to record the epoch in which the batches were committed. A
    /// follower, or a replica that has just recovered, may still be in an older epoch.
    pub(super) fn commit(
        &mut self,
        broker: BrokerId,
        epoch: LeaderEpoch,
        to: Offset,
        leading: bool,
    ) -> Comparison {
        let compared = self.compare(broker, to);
        if leading {
            let end = self.committed_in.entry(epoch).or_default();
            *end = (*end).max(to);
        }
        self.replica(broker).high_watermark = to;
        compared
    }

    /// Compares the replica with the committed log, from the last verified offset up to `to`. Each
    /// batch is compared once.
    fn compare(&mut self, broker: BrokerId, to: Offset) -> Comparison {
        let mut compared = Comparison::default();
        let replica = self.replicas.entry(broker).or_default();
        if self.is_unclean || to <= replica.agreed {
            return compared;
        }
        for entry in replica.entries_from(replica.agreed) {
            if entry.end_offset() > to {
                break;
            }
            if entry.base_offset >= self.committed.end() {
                self.committed.push(entry);
                compared.committed.push(Arc::clone(entry));
            } else if let Some(difference) = self.committed.difference(entry, replica.log_start) {
                compared.difference = Some(difference);
                return compared;
            }
        }
        if replica.end < to {
            compared.difference = Some(format!("its log ends at {}, before {to}", replica.end));
            return compared;
        }
        self.replica(broker).agreed = to;
        compared
    }

    pub(super) fn lose_disk(&mut self, broker: BrokerId) {
        if let Some(replica) = self.replicas.remove(&broker) {
            self.lost.push((broker, replica));
        }
    }

    /// True if the broker is in the ISR or ELR, and so can be elected. Also true if the partition
    /// has no registration yet.
    pub(crate) fn is_electable(&self, broker: BrokerId) -> bool {
        let known = self.registration.as_ref();
        known.is_none_or(|known| known.isr.contains(&broker) || known.elr.contains(&broker))
    }

    /// If `registration` elects a leader that was in neither the previous ISR nor the previous ELR,
    /// returns that leader. Returns `None` otherwise, or if this is the partition's first
    /// registration.
    pub(crate) fn elects_outsider(&self, registration: &PartitionRegistration) -> Option<BrokerId> {
        let before = self.registration.as_ref()?;
        if before.leader_epoch == registration.leader_epoch {
            return None;
        }
        registration.leader.filter(|leader| !self.is_electable(*leader))
    }

    /// Applies a new registration of the partition. `may_be_unclean` is true if the topic allows
    /// unclean elections.
    pub(super) fn register(&mut self, registration: &PartitionRegistration, may_be_unclean: bool) {
        self.is_unclean |= may_be_unclean && self.elects_outsider(registration).is_some();
        let minimum = registration.effective_min_insync_replicas();
        self.minimums
            .entry(registration.leader_epoch)
            .and_modify(|lowest| *lowest = minimum.min(*lowest))
            .or_insert(minimum);
        self.archive_starts
            .entry(registration.leader_epoch)
            .or_insert(self.archive.start);
        self.registration = Some(registration.clone());
    }
}
