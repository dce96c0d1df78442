//! The credit of the workers that ask again as soon as they have room (W15). It is not stored.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::command::Credit;
use crate::ids::SessionId;
use crate::limits::{CREDIT_TERM, SHARE_TERM};

/// Number of consumers above which those of ended sessions are looked for.
const MIN_KNOWN: usize = 16;

#[derive(Debug, Clone, Copy)]
pub(crate) struct Consumer {
    /// The most records that it may hold.
    pub(crate) window: u64,
    pub(crate) credit: Credit,
    /// Without a request, its room counts until this time.
    until: Duration,
}

/// The part in new records of a consumer that has just got some.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Share {
    /// The records that are kept for it.
    pub(crate) records: u64,
    /// Its room beside those.
    pub(crate) room: u64,
    until: Duration,
}

#[derive(Debug, Default)]
pub(crate) struct Consumers {
    pub(crate) known: BTreeMap<SessionId, Consumer>,
    pub(crate) shares: BTreeMap<SessionId, Share>,
    /// Number of consumers whose priority is not 0.
    ranked: usize,
    known_after_pruning: usize,
    /// The number of consumers that are on their way, and the end of that wait.
    expected: (usize, Duration),
    now: Duration,
    /// The end of the last term, and the next look at the terms before it.
    last_until: Duration,
    pub(crate) next_check: Option<Duration>,
}

impl Consumers {
    /// Notes the credit of a request, by a session that holds so many records.
    pub(crate) fn set(&mut self, session: SessionId, credit: Credit, held: u64, now: Duration) {
        let share = self
            .shares
            .get(&session)
            .copied()
            .filter(|share| share.records > 0);
        self.remove(session);
        self.shares
            .extend(share.map(|share| (session, Share { room: 0, ..share })));
        self.ranked += usize::from(credit.priority != 0);
        let window = u64::from(credit.records) + if credit.includes_held { 0 } else { held };
        let until = self.begin_term(now);
        self.known.insert(
            session,
            Consumer {
                window,
                credit,
                until,
            },
        );
    }

    pub(crate) fn remove(&mut self, session: SessionId) -> Option<Consumer> {
        let old = self.known.remove(&session)?;
        self.shares.remove(&session);
        self.ranked -= usize::from(old.credit.priority != 0);
        Some(old)
    }

    /// Notes an event after which a consumer asks again.
    pub(crate) fn renew(&mut self, session: SessionId, now: Duration) {
        if let Some(consumer) = self.known.get_mut(&session) {
            consumer.until = now + CREDIT_TERM;
            self.begin_term(now);
        }
    }

    /// Notes a hand-out, after which the session holds so many records.
    pub(crate) fn note_served(&mut self, session: SessionId, held: u64, now: Duration) {
        self.shares.remove(&session);
        if let Some(room @ 1..) = self
            .known
            .get(&session)
            .map(|one| one.window.saturating_sub(held))
        {
            let (records, until) = (0, now + SHARE_TERM);
            self.shares.insert(session, Share { records, room, until });
        }
    }

    pub(crate) fn keep_for(&mut self, session: SessionId, records: u64) {
        if let Some(share) = self.shares.get_mut(&session) {
            (share.records, share.room) = (share.records + records, share.room.saturating_sub(records));
        }
    }

    pub(crate) fn expect(&mut self, count: usize, now: Duration) {
        if count > 0 {
            self.expected = (count, self.begin_term(now));
        }
    }

    /// Waits for no more consumers than the queue still has.
    pub(crate) fn expect_at_most(&mut self, count: usize) {
        self.expected.0 = count.min(self.expected.0);
    }

    /// True for a while after a change of the coordinator, or of the single active consumer.
    pub(crate) fn are_changing(&self) -> bool {
        self.expected.0 > 0 && self.now < self.expected.1
    }

    /// True while consumers may still be on their way.
    pub(crate) fn are_missing(&self) -> bool {
        self.known.len() < self.expected.0 && self.are_changing()
    }

    pub(crate) const fn are_ranked(&self) -> bool {
        self.ranked > 0
    }

    /// True if the consumer was active within this time, which is at most [`CREDIT_TERM`].
    pub(crate) fn is_in_term(&self, consumer: &Consumer, term: Duration) -> bool {
        self.now + CREDIT_TERM < consumer.until + term
    }

    /// Returns true if a term may have ended.
    pub(crate) fn advance(&mut self, now: Duration) -> bool {
        self.now = now;
        if self.next_check.is_none_or(|at| at > now) {
            return false;
        }
        self.shares.retain(|_, share| share.until > now);
        self.next_check = (self.last_until > now).then_some(now + SHARE_TERM);
        true
    }

    /// Forgets the consumers that have ended without notice, once their number has doubled.
    pub(crate) fn prune(&mut self, is_present: impl Fn(SessionId) -> bool) {
        if self.known.len() >= MIN_KNOWN.max(2 * self.known_after_pruning) {
            let now = self.now;
            self.known
                .retain(|session, one| one.until > now || is_present(*session));
            self.ranked = self.known.values().filter(|one| one.credit.priority != 0).count();
            self.known_after_pruning = self.known.len();
        }
    }

    fn begin_term(&mut self, now: Duration) -> Duration {
        self.next_check.get_or_insert(now + SHARE_TERM);
        self.last_until = now + CREDIT_TERM;
        self.last_until
    }
}
