//! Records what each party holds of a pool, and what it waits for.

use std::collections::{BTreeMap, HashMap};

use tidelog_types::fair;
use tokio::sync::oneshot;

use crate::limit::{Full, Limit, Reading};
use crate::party::Party;

/// Maximum number of waiting parties that are asked whether their next request fits.
const MAX_ASKED: usize = 128;

#[derive(Debug)]
pub(super) struct Ledger {
    limit: Limit,
    used: usize,
    /// Only parties that hold or wait have an account.
    accounts: HashMap<Party, Account>,
    /// The parties that wait, by what they hold and then by their turn.
    line: BTreeMap<(usize, u64), Party>,
    /// The source of tickets and turns.
    counter: u64,
    /// The amount that others have taken while the first of the line has waited.
    passed: usize,
    shortages: u64,
}

#[derive(Debug, Default)]
struct Account {
    held: usize,
    /// The wanted amounts, by ticket.
    waiters: BTreeMap<u64, (usize, oneshot::Sender<()>)>,
    /// Renewed whenever the party is served, so that equal parties take turns.
    turn: u64,
}

impl Ledger {
    pub(super) fn new(limit: Limit) -> Self {
        Self {
            limit,
            used: 0,
            accounts: HashMap::new(),
            line: BTreeMap::new(),
            counter: 0,
            passed: 0,
            shortages: 0,
        }
    }

    pub(super) const fn used(&self) -> usize {
        self.used
    }

    /// Returns the room for a new request, which may not overtake the party's own waiters.
    pub(super) fn room(&self, party: &Party) -> usize {
        match self.accounts.get(party) {
            Some(account) if !account.waiters.is_empty() => 0,
            account => self.room_beside(account.map_or(0, |account| account.held), u64::MAX),
        }
    }

    pub(super) fn held_by(&self, party: &Party) -> usize {
        self.accounts.get(party).map_or(0, |account| account.held)
    }

    pub(super) fn first_place(&self) -> Option<(usize, u64)> {
        self.line.keys().next().copied()
    }

    fn room_beside(&self, held: usize, turn: u64) -> usize {
        // Equal parties pass a large request only for a while, or a crowd of them would starve it.
        let turn = if self.passed < self.limit.capacity {
            0
        } else {
            turn
        };
        if self.first_place().is_some_and(|first| first < (held, turn)) {
            return fair::reserved_room(self.limit.capacity, self.used, held);
        }
        fair::room(self.limit.capacity, self.used, held)
    }

    pub(super) fn take(&mut self, party: &Party, amount: usize) {
        self.change(party, |account| account.held += amount);
    }

    pub(super) fn try_take(&mut self, party: &Party, amount: usize) -> bool {
        let fits = amount <= self.room(party);
        if fits {
            self.take(party, amount);
        } else {
            self.shortages += 1;
        }
        fits
    }

    /// Returns a ticket and the signal of its grant, if the party must wait.
    pub(super) fn take_or_wait(
        &mut self,
        party: &Party,
        amount: usize,
    ) -> Option<(u64, oneshot::Receiver<()>)> {
        if self.try_take(party, amount) {
            return None;
        }
        let (ticket, (grant, granted)) = (self.next_number(), oneshot::channel());
        self.change(party, |account| {
            if account.waiters.is_empty() {
                account.turn = ticket;
            }
            account.waiters.insert(ticket, (amount, grant));
        });
        Some((ticket, granted))
    }

    /// Returns `amount`, or withdraws its `ticket` if that has not been granted.
    pub(super) fn release(&mut self, party: &Party, amount: usize, ticket: Option<u64>) {
        self.change(party, |account| {
            if ticket
                .and_then(|ticket| account.waiters.remove(&ticket))
                .is_none()
            {
                account.held -= amount;
            }
        });
        while let Some(next) = self.next_served() {
            let turn = self.next_number();
            self.change(&next, |account| {
                if let Some((_, (amount, grant))) = account.waiters.pop_first() {
                    (account.held, account.turn) = (account.held + amount, turn);
                    // A waiter that has just left returns the amount with its ticket.
                    let _ = grant.send(());
                }
            });
        }
    }

    fn next_served(&self) -> Option<Party> {
        let fits = |((held, turn), party): &(&(usize, u64), &Party)| {
            let room = self.room_beside(*held, *turn);
            let first = || self.accounts.get(*party)?.waiters.values().next();
            room > 0 && first().is_some_and(|(amount, _)| *amount <= room)
        };
        self.line
            .iter()
            .take(MAX_ASKED)
            .find(fits)
            .map(|(_, party)| party.clone())
    }

    const fn next_number(&mut self) -> u64 {
        self.counter += 1;
        self.counter
    }

    /// Changes an account, and with it the sum and the line.
    fn change(&mut self, party: &Party, change: impl FnOnce(&mut Account)) {
        let (first, used) = (self.first_place(), self.used);
        let account = self.accounts.entry(party.clone()).or_default();
        if !account.waiters.is_empty() {
            self.line.remove(&(account.held, account.turn));
        }
        self.used -= account.held;
        change(account);
        self.used += account.held;
        if !account.waiters.is_empty() {
            self.line.insert((account.held, account.turn), party.clone());
        } else if account.held == 0 {
            self.accounts.remove(party);
        }
        if first.is_some() && first == self.first_place() {
            self.passed += self.used.saturating_sub(used);
        } else {
            self.passed = 0;
        }
    }

    pub(super) fn full(&self, party: &Party) -> Full {
        let (largest, held) = self.holders().max_by_key(|(_, held)| *held).unwrap_or((party, 0));
        Full {
            limit: self.limit,
            party: party.clone(),
            largest: (largest.clone(), held),
        }
    }

    pub(super) fn reading(&self) -> Reading {
        Reading {
            limit: self.limit,
            holders: self
                .holders()
                .map(|(party, held)| (party.clone(), held))
                .collect(),
            shortages: self.shortages,
        }
    }

    fn holders(&self) -> impl Iterator<Item = (&Party, usize)> {
        self.accounts.iter().map(|(party, account)| (party, account.held))
    }
}
