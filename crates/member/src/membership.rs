//! A member's place in its group: its epoch, the deadlines of its session, and its removal.

use std::ops::Add;
use std::time::Duration;

use tidelog_types::ErrorCode;
use tidelog_types::lease::{self, Lease};

/// If the coordinator does not respond within the session timeout divided by this number, the
/// member looks up its coordinator again.
const RESPONSE_TIMEOUT_DIVISOR: u32 = 3;

/// True if a stream that ends with this code has cost the member its partitions. After any other
/// code it may resume.
pub const fn is_removal(code: ErrorCode) -> bool {
    matches!(code, ErrorCode::FencedMemberEpoch | ErrorCode::UnknownMemberId)
}

/// A member's identity at its coordinator.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Identity {
    pub member_id: String,
    /// The member epoch; 0 while not a member.
    pub epoch: u32,
    /// Incremented when the member is removed from the group and has to join again.
    pub incarnation: u64,
}

impl Identity {
    /// True if the next Join resumes, and so lists the owned partitions.
    pub const fn is_member(&self) -> bool {
        self.epoch != 0
    }

    /// Takes the response to a Join.
    pub fn joined(&mut self, member_id: String, epoch: u32) {
        (self.member_id, self.epoch) = (member_id, epoch);
    }

    /// Takes the epoch of an assignment or of a heartbeat's response, either of which may be late.
    pub fn raise_epoch(&mut self, epoch: u32) {
        self.epoch = self.epoch.max(epoch);
    }

    /// Begins a new incarnation, which owns nothing and must join.
    pub const fn lose(&mut self) {
        self.incarnation += 1;
        self.epoch = 0;
    }
}

/// A member's lease, and its deadlines. `T` is a time on the member's monotonic clock.
#[derive(Debug)]
pub struct Contact<T> {
    /// Has no last contact while the member is not in the group.
    pub lease: Lease<T>,
    join_timeout: Duration,
    session_timeout: Duration,
}

impl<T: Copy + Ord + Add<Duration, Output = T>> Contact<T> {
    /// `join_timeout` is the time for which a new member waits to be admitted.
    pub fn new(join_timeout: Duration) -> Self {
        Self {
            lease: Lease::default(),
            join_timeout,
            session_timeout: join_timeout,
        }
    }

    /// Takes the session timeout of a Join's response.
    pub const fn set_session_timeout(&mut self, timeout: Duration) {
        self.session_timeout = timeout;
    }

    /// Renews the lease after a response. Brokers of 1.0.0 name no term.
    pub fn answered(&mut self, term: Option<Duration>) {
        self.lease
            .renew(term.unwrap_or(lease::TERM.min(self.session_timeout)));
    }

    /// Returns the time at which the member opens another stream, unless a response comes first.
    pub fn response_deadline(&self) -> Option<T> {
        let timeout = match self.lease.last_contact() {
            Some(_) => self.session_timeout / RESPONSE_TIMEOUT_DIVISOR,
            None => self.join_timeout,
        };
        Some(self.lease.unanswered_since()? + timeout)
    }

    /// Returns the time at which the member counts as removed, unless a response comes first.
    pub fn session_deadline(&self) -> Option<T> {
        Some(self.lease.last_contact()? + self.session_timeout)
    }

    /// Ends the lease and the session of a member that has lost its partitions.
    pub fn lose(&mut self) {
        self.lease = Lease::default();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn at(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    #[test]
    fn epoch_falls_only_with_a_new_incarnation() {
        let mut identity = Identity::default();
        identity.joined("a".to_owned(), 5);
        identity.raise_epoch(4);
        assert_eq!((identity.epoch, identity.is_member()), (5, true));
        identity.lose();
        assert_eq!((identity.incarnation, identity.is_member()), (1, false));
    }

    #[test]
    fn deadlines_count_from_the_send_times() {
        let mut contact = Contact::new(at(10));
        let deadlines = |contact: &Contact<_>| (contact.response_deadline(), contact.session_deadline());
        contact.lease.join_sent(at(1));
        assert_eq!(deadlines(&contact), (Some(at(11)), None));
        contact.set_session_timeout(at(45));
        contact.answered(Some(at(3)));
        assert_eq!(deadlines(&contact), (None, Some(at(46))));
        contact.lease.heartbeat_sent(at(2));
        assert_eq!(deadlines(&contact), (Some(at(17)), Some(at(46))));
        contact.lose();
        assert_eq!(deadlines(&contact), (None, None));
    }

    #[test]
    fn lease_without_a_term_ends_within_the_session() {
        let mut contact = Contact::new(at(10));
        contact.lease.join_sent(at(0));
        contact.set_session_timeout(at(2));
        contact.answered(None);
        assert_eq!(contact.lease.end(), Some(lease::usable(at(2))));
    }
}
