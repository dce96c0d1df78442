//! L31: within 30 seconds after the cluster has healed, every readable partition has been read and
//! every writable partition has been written.
//!
//! Only sends and reads that began after healing count. A reader has one request in flight at a
//! time, so its first response after healing may belong to an earlier request and is ignored. A
//! `ReadToEnd` always begins after healing, so it always counts.

use std::collections::BTreeSet;
use std::time::Duration;

use tidelog_types::TopicIdPartition;

use super::{Check, Moment, Verdict};
use crate::event::{EventKind, Reader};
use crate::world::World;

/// Maximum time after healing within which each partition must serve the required reads and writes.
const TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Default)]
pub(super) struct LivesWhenHealed {
    owed: Vec<Debt>,
    /// Readers that have received a response since healing.
    answered: BTreeSet<Reader>,
}

/// The required operations (read, write) that a partition has not served yet since the cluster
/// healed.
struct Debt {
    partition: TopicIdPartition,
    reads: bool,
    writes: bool,
    healed_at: Duration,
    position: usize,
}

impl Check for LivesWhenHealed {
    fn before(&mut self, moment: &Moment<'_>, world: &World) -> Verdict {
        let overdue = |debt: &Debt| moment.at > debt.healed_at + TIMEOUT;
        if let Some(debt) = self.owed.iter().find(|debt| overdue(debt)) {
            return Err(debt.message(moment.at));
        }
        match moment.kind {
            EventKind::Healed { owed } => {
                self.answered.clear();
                let debts = owed.iter().map(|owed| Debt {
                    partition: owed.partition,
                    reads: owed.reads,
                    writes: owed.writes,
                    healed_at: moment.at,
                    position: moment.position,
                });
                self.owed.extend(debts.filter(|debt| debt.reads || debt.writes));
            }
            EventKind::Read {
                reader, partition, ..
            } => self.answered(*reader, *partition),
            EventKind::ReadToEnd { partition, .. } => self.read(*partition),
            EventKind::SendAcknowledged { send, .. } => {
                if let Some(send) = world.send(*send) {
                    self.written(send.partition, send.began);
                }
            }
            EventKind::Ended { .. } => {
                if let Some(debt) = self.owed.first() {
                    return Err(debt.message(moment.at));
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn finish(&mut self, at: Duration) -> Verdict {
        match self.owed.iter().find(|debt| at >= debt.healed_at + TIMEOUT) {
            Some(debt) => Err(debt.message(at)),
            None => Ok(()),
        }
    }
}

impl LivesWhenHealed {
    fn answered(&mut self, reader: Reader, partition: TopicIdPartition) {
        let is_first = self.answered.insert(reader);
        if !is_first {
            self.read(partition);
        }
    }

    fn read(&mut self, partition: TopicIdPartition) {
        for debt in self.owed.iter_mut().filter(|debt| debt.partition == partition) {
            debt.reads = false;
        }
        self.owed.retain(|debt| debt.reads || debt.writes);
    }

    fn written(&mut self, partition: TopicIdPartition, began: usize) {
        for debt in self.owed.iter_mut().filter(|debt| debt.partition == partition) {
            debt.writes &= began < debt.position;
        }
        self.owed.retain(|debt| debt.reads || debt.writes);
    }
}

impl Debt {
    fn message(&self, now: Duration) -> String {
        let what = match (self.reads, self.writes) {
            (true, true) => "neither read nor written",
            (true, false) => "not read",
            (false, _) => "not written",
        };
        format!(
            "{} was {what} until {now:?}, and the cluster is healed since {:?} (#{})",
            self.partition, self.healed_at, self.position
        )
    }
}
