//! A group member's lease: the time for which it may hand records to its application (G45).
//!
//! Each response to a join or a heartbeat names a *term*. No coordinator gives the member's
//! partitions away until that term has passed since the request arrived. The member counts from the
//! time at which it sent the request, so a late response shortens the lease, and the two clocks
//! need not agree. The coordinator's half of the rule is in the crate `group`.

use std::collections::VecDeque;
use std::ops::Add;
use std::time::Duration;

use crate::mutant::{self, Mutant};

/// The usual term. Brokers of 1.0.0 name none, but wait this long after a broken connection.
pub const TERM: Duration = Duration::from_secs(3);
/// Longest interval between the heartbeats of a member with a lease.
pub const RENEWAL_INTERVAL: Duration = Duration::from_secs(1);

/// Returns the part of a term that its holder uses. The rest allows for clocks of different speeds.
pub fn usable(term: Duration) -> Duration {
    term / 10 * 9
}

/// A member's requests and their responses. `T` is a time on the member's monotonic clock.
#[derive(Debug)]
pub struct Lease<T> {
    /// Send times of the present stream's requests that await a response, oldest first.
    unanswered: VecDeque<T>,
    last_contact: Option<T>,
    end: Option<T>,
}

impl<T> Default for Lease<T> {
    fn default() -> Self {
        Self {
            unanswered: VecDeque::new(),
            last_contact: None,
            end: None,
        }
    }
}

impl<T: Copy + Ord + Add<Duration, Output = T>> Lease<T> {
    /// Notes the join that opens a stream. Requests on earlier streams get no response any more.
    pub fn join_sent(&mut self, now: T) {
        self.unanswered = VecDeque::from([now]);
    }

    /// Notes a heartbeat.
    pub fn heartbeat_sent(&mut self, now: T) {
        self.unanswered.push_back(now);
    }

    /// Notes the response to the oldest open request.
    pub fn renew(&mut self, mut term: Duration) {
        if mutant::is_on(Mutant::DeliverWithoutLease) {
            term = Duration::from_hours(1);
        }
        if let Some(sent) = self.unanswered.pop_front() {
            (self.last_contact, self.end) = (Some(sent), Some(sent + usable(term)));
        }
    }

    /// True if the member may hand out a record now.
    pub fn holds(&self, now: T) -> bool {
        self.end.is_some_and(|end| now < end)
    }

    /// Returns the time at which the lease ends, or has ended. `None` before the first response.
    pub fn end(&self) -> Option<T> {
        self.end
    }

    /// Returns the send time of the newest request that got a response.
    pub fn last_contact(&self) -> Option<T> {
        self.last_contact
    }

    /// Returns the send time of the oldest request that awaits a response.
    pub fn unanswered_since(&self) -> Option<T> {
        self.unanswered.front().copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn at(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    #[test]
    fn lease_counts_from_the_request_that_was_answered() {
        let mut lease = Lease::default();
        lease.join_sent(at(0));
        assert!(!lease.holds(at(0)));
        lease.heartbeat_sent(at(1000));
        lease.renew(TERM);
        assert!(lease.holds(at(2699)) && !lease.holds(at(2700)));
        lease.renew(TERM);
        assert_eq!(lease.end(), Some(at(3700)));
        lease.renew(TERM * 2);
        assert_eq!(lease.end(), Some(at(3700)), "no request was open");
    }

    #[test]
    fn new_stream_keeps_the_lease_and_forgets_open_requests() {
        let mut lease = Lease::default();
        lease.join_sent(at(0));
        lease.renew(TERM);
        lease.heartbeat_sent(at(1000));
        lease.join_sent(at(2000));
        assert_eq!(lease.end(), Some(at(2700)));
        lease.renew(TERM);
        assert_eq!((lease.end(), lease.unanswered_since()), (Some(at(4700)), None));
    }
}
