//! Timeout rules for connections, independent of a clock.
//!
//! - A connection must make its first request soon. Sending little or nothing does not keep it
//!   open.
//! - After that it may be idle for a while. Then it is shut down gracefully (GOAWAY in HTTP/2,
//!   which loses no request in flight) and closed.
//! - A partially received message must be completed soon, or its request fails
//!   ([`super::received`]).
//! - While a request is in flight the connection stays open, which for a stream may be forever. A
//!   listener can limit this with a response timeout.

use std::time::Duration;

/// The timeouts of a connection.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Deadlines {
    /// Time allowed between accepting the connection and its first request.
    pub(crate) first_request: Duration,
    /// Time allowed with no request in flight. `None` means no limit.
    pub(crate) idle: Option<Duration>,
    /// Time allowed with requests in flight while none of them starts or ends. `None` means no
    /// limit.
    pub(crate) answer: Option<Duration>,
    /// Time allowed for the rest of a partially received message.
    pub(crate) message: Duration,
}

/// Time that a connection gets to close after a graceful shutdown, once no request is in flight.
const GRACE: Duration = Duration::from_secs(1);
/// Interval for checking a connection that has no deadline.
const SELDOM: Duration = Duration::from_mins(1);

/// A connection's activity so far. Times are measured from when it was accepted.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Seen {
    /// True if the connection has made a request.
    pub(super) requested: bool,
    /// Number of requests in flight.
    pub(super) answering: usize,
    /// Last time a request started or ended.
    pub(super) changed: Duration,
    /// Time at which the graceful shutdown started.
    pub(super) told: Option<Duration>,
}

/// The action to take on a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verdict {
    /// Do nothing, and check again when the connection has this age.
    LookAt(Duration),
    /// Start a graceful shutdown.
    Tell(Late),
    /// Close the connection immediately.
    Close(Late),
}

/// The timeout that a connection exceeded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Late {
    /// It sent no first request.
    Request,
    /// It sent no further request.
    Idle,
    /// It did not read its response.
    Answer,
    /// It did not close after a graceful shutdown.
    Going,
}

impl Deadlines {
    /// Returns the action for a connection with this activity and age.
    pub(super) fn judge(&self, seen: Seen, age: Duration) -> Verdict {
        let (late, due) = match seen {
            Seen { answering: 1.., .. } => match self.answer {
                Some(answer) => (Late::Answer, seen.changed + answer),
                None => return Verdict::LookAt(age + seen.told.map_or(SELDOM, |_| GRACE)),
            },
            Seen { told: Some(told), .. } => (Late::Going, told.max(seen.changed) + GRACE),
            Seen { requested: false, .. } => (Late::Request, self.first_request),
            _ => match self.idle {
                Some(idle) => (Late::Idle, seen.changed + idle),
                None => return Verdict::LookAt(age + SELDOM),
            },
        };
        match late {
            _ if age < due => Verdict::LookAt(due),
            Late::Request | Late::Idle => Verdict::Tell(late),
            Late::Answer | Late::Going => Verdict::Close(late),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn secs(secs: u64) -> Duration {
        Duration::from_secs(secs)
    }

    const GRPC: Deadlines = Deadlines {
        first_request: secs(10),
        idle: Some(secs(600)),
        answer: None,
        message: secs(30),
    };
    const SILENT: Seen = Seen {
        requested: false,
        answering: 0,
        changed: Duration::ZERO,
        told: None,
    };

    #[test]
    fn who_asks_nothing_is_told_to_go_and_then_closed() {
        assert_eq!(GRPC.judge(SILENT, secs(0)), Verdict::LookAt(secs(10)));
        assert_eq!(GRPC.judge(SILENT, secs(10)), Verdict::Tell(Late::Request));
        let told = Seen {
            told: Some(secs(10)),
            ..SILENT
        };
        assert_eq!(GRPC.judge(told, secs(10)), Verdict::LookAt(secs(11)));
        assert_eq!(GRPC.judge(told, secs(11)), Verdict::Close(Late::Going));
    }

    #[test]
    fn a_stream_may_take_for_ever_even_after_its_connection_was_told_to_go() {
        let fetching = Seen {
            requested: true,
            answering: 1,
            changed: secs(3),
            told: None,
        };
        let told = Seen {
            told: Some(secs(9)),
            ..fetching
        };
        for age in [secs(3), secs(700), secs(1_000_000)] {
            assert_eq!(GRPC.judge(fetching, age), Verdict::LookAt(age + SELDOM));
            assert_eq!(GRPC.judge(told, age), Verdict::LookAt(age + GRACE));
        }
    }

    #[test]
    fn an_idle_connection_goes_after_its_last_answer() {
        let idle = Seen {
            requested: true,
            answering: 0,
            changed: secs(100),
            told: None,
        };
        assert_eq!(GRPC.judge(idle, secs(699)), Verdict::LookAt(secs(700)));
        assert_eq!(GRPC.judge(idle, secs(700)), Verdict::Tell(Late::Idle));
        let peers = Deadlines { idle: None, ..GRPC };
        assert_eq!(peers.judge(idle, secs(700)), Verdict::LookAt(secs(700) + SELDOM));
    }

    #[test]
    fn who_does_not_take_an_answer_is_closed_where_answers_are_short() {
        let http = Deadlines {
            answer: Some(secs(30)),
            ..GRPC
        };
        let asked = Seen {
            requested: true,
            answering: 1,
            changed: secs(5),
            told: None,
        };
        assert_eq!(http.judge(asked, secs(34)), Verdict::LookAt(secs(35)));
        assert_eq!(http.judge(asked, secs(35)), Verdict::Close(Late::Answer));
    }
}
