//! Decides when a leader's tail becomes segments, and commits them.

use std::time::Duration;

use tidelog_cluster::archives::ArchiveEdit;
use tidelog_types::Offset;
use tidelog_types::mutant::{self, Mutant};

use super::chain::{Chain, ready_end};
use super::generation::{self, NextGeneration};
use super::host::Host;
use super::mend::Repair;
use super::view::{Fault, View, Wake, between};

/// A backlog of more turns than this is not measured again, which would take long.
const MEASURED_TURNS: u64 = 16;

/// The findings of other jobs.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Hints {
    /// The highest offset at which the bucket has lost a segment.
    pub(super) lost: Option<Offset>,
    /// The size at which a tail must be uploaded, because the disk is short of room.
    pub(super) urgent_bytes: Option<u64>,
}

/// The size of a tail when the replica had counted `appended_bytes`.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Backlog {
    from: Offset,
    size_bytes: u64,
    pub(super) appended_bytes: u64,
}

impl Backlog {
    pub(super) const fn bytes_at(self, appended_bytes: u64) -> u64 {
        self.size_bytes + appended_bytes.saturating_sub(self.appended_bytes)
    }
}

/// The state of one leadership's uploads.
#[derive(Debug, Clone, Default)]
pub(super) struct Uploads {
    pub(super) backlog: Backlog,
    /// The stable offset that holds up a segment, and since when.
    pub(super) held: Option<(Offset, Duration)>,
    /// The tail's first offset and its append time. The store's own bound on that time rises with
    /// each append to the same interval.
    first: Option<(Offset, i64)>,
    next: Option<Box<NextGeneration>>,
    mending: Repair,
}

impl Uploads {
    pub(super) async fn run(&mut self, view: &View<'_, impl Host>, hints: Hints) -> Result<Wake, Fault> {
        self.measure(view).await?;
        let has_evicted = view.archive.is_evictable && view.local_start > view.archive.start;
        if has_evicted && self.mending.advance(view, hints.lost).await? {
            return Ok(Wake::NOW);
        }
        let renews = generation::is_due(view, hints.lost.is_some())?;
        // A new generation takes its turn first, and the old one keeps growing meanwhile.
        if renews && generation::advance(view, &mut self.next).await? {
            return Ok(Wake::NOW);
        }
        let can_extend = view.continues && view.local_start.max(view.log_start) <= view.archive.end;
        let wake = if can_extend && !(renews && hints.lost.is_some()) {
            self.extend(view, hints).await?
        } else {
            Wake::NEVER
        };
        Ok(if renews {
            Wake::at(view.host.now() + view.host.settings().tick)
        } else {
            wake
        })
    }

    async fn measure(&mut self, view: &View<'_, impl Host>) -> Result<(), Fault> {
        let (from, appended_bytes) = (view.archive.end, view.appended_bytes);
        let is_large = self.backlog.size_bytes > MEASURED_TURNS * view.host.settings().turn_bytes();
        let size_bytes = if is_large && self.backlog.from == from && !view.topic.is_compacted() {
            self.backlog.bytes_at(appended_bytes)
        } else {
            view.bytes_from(from).await?
        };
        self.backlog = Backlog {
            from,
            size_bytes,
            appended_bytes,
        };
        Ok(())
    }

    async fn extend(&mut self, view: &View<'_, impl Host>, hints: Hints) -> Result<Wake, Fault> {
        let (host, from, held) = (view.host, view.archive.end, self.held.take());
        if from >= view.high_watermark {
            return Ok(Wake {
                at_bytes: 0,
                ..Wake::NEVER
            });
        }
        let (due_bytes, lower_at) = threshold(view, self.age(view).await?);
        let due_bytes = due_bytes.min(hints.urgent_bytes.unwrap_or(u64::MAX));
        if self.backlog.size_bytes < due_bytes {
            // The measurement may have missed the batches that are not committed yet.
            let is_exact = view.high_watermark == view.log_end;
            return Ok(Wake {
                at: if is_exact {
                    lower_at
                } else {
                    lower_at.min(host.now() + 5 * host.settings().pause())
                },
                at_bytes: view.appended_bytes + due_bytes - self.backlog.size_bytes,
            });
        }
        let until = ready_end(view, from).await?;
        let unready_bytes = if until > from {
            view.bytes_from(until).await?
        } else {
            u64::MAX
        };
        let ready_bytes = self.backlog.size_bytes.saturating_sub(unready_bytes);
        if until == from || ready_bytes < due_bytes {
            if until == view.stable_offset && until < view.high_watermark {
                self.held = held.filter(|(at, _)| *at == until).or(Some((until, host.now())));
            }
            let (pause, window) = (host.settings().pause(), view.topic.configs.message_id_window());
            let pause = if until == view.high_watermark {
                pause / 4
            } else {
                (window / 16).clamp(pause, 60 * pause)
            };
            return Ok(Wake::at(host.now() + pause));
        }
        if mutant::is_on(Mutant::EvictBeforeCommit) {
            host.drive(view.id, |replica| replica.evict(view.archive.generation, until));
        }
        let chain = Chain::after_archive(view).await?;
        let chain = chain.grow(view, until, ready_bytes, segment_bytes(view)).await?;
        view.commit(ArchiveEdit::Extend(chain.run.ok_or(Fault::Outdated)?))
            .await?;
        self.backlog.from = chain.end;
        self.backlog.size_bytes = self
            .backlog
            .size_bytes
            .saturating_sub(chain.position - view.archive.end_position);
        Ok(Wake::NOW)
    }

    /// Returns the time for which the tail's first batch has been old enough for a segment.
    async fn age(&mut self, view: &View<'_, impl Host>) -> Result<Duration, Fault> {
        let (from, now_ms) = (view.archive.end, view.moment()?.now_ms);
        let first_ms = match self.first {
            Some((offset, first_ms)) if offset == from => first_ms,
            _ => view.batch_at(from).await?.0,
        };
        self.first = Some((from, first_ms.min(now_ms)));
        Ok(between(first_ms, now_ms).saturating_sub(view.topic.configs.message_id_window()))
    }
}

fn segment_bytes(view: &View<'_, impl Host>) -> u64 {
    let most = view.host.settings().segment_bytes;
    view.topic
        .configs
        .segment_bytes()
        .map_or(most, |bytes| bytes.clamp(1, most))
}

/// Returns the size at which a tail of this age is uploaded, and the time when that size falls.
fn threshold(view: &View<'_, impl Host>, age: Duration) -> (u64, Duration) {
    let settings = view.host.settings();
    let chosen_age = view
        .topic
        .configs
        .segment_ms()
        .map_or(Duration::MAX, |ms| between(0, ms));
    let max_age = settings.segment_age.min(chosen_age);
    let (bytes, next_age) = if age >= max_age {
        return (0, Duration::MAX);
    } else if age >= settings.small_segment_age {
        (settings.small_segment_bytes, max_age)
    } else {
        (u64::MAX, settings.small_segment_age.min(max_age))
    };
    (
        bytes.min(segment_bytes(view)),
        view.host.now() + next_age.saturating_sub(age),
    )
}
