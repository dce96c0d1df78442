//! Limits the work of the scans that read far more than workers take: those of queues with a
//! filter, priorities or fair shares. However many of them there are, producers keep most of the
//! broker.

use std::time::Duration;

use tidelog_fair::{Limit, Party, Pool, Resources};
use tokio::time::{Instant, sleep_until};

/// Work that may be done at once after a quiet time.
const BURST: Duration = Duration::from_millis(100);

// Each kind of work takes this much of the broker's budget, which is one second per second. The
// figures lie above the real costs: `measure routing` tuned them.
/// Waking a scan.
pub(super) const LOOK: Duration = Duration::from_micros(45);
/// Testing one record against a filter.
pub(super) const TEST: Duration = Duration::from_nanos(750);
/// Sending a result, which its coordinator stores.
pub(super) const RESULT: Duration = Duration::from_micros(600);
/// Storing one entry of a queue's list.
pub(super) const ENTRY: Duration = Duration::from_micros(15);
/// Reading one KiB of the log.
pub(super) const KIB: Duration = Duration::from_micros(6);

pub(super) struct Pace {
    /// The time at which all work so far is paid for.
    paid_at: parking_lot::Mutex<Instant>,
    turns: Pool,
}

impl Pace {
    pub(super) fn new(resources: &Resources) -> Self {
        Self {
            paid_at: Instant::now().into(),
            turns: resources.pool(Limit {
                name: "scan_turns",
                unit: "turns of scans",
                capacity: 1,
            }),
        }
    }

    /// Waits until the budget allows more work. Parties take turns.
    pub(super) async fn turn(&self, party: &Party) {
        let _turn = self.turns.take(party, 1).await;
        let paid_at = *self.paid_at.lock();
        if paid_at > Instant::now() + BURST {
            sleep_until(paid_at - BURST).await;
        }
        self.charge(LOOK, 1);
    }

    pub(super) fn charge(&self, work: Duration, count: usize) {
        let mut paid_at = self.paid_at.lock();
        *paid_at = Instant::now().max(*paid_at) + work * count as u32;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn work_waits_only_beyond_a_burst() {
        let (pace, began) = (Pace::new(&Resources::default()), Instant::now());
        for _ in 0..1000 {
            pace.turn(&Party::Brokers).await;
        }
        assert_eq!(began.elapsed(), Duration::ZERO);
        pace.charge(RESULT, 2500);
        pace.turn(&Party::Brokers).await;
        assert_eq!(began.elapsed(), Duration::from_millis(1445));
    }
}
