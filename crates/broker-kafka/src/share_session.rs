//! A share session: one member's partitions at this broker, and the records that it holds.
//!
//! Kafka's clients acknowledge by offset, so the session remembers the grant of each range.

use std::collections::{BTreeMap, BTreeSet};

use tidelog_broker::service::queues::work::{Delivery, Worker};
use tidelog_share::command::{Acknowledgement, Outcome};
use tidelog_share::{Receipt, Span};
use tidelog_types::{ErrorCode, Offset, Refusal, TopicIdPartition};
use tokio::time::Instant;

pub(crate) struct ShareSession {
    pub(crate) worker: Worker,
    /// The epoch that the next request must have.
    pub(crate) epoch: i32,
    pub(crate) partitions: BTreeSet<TopicIdPartition>,
    pub(crate) held: HeldRecords,
}

/// The records whose locks run, by partition and offset.
#[derive(Default)]
pub(crate) struct HeldRecords {
    records: BTreeMap<(TopicIdPartition, Offset), (Receipt, Instant)>,
    /// Number of records at which those with ended locks are next removed.
    sweep_at: usize,
}

/// A client's verdicts on a range of offsets: one for all, or one for each.
pub(crate) struct Verdicts<'a> {
    pub(crate) first: i64,
    pub(crate) last: i64,
    pub(crate) types: &'a [i8],
}

impl HeldRecords {
    pub(crate) fn add(&mut self, delivery: &Delivery) {
        if self.records.len() >= self.sweep_at {
            let now = Instant::now();
            self.records.retain(|_, (_, until)| *until > now);
            self.sweep_at = 2 * self.records.len() + 1000;
        }
        for receipt in delivery.messages.iter().map(|message| message.receipt) {
            self.records.insert(
                (receipt.partition, receipt.offset),
                (receipt, delivery.locked_until),
            );
        }
    }

    /// Translates a partition's verdicts. As in Kafka, none counts if one is wrong, and a record
    /// whose lock has ended can no longer be acknowledged.
    pub(crate) fn translate<'a>(
        &self,
        partition: TopicIdPartition,
        all: impl Iterator<Item = Verdicts<'a>>,
    ) -> Result<Vec<Acknowledgement>, Refusal> {
        let (mut result, mut next, now) = (Vec::<Acknowledgement>::new(), 0, Instant::now());
        for Verdicts { first, last, types } in all {
            let is_counted = types.len() == 1 || last.checked_sub(first) == Some(types.len() as i64 - 1);
            if first < next || last < first || last == i64::MAX || !is_counted {
                let text =
                    "the acknowledged ranges overlap, are out of order, or have the wrong number of types";
                return Err(Refusal::new(ErrorCode::InvalidRequest, text));
            }
            next = last + 1;
            // The loop ends with the first offset that is not held, unless all are gaps.
            for offset in (first..=last).take_while(|_| types != [GAP]) {
                let Some(outcome) = outcome(types[((offset - first) as usize).min(types.len() - 1)])? else {
                    continue;
                };
                let held = self.records.get(&(partition, Offset(offset.unsigned_abs())));
                let Some((receipt, _)) = held.filter(|(_, until)| *until > now) else {
                    let text = format!(
                        "the record at offset {offset} is not held by this consumer, or its lock has ended"
                    );
                    return Err(Refusal::new(ErrorCode::InvalidRecordState, text));
                };
                match result.last_mut() {
                    Some(open)
                        if open.span.last.next() == receipt.offset
                            && open.grant == receipt.grant
                            && open.outcome == outcome =>
                    {
                        open.span = Span::new(open.span.first, receipt.offset);
                    }
                    _ => result.push(receipt.acknowledgement(outcome)),
                }
            }
        }
        Ok(result)
    }

    /// Notes an acknowledgement that has taken effect. `lock_end` is the end of a renewed lock.
    pub(crate) fn settle(&mut self, one: &Acknowledgement, lock_end: Instant) {
        for key in one.span.offsets().map(|offset| (one.partition, offset)) {
            if matches!(one.outcome, Outcome::Renew { .. }) {
                self.records.entry(key).and_modify(|(_, until)| *until = lock_end);
            } else {
                self.records.remove(&key);
            }
        }
    }
}

/// The type of an offset that has no record.
const GAP: i8 = 0;

fn outcome(kind: i8) -> Result<Option<Outcome>, Refusal> {
    Ok(Some(match kind {
        GAP => return Ok(None),
        1 => Outcome::Accept,
        2 => Outcome::Release {
            delay: None,
            reason: None,
        },
        3 => Outcome::Reject { reason: None },
        4 => Outcome::Renew { lock: None },
        _ => {
            let text = format!("acknowledge type {kind} is unknown");
            return Err(Refusal::new(ErrorCode::InvalidRequest, text)
                .with_advice("use accept, release, reject or renew"));
        }
    }))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tidelog_share::Grant;
    use tidelog_types::{LeaderEpoch, PartitionIndex, QueueId, TopicId};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn verdicts_become_ranges_of_one_grant_while_locks_run() {
        let partition = TopicIdPartition {
            topic_id: TopicId::from_slice(&[1; 16]).unwrap(),
            partition: PartitionIndex(0),
        };
        let (mut held, lock) = (HeldRecords::default(), Duration::from_secs(30));
        for offset in (0..6).map(Offset) {
            let receipt = Receipt {
                queue: QueueId::from_slice(&[2; 16]).unwrap(),
                partition,
                offset,
                epoch: LeaderEpoch(0),
                grant: Grant(offset.0 / 4),
            };
            held.records
                .insert((partition, offset), (receipt, Instant::now() + lock));
        }
        let translate = |first, last, types: &[i8]| {
            let all = held.translate(partition, [Verdicts { first, last, types }].into_iter());
            let spans = |all: Vec<Acknowledgement>| {
                all.iter()
                    .map(|one| (one.span.first.0, one.span.last.0))
                    .collect::<Vec<_>>()
            };
            all.map(spans).map_err(|error| error.code)
        };
        assert_eq!(translate(0, 5, &[1]), Ok(vec![(0, 3), (4, 5)]));
        assert_eq!(translate(0, 3, &[1, 2, 2, 0]), Ok(vec![(0, 0), (1, 2)]));
        assert_eq!(translate(0, i64::MAX - 1, &[0]), Ok(vec![]));
        assert_eq!(
            translate(0, i64::MAX - 1, &[1]),
            Err(ErrorCode::InvalidRecordState)
        );
        for (first, last, types) in [
            (-1, 0, &[1][..]),
            (2, 1, &[1]),
            (0, 2, &[1, 1]),
            (0, 0, &[]),
            (0, 0, &[9]),
        ] {
            assert_eq!(translate(first, last, types), Err(ErrorCode::InvalidRequest));
        }
        tokio::time::advance(lock).await;
        assert_eq!(translate(0, 0, &[1]), Err(ErrorCode::InvalidRecordState));
    }
}
