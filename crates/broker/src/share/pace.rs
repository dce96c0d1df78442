//! Limits the work of the scans that read far more than workers take: those of queues with a
//! filter, priorities or fair shares. However many of them there are, producers keep most of the
//! broker.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tidelog_fair::{Limit, Party, Pool, Resources};
use tokio::time::{Instant, sleep};

/// Work that may be done at once after a quiet time.
const BURST: Duration = Duration::from_millis(100);
/// Maximum time that a turn waits for the work of other parties, and the most of it that counts.
const MAX_TURN: Duration = Duration::from_millis(10);
const MAX_DEBT: Duration = Duration::from_secs(1);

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
    paid_at: Mutex<Instant>,
    accounts: Mutex<HashMap<Party, Arc<Account>>>,
    turns: Pool,
}

/// The work of one party, and the line of its scans.
struct Account {
    paid_at: Mutex<Instant>,
    line: tokio::sync::Mutex<()>,
}

impl Pace {
    pub(super) fn new(resources: &Resources) -> Self {
        Self {
            paid_at: Instant::now().into(),
            accounts: Mutex::default(),
            turns: resources.pool(Limit {
                name: "scan_turns",
                unit: "turns of scans",
                capacity: 1,
            }),
        }
    }

    /// Waits until the budget allows more work. Work is charged afterwards, so a party can run up
    /// a large debt. It waits for that alone, and then takes turns with the others.
    pub(super) async fn turn(&self, party: &Party) {
        let account = self.account(party);
        let _first = account.line.lock().await;
        pay(&account.paid_at, Duration::MAX).await;
        let _turn = self.turns.take(party, 1).await;
        pay(&self.paid_at, MAX_TURN).await;
        self.charge(party, LOOK, 1);
    }

    pub(super) fn charge(&self, party: &Party, work: Duration, count: usize) {
        let (account, now, work) = (self.account(party), Instant::now(), work * count as u32);
        let (mut own, mut all) = (account.paid_at.lock(), self.paid_at.lock());
        *own = now.max(*own) + work;
        *all = (now.max(*all) + work).min(now + MAX_DEBT);
    }

    /// Forgets the parties that have paid and do not wait.
    pub(super) fn expire(&self) {
        let now = Instant::now();
        self.accounts
            .lock()
            .retain(|_, account| Arc::strong_count(account) > 1 || *account.paid_at.lock() > now);
    }

    fn account(&self, party: &Party) -> Arc<Account> {
        let new = || {
            Arc::new(Account {
                paid_at: Instant::now().into(),
                line: tokio::sync::Mutex::default(),
            })
        };
        Arc::clone(self.accounts.lock().entry(party.clone()).or_insert_with(new))
    }
}

async fn pay(paid_at: &Mutex<Instant>, max_wait: Duration) {
    let debt = paid_at.lock().saturating_duration_since(Instant::now() + BURST);
    if !debt.is_zero() {
        sleep(debt.min(max_wait)).await;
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
        pace.charge(&Party::Brokers, RESULT, 2500);
        pace.turn(&Party::Brokers).await;
        assert_eq!(began.elapsed(), Duration::from_millis(1445));
    }

    #[tokio::test(start_paused = true)]
    async fn debt_of_one_topic_holds_up_no_other() {
        let (pace, began) = (Pace::new(&Resources::default()), Instant::now());
        let [busy, quiet] = ["busy", "quiet"].map(|name| Party::Topic(name.parse().unwrap()));
        pace.charge(&busy, RESULT, 100_000);
        pace.expire();
        tokio::select! {
            biased;
            () = pace.turn(&busy) => panic!("the debt was forgotten"),
            () = pace.turn(&quiet) => assert_eq!(began.elapsed(), MAX_TURN),
        }
    }
}
