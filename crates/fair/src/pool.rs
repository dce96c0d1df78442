//! A semaphore that no party can take for itself.
//!
//! Each party's waiters are served in order. Between parties, the one that holds the least comes
//! first. While it waits, those that hold more get almost nothing, so that a large request is not
//! starved by a stream of small ones.

mod ledger;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use parking_lot::Mutex;
use tidelog_types::fair;

use crate::limit::{Full, Limit, Reading};
use crate::party::Party;
use ledger::Ledger;

/// Divides one [`Limit`]. Cheap to clone. An amount above [`Pool::most`] counts as that much, so
/// every request fits into an empty pool.
#[derive(Debug, Clone)]
pub struct Pool {
    ledger: Arc<Mutex<Ledger>>,
    most: usize,
}

/// A part of a pool, which returns when this is dropped.
#[derive(Debug)]
#[must_use]
pub struct Lease {
    pool: Pool,
    party: Party,
    amount: usize,
    /// The place in the party's line, until the amount is granted.
    ticket: Option<u64>,
}

impl Pool {
    /// A broker takes its pools from [`crate::Resources`] instead.
    pub fn new(limit: Limit) -> Self {
        Self {
            ledger: Arc::new(Mutex::new(Ledger::new(limit))),
            most: fair::most(limit.capacity),
        }
    }

    /// Returns what a party gets while it is alone.
    pub const fn most(&self) -> usize {
        self.most
    }

    /// Returns what all parties hold together.
    pub fn used(&self) -> usize {
        self.ledger.lock().used()
    }

    pub fn held_by(&self, party: &Party) -> usize {
        self.ledger.lock().held_by(party)
    }

    /// Takes `amount` if the party has room for it now.
    pub fn try_take(&self, party: &Party, amount: usize) -> Option<Lease> {
        let mut lease = self.lease(party, 0);
        lease.try_resize(amount).then_some(lease)
    }

    /// Takes as much of `amount` as the party has room for now, which may be nothing.
    pub fn take_up_to(&self, party: &Party, amount: usize) -> Lease {
        let mut ledger = self.ledger.lock();
        let amount = amount.min(ledger.room(party));
        ledger.take(party, amount);
        self.lease(party, amount)
    }

    /// Waits until the party has room for `amount`. Dropping the future gives up its place.
    pub async fn take(&self, party: &Party, amount: usize) -> Lease {
        let mut lease = self.lease(party, amount.min(self.most));
        let waiting = self.ledger.lock().take_or_wait(party, lease.amount);
        if let Some((ticket, granted)) = waiting {
            lease.ticket = Some(ticket);
            // The ledger keeps the sender until it grants.
            let _ = granted.await;
            lease.ticket = None;
        }
        lease
    }

    /// Explains why a party has no room.
    pub fn full(&self, party: &Party) -> Full {
        self.ledger.lock().full(party)
    }

    pub(crate) fn reading(&self) -> Reading {
        self.ledger.lock().reading()
    }

    fn lease(&self, party: &Party, amount: usize) -> Lease {
        Lease {
            pool: self.clone(),
            party: party.clone(),
            amount,
            ticket: None,
        }
    }
}

impl Lease {
    pub const fn amount(&self) -> usize {
        self.amount
    }

    pub const fn party(&self) -> &Party {
        &self.party
    }

    /// True if its own party waits for room, or one that holds no more.
    pub fn is_wanted(&self) -> bool {
        let ledger = self.pool.ledger.lock();
        ledger
            .first_place()
            .is_some_and(|(held, _)| held <= ledger.held_by(&self.party))
    }

    /// Holds `amount` from now on. Returns false, and changes nothing, if there is no room for it.
    #[must_use]
    pub fn try_resize(&mut self, amount: usize) -> bool {
        let amount = amount.min(self.pool.most);
        self.shrink_to(amount);
        let more = amount - self.amount;
        let fits = more == 0 || self.pool.ledger.lock().try_take(&self.party, more);
        if fits {
            self.amount = amount;
        }
        fits
    }

    /// Returns all but `amount`.
    pub fn shrink_to(&mut self, amount: usize) {
        if amount < self.amount {
            let unused = std::mem::replace(&mut self.amount, amount) - amount;
            self.pool.ledger.lock().release(&self.party, unused, None);
        }
    }

    /// Moves up to `amount` into a lease of its own.
    pub fn split(&mut self, amount: usize) -> Self {
        let amount = amount.min(self.amount);
        self.amount -= amount;
        self.pool.lease(&self.party, amount)
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        if self.amount > 0 {
            self.pool
                .ledger
                .lock()
                .release(&self.party, self.amount, self.ticket);
        }
    }
}
