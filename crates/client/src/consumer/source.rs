//! A group member whose offsets are committed by transactions. [`tidelog_member::covers`] has the
//! rules.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tidelog_member::covers::{Objection, end_of};
use tidelog_types::{ErrorCode, Offset, TopicId, TopicPartition};

use super::shared::Shared;
use super::slot::{Slot, Start};
use super::slots::{SlotId, Slots};
use crate::error::{Error, ErrorKind, Result};
use crate::grant::Ticket;
use crate::record::ConsumedRecord;
use crate::wire::groups::{Committer, OffsetToCommit};

/// The consumer that a transactional producer reads from.
#[derive(Debug)]
pub(crate) struct Source {
    pub(crate) group: Arc<str>,
    shared: Arc<Shared>,
    /// The inputs that the current transaction names. Their tickets delay a rebalance.
    named: Vec<(TopicPartition, Offset, Ticket)>,
    /// True if the next rewind is left out, because the inputs' outputs will be sent again.
    pub(crate) keeps_inputs: bool,
}

/// The offsets that a transaction commits.
#[derive(Debug, Default)]
pub(crate) struct Positions {
    pub(crate) member: Committer,
    pub(crate) offsets: Vec<OffsetToCommit>,
    slots: Vec<SlotId>,
}

type Coverage = BTreeMap<SlotId, BTreeSet<Offset>>;

impl Source {
    pub(super) fn new(group: Arc<str>, shared: Arc<Shared>) -> Self {
        shared.with_slots(|slots| slots.is_transactional = true);
        shared.started.notify_one();
        Self {
            group,
            shared,
            named: Vec::new(),
            keeps_inputs: false,
        }
    }

    pub(crate) fn cover(&mut self, record: &ConsumedRecord) {
        self.named.push((
            record.topic_partition(),
            Offset(record.offset),
            record.ticket.clone(),
        ));
    }

    pub(crate) fn skip(&self, record: &ConsumedRecord) {
        self.shared.mark(record, true);
    }

    /// Returns the offsets that follow the current transaction's inputs.
    pub(crate) async fn positions(&self) -> Result<Positions> {
        // The commit of a start offset must not follow the transaction's later offset.
        let _turn = self.shared.commits.lock().await;
        let identity = self.shared.identity();
        let mut positions = Positions {
            member: Committer {
                member_id: identity.member_id,
                member_epoch: identity.epoch,
            },
            ..Positions::default()
        };
        let found = self.shared.with_slots(|slots| {
            let mut covered = self.covered(slots).map_err(|objection| (objection, None))?;
            for (id, slot) in &slots.by_id {
                let covered = covered.remove(id).unwrap_or_default();
                let objected = |objection| (objection, Some(slot.partition.clone()));
                if slot.incarnation != Some(identity.incarnation) {
                    covered
                        .first()
                        .map_or(Ok(()), |_| Err(objected(Objection::Stale)))?;
                    continue;
                }
                let end = end_of(&slot.marks, &covered).map_err(objected)?;
                let has_start = slot.start == Start::Known && slot.marks.uncommitted_start().is_none();
                if !covered.is_empty() || (has_start && end > slot.marks.last_committed()) {
                    positions.slots.push(*id);
                    positions.offsets.push(OffsetToCommit {
                        partition: slot.partition.clone(),
                        topic_id: Some(slot.topic_id),
                        offset: end.0,
                        leader_epoch: slot.marks.epoch_below(end).map(|epoch| epoch.0),
                        metadata: String::new(),
                    });
                }
            }
            for id in &positions.slots {
                slots.with(*id, |slot| slot.marks.leave_start_to_transaction());
            }
            Ok(positions)
        });
        found.map_err(|(objection, partition)| self.refuse(objection, partition))
    }

    /// Fails if an input's topic is deleted. The transaction would hold its partition for ever.
    pub(crate) fn check_topics(
        &self,
        positions: &Positions,
        is_deleted: impl Fn(TopicId) -> bool,
    ) -> Result<()> {
        let mut topics = positions.offsets.iter().filter_map(|offset| offset.topic_id);
        (!topics.any(is_deleted)).ok_or_else(|| self.refuse(Objection::Stale, None))
    }

    fn covered(&self, slots: &Slots) -> Result<Coverage, Objection> {
        let mut covered = Coverage::new();
        if self.named.is_empty() {
            slots.inputs.check_unnamed(open_count(slots))?;
            let open = slots.by_id.iter().filter(|(_, slot)| !slot.marks.is_settled());
            covered.extend(open.map(|(id, slot)| (*id, [slot.marks.frontier()].into())));
        }
        for (partition, offset, ticket) in &self.named {
            let id = slots
                .id(partition)
                .filter(|id| ticket.is_of(&slots.by_id[id].grant));
            covered
                .entry(id.ok_or(Objection::Stale)?)
                .or_default()
                .insert(*offset);
        }
        Ok(covered)
    }

    fn refuse(&self, objection: Objection, partition: Option<TopicPartition>) -> Error {
        let (group, partition) = (&self.group, partition.map_or_default(|one| one.to_string()));
        match objection {
            Objection::Stale => {
                let text = format!(
                    "the transaction was aborted, because group {group} has taken an input from this consumer, \
                     or a failed transaction has rewound it; go on receiving, since that input comes again"
                );
                Error::new(ErrorKind::Refused(ErrorCode::FencedMemberEpoch), text)
            }
            Objection::Gap(offset) => Error::invalid(format!(
                "the transaction was aborted, because it covers a record behind offset {offset} of {partition}, \
                 which is not committed; cover or skip each record, in the order of its partition"
            )),
            Objection::Committed(offset) => Error::invalid(format!(
                "the transaction was aborted, because it covers offset {offset} of {partition}, which is \
                 already committed; put all outputs of a record into one transaction"
            )),
            Objection::Ambiguous => {
                let error = Error::invalid(format!(
                    "the consumer of group {group} has stopped, because a transaction did not name its inputs \
                     and could have committed records without their outputs; call `covers` or `covers_all` on \
                     each transaction, and `skip` for a record without output, or use `run_transactional`"
                ));
                self.shared.end(error.clone());
                error
            }
        }
    }

    /// Notes that the current transaction has committed these positions.
    pub(crate) fn committed(&mut self, positions: &Positions) {
        self.shared.change(|slots| {
            slots.inputs.named();
            for (id, committed) in positions.slots.iter().zip(&positions.offsets) {
                let offset = Offset(committed.offset);
                slots.with(*id, |slot| {
                    slot.marks.mark_below(offset);
                    slot.marks.committed(offset);
                });
            }
        });
        self.named.clear();
        self.shared.report_progress();
    }

    /// Makes the consumer deliver again what the group has not committed, unless the transaction
    /// had only stale inputs. If its outcome is still open, the coordinator holds the offsets back
    /// until that is known.
    pub(crate) fn rewind(&mut self) {
        let named = std::mem::take(&mut self.named);
        let is_stale = !named.is_empty() && !named.iter().any(|(.., ticket)| ticket.is_current());
        if std::mem::take(&mut self.keeps_inputs) || is_stale {
            return;
        }
        self.shared.change(|slots| {
            slots.inputs.rewound(open_count(slots));
            slots.departures += 1;
            let open = slots.by_id.iter().filter(|(_, slot)| !slot.marks.is_settled());
            for id in open.map(|(id, _)| *id).collect::<Vec<_>>() {
                slots.with(id, Slot::rewind);
            }
        });
        self.shared.report_progress();
    }
}

/// Returns the number of records that are delivered, but neither committed nor skipped.
fn open_count(slots: &Slots) -> u64 {
    slots.by_id.values().map(|slot| slot.marks.unmarked_count()).sum()
}
