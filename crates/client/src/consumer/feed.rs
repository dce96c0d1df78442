//! A consumer as the source of a runner, which takes records from each partition as it has room.

use std::sync::Arc;

use tidelog_types::{HindranceKind, Offset};
use tokio::sync::futures::Notified;
use tokio::time::Instant;

use super::Ends;
use super::shared::Shared;
use super::slot::Start;
use super::slots::SlotId;
use crate::error::Result;
use crate::queue_types::Hindrance;
use crate::record::ConsumedRecord;

#[derive(Debug, Clone)]
pub(crate) struct Feed {
    shared: Arc<Shared>,
}

/// The state of a member at one moment.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Status {
    pub(crate) has_lease: bool,
    /// Changes whenever a partition's grant has begun to leave, or has ended.
    pub(crate) departures: u64,
    pub(crate) partition_count: usize,
}

impl Feed {
    pub(super) const fn new(shared: Arc<Shared>) -> Self {
        Self { shared }
    }

    /// Waits until there may be records, or a new status.
    pub(crate) fn changed(&self) -> Notified<'_> {
        self.shared.ready.notified()
    }

    /// Passes up to `limit` records to `take`, and holds a partition back once that returns false.
    /// Returns the time at which to call again without a change.
    pub(crate) fn take(
        &self,
        limit: usize,
        now: Instant,
        take: impl FnMut(SlotId, ConsumedRecord) -> bool,
    ) -> Result<Option<Instant>> {
        let taken = self.shared.with_lease(now, |slots, has_lease| {
            has_lease.then(|| slots.hand_out_each(limit, now, take))
        });
        let taken = taken.unwrap_or_default();
        if taken.should_fetch {
            self.shared.work.notify_one();
        }
        taken.record.transpose()?;
        Ok(taken.repeats_at)
    }

    /// Returns the error that has ended the consumer.
    pub(crate) fn check(&self) -> Result<()> {
        self.shared.check()
    }

    /// Keeps the member in its group, even if it takes no records.
    pub(crate) fn count_poll(&self) {
        self.shared.count_poll();
    }

    /// Marks the `finished` records, and returns the status.
    pub(crate) fn status(
        &self,
        finished: impl IntoIterator<Item = (SlotId, Offset)>,
        now: Instant,
    ) -> Status {
        self.shared.with_lease(now, |slots, has_lease| {
            for (id, offset) in finished {
                self.shared.mark_in(slots, id, offset);
            }
            Status {
                has_lease,
                departures: slots.departures,
                partition_count: slots.by_id.len(),
            }
        })
    }

    /// Takes records from a partition again that was held back.
    pub(crate) fn resume(&self, id: SlotId) {
        self.shared.with_slots(|slots| {
            slots.with(id, |slot| (slot.is_held_back, slot.paused) = (false, false));
        });
        self.shared.ready.notify_one();
        self.shared.work.notify_one();
    }

    /// Stops fetching partitions that are held back for long, so that others have memory.
    pub(crate) fn pause(&self, mut ids: Vec<SlotId>) {
        self.shared.change(|slots| {
            ids.retain(|id| slots.by_id.get(id).is_some_and(|slot| slot.is_held_back));
            slots.pause(&ids);
        });
    }

    /// Returns the number of offsets from each partition's first unfinished record to its end.
    pub(crate) fn lag(&self, ends: &Ends) -> Option<u64> {
        self.shared.with_slots(|slots| {
            let lags = slots.by_id.values().map(|slot| {
                let end = ends.get(&slot.partition).filter(|_| slot.start == Start::Known)?;
                Some(end.saturating_sub(slot.marks.frontier().0))
            });
            lags.sum()
        })
    }

    /// Returns the reason why no records can arrive.
    pub(crate) fn ready(&self) -> Result<(), Hindrance> {
        let ended = self.check().err().map(|error| error.to_string());
        let lease = || {
            let why = self
                .shared
                .join_error()
                .map_or_default(|error| format!(": {error}"));
            (!self.shared.may_deliver()).then(|| format!("the member waits for its group's coordinator{why}"))
        };
        let partition = || {
            self.shared.with_slots(|slots| {
                let failed = slots.by_id.values().find_map(|slot| slot.failure());
                failed
                    .map(ToString::to_string)
                    .or_else(|| slots.store_failure.clone())
                    .or_else(|| {
                        let topic = slots.unknown_topic.as_ref()?;
                        Some(format!(
                            "topic {topic} does not exist; create it, or correct its name"
                        ))
                    })
            })
        };
        ended.or_else(lease).or_else(partition).map_or(Ok(()), |message| {
            let kind = HindranceKind::Unavailable.name().to_owned();
            Err(Hindrance { kind, message })
        })
    }
}
