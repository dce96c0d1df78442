//! Simulated consumers without a group. A reader starts at a random offset, sends the highest
//! leader epoch that it has seen with each request, and occasionally restarts. After the cluster
//! has healed, a "visiting" reader reads a little from every partition, and an "auditing" reader
//! reads every partition to its end.

use std::collections::BTreeMap;
use std::time::Duration;

use tidelog_history::EventKind;
use tidelog_history::event::{ReadRecord, Reader as ReaderId};
use tidelog_types::{ErrorCode, LeaderEpoch, Offset, TopicIdPartition};

use super::leaders::{Leaders, PendingRequest};
use crate::context::Context;
use crate::disk::Batch;
use crate::message::{Address, ClientRequest, ClientResponse, Message};
use crate::network::NetworkEvent;

/// A reader of one partition at a time.
pub(super) struct Reader {
    address: Address,
    leaders: Leaders,
    partition: TopicIdPartition,
    id: ReaderId,
    epoch: Option<LeaderEpoch>,
    position: Option<Offset>,
    /// The log start offset from the last offsets response. It is remembered because a later leader
    /// may still report a lower log start.
    begins: Offset,
    pending: Option<PendingRequest<()>>,
    request_at: Duration,
    /// Set for a reader that must read from every partition once. Holds the partitions still to be
    /// read, with the next one last.
    visit: Option<Vec<TopicIdPartition>>,
    /// Set for a reader that reads every partition to its end. Holds its progress.
    pub(super) audit: Option<Audit>,
}

/// A read of all partitions to their ends.
#[derive(Debug, Default)]
pub(super) struct Audit {
    left: Vec<TopicIdPartition>,
    /// True for the final read of a run, which is recorded as `ReadToEnd` events. False for a read
    /// within a scenario, whose requests carry the highest leader epoch of any acknowledgement.
    is_last: bool,
    bounds: Option<(Offset, Offset)>,
    records: Vec<ReadRecord>,
    /// End offset of each partition.
    pub(super) ends: BTreeMap<TopicIdPartition, Offset>,
    /// Records read from each partition.
    pub(super) read: BTreeMap<TopicIdPartition, Vec<ReadRecord>>,
    pub(super) is_done: bool,
}

impl Reader {
    pub(super) fn new(address: Address, context: &mut Context) -> Self {
        let partitions = context.config.partitions();
        let partition = context.random.pick(&partitions).expect("a run has partitions");
        Self {
            address,
            leaders: Leaders::default(),
            partition,
            id: ReaderId(context.fresh() as u32),
            epoch: None,
            position: None,
            begins: Offset::ZERO,
            pending: None,
            request_at: Duration::ZERO,
            visit: None,
            audit: None,
        }
    }

    /// Creates a reader that reads a few records from every partition. One partition is read twice,
    /// because the liveness check ignores a reader's first response: the history does not show when
    /// its request was sent.
    pub(super) fn visiting(address: Address, context: &mut Context) -> Self {
        let mut left = context.config.partitions();
        left.extend(left.first().copied());
        let mut reader = Self::new(address, context);
        if let Some(partition) = left.last() {
            reader.partition = *partition;
        }
        reader.visit = Some(left);
        reader
    }

    /// True once the reader has visited every partition.
    pub(super) fn has_visited(&self) -> bool {
        self.visit.as_ref().is_some_and(Vec::is_empty)
    }

    fn is_done(&self) -> bool {
        self.has_visited() || self.audit.as_ref().is_some_and(|audit| audit.is_done)
    }

    /// Creates a reader that reads all partitions from start to end.
    pub(super) fn auditing(address: Address, is_last: bool, context: &mut Context) -> Self {
        let left = context.config.partitions();
        let mut reader = Self::new(address, context);
        if let Some(partition) = left.last() {
            reader.partition = *partition;
        }
        reader.audit = Some(Audit {
            left,
            is_last,
            ..Audit::default()
        });
        reader
    }

    pub(super) fn tick(&mut self, context: &mut Context) {
        self.leaders.refresh(self.address, context);
        if self
            .pending
            .as_ref()
            .is_some_and(|pending| pending.is_expired(context))
        {
            self.pending = None;
            self.leaders.refused(self.partition, None);
        }
        if self.pending.is_some() || self.request_at > context.now || self.is_done() {
            return;
        }
        if self.audit.is_none() && self.visit.is_none() && context.random.per_mille(4) {
            self.restart(context);
        }
        let Some((leader, epoch)) = self.leaders.of(self.partition) else {
            return;
        };
        if self.audit.as_ref().is_some_and(|audit| !audit.is_last) {
            self.epoch = self.epoch.max(context.acknowledged_epoch(self.partition));
        }
        let leader_epoch = Some(self.epoch.map_or(epoch, |seen| seen.max(epoch)));
        let (body, wait) = match self.position {
            None => (
                ClientRequest::Ends {
                    partition: self.partition,
                    leader_epoch,
                },
                Duration::ZERO,
            ),
            Some(offset) => {
                let max_wait = context.random.millis(0, 500);
                let body = ClientRequest::Fetch {
                    partition: self.partition,
                    leader_epoch,
                    offset,
                    max_batches: context.random.between(1, 20) as usize,
                    max_wait,
                };
                (body, max_wait)
            }
        };
        self.pending = Some(PendingRequest::request(
            self.address,
            leader,
            body,
            wait,
            (),
            context,
        ));
    }

    pub(super) fn receive(&mut self, event: NetworkEvent, context: &mut Context) {
        let NetworkEvent::Datagram(_, Message::ClientResponse { id, response }) = event else {
            return;
        };
        if self.leaders.take(id, &response) || self.pending.take_if(|pending| pending.has_id(id)).is_none() {
            return;
        }
        context.history.stats.operations += 1;
        match response {
            ClientResponse::Ends {
                start,
                end,
                leader_epoch,
            } => self.found_ends(start, end, leader_epoch, context),
            ClientResponse::Fetched {
                batches,
                log_start,
                leader_epoch,
                next,
            } => {
                self.epoch = self.epoch.max(Some(leader_epoch));
                self.read(&batches, log_start, next, context);
            }
            ClientResponse::Refused(error) => {
                self.leaders.refused(self.partition, Some(&error));
                self.request_at = context.now + context.random.millis(5, 150);
                if error.code == ErrorCode::OffsetOutOfRange {
                    self.restart(context);
                }
            }
            _ => {}
        }
    }

    fn found_ends(&mut self, start: Offset, end: Offset, epoch: LeaderEpoch, context: &mut Context) {
        self.epoch = self.epoch.max(Some(epoch));
        self.begins = start;
        if let Some(audit) = &mut self.audit {
            audit.bounds = Some((start, end));
            audit.records.clear();
            self.position = Some(start);
            self.finish_partition(context);
            return;
        }
        if self.visit.is_some() {
            self.position = Some(start);
            return;
        }
        let from = match context.random.below(3) {
            0 => start,
            1 => end,
            _ => Offset(context.random.between(start.0, end.0)),
        };
        self.position = Some(from);
    }

    fn read(&mut self, batches: &[Batch], log_start: Offset, next: Offset, context: &mut Context) {
        let Some(from) = self.position else { return };
        let records: Vec<_> = records_of(batches)
            .filter(|record| record.offset >= from)
            .collect();
        if let Some(audit) = &mut self.audit {
            audit.records.extend(&records);
        }
        if next > from {
            context.record(EventKind::Read {
                reader: self.id,
                partition: self.partition,
                from,
                next,
                records,
                log_start: log_start.max(self.begins),
            });
        }
        self.position = Some(next);
        if next > from {
            self.visit_next();
        }
        self.finish_partition(context);
        self.request_at = context.now + context.random.micros(200, 60_000);
    }

    /// Moves a visiting reader to the next partition after a successful read.
    fn visit_next(&mut self) {
        let Some(left) = &mut self.visit else { return };
        left.pop();
        if let Some(next) = left.last() {
            self.partition = *next;
        }
        self.epoch = None;
        self.position = None;
    }

    fn finish_partition(&mut self, context: &mut Context) {
        let Some(audit) = &mut self.audit else { return };
        let Some((start, end)) = audit.bounds.filter(|(_, end)| self.position >= Some(*end)) else {
            return;
        };
        let records: Vec<_> = std::mem::take(&mut audit.records);
        audit.read.insert(self.partition, records.clone());
        if audit.is_last {
            context.record(EventKind::ReadToEnd {
                partition: self.partition,
                log_start: start,
                end: end.max(self.position.unwrap_or(end)),
                records,
            });
        }
        audit.ends.insert(self.partition, end);
        audit.bounds = None;
        audit.left.pop();
        let next = audit.left.last().copied();
        audit.is_done = next.is_none();
        if let Some(next) = next {
            self.partition = next;
        }
        self.epoch = None;
        self.position = None;
        self.id = ReaderId(context.fresh() as u32);
    }

    fn restart(&mut self, context: &mut Context) {
        self.position = None;
        if self.visit.is_some() {
            return;
        }
        self.id = ReaderId(context.fresh() as u32);
        if self.audit.is_none() {
            let partitions = context.config.partitions();
            if let Some(partition) = context.random.pick(&partitions)
                && partition != self.partition
            {
                self.partition = partition;
                self.epoch = None;
            }
        }
    }
}

/// Returns the records of the batches.
pub(super) fn records_of(batches: &[Batch]) -> impl Iterator<Item = ReadRecord> {
    batches.iter().flat_map(|batch| batch.entry.records())
}
