//! Timeout rules for connections, independent of a clock.
//!
//! - A connection must make its first request within a timeout. Sending only part of a request does
//!   not extend that timeout.
//! - After its first request, a connection may be idle up to the idle timeout. Then it is shut down
//!   gracefully and closed. In HTTP/2 this uses GOAWAY, which loses no request in flight.
//! - A partially received message must be completed within a timeout, or its request fails
//!   ([`super::received`]).
//! - At a secure broker, a client must also log in within a timeout, whatever else it sends.
//! - A connection stays open while a request is in flight, which for a stream may be forever. A
//!   listener can limit this with a response timeout.

use std::time::Duration;

/// The timeouts of a connection.
#[derive(Debug, Clone, Copy)]
pub struct Deadlines {
    /// Time allowed between accepting the connection and its first request.
    pub first_request: Duration,
    /// Time allowed for the TLS handshake, from its first byte.
    pub handshake: Duration,
    /// Time allowed between accepting the connection and its login. `None` if it needs no login.
    pub login: Option<Duration>,
    /// Time allowed with no request in flight. `None` means no limit.
    pub idle: Option<Duration>,
    /// While requests are in flight, the maximum time that may pass without a request starting or
    /// finishing. `None` means no limit.
    pub response: Option<Duration>,
    /// Time allowed for the rest of a partially received message.
    pub message: Duration,
}

/// Grace period for a connection to close itself during a graceful shutdown. It starts once no
/// request is in flight.
const GRACE: Duration = Duration::from_secs(1);
/// Interval for checking a connection that has no deadline.
const RECHECK_INTERVAL: Duration = Duration::from_mins(1);

/// A connection's activity so far. Times are measured from the moment the connection was accepted.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Activity {
    /// True if the connection has made a request.
    pub(super) requested: bool,
    /// True if the connection needs a login and has none yet.
    pub(super) awaits_login: bool,
    /// Number of requests in flight.
    pub(super) in_flight: usize,
    /// Last time a request started or ended.
    pub(super) changed: Duration,
    /// Time at which the graceful shutdown started.
    pub(super) shutdown_at: Option<Duration>,
}

/// The action to take on a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verdict {
    /// Do nothing, and check again when the connection has this age.
    CheckAt(Duration),
    /// Start a graceful shutdown.
    Shutdown(TimeoutKind),
    /// Close the connection immediately.
    Close(TimeoutKind),
}

/// The timeout that a connection exceeded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum TimeoutKind {
    /// The client did not send its first request in time.
    Request,
    /// The client did not log in in time.
    Login,
    /// The client sent no further request within the idle timeout.
    Idle,
    /// The client did not read its response in time.
    Response,
    /// The client did not close the connection after a graceful shutdown.
    Shutdown,
}

impl Deadlines {
    /// Returns the age at which a new connection must first be checked.
    pub(super) fn first_check(&self) -> Duration {
        self.login
            .map_or(self.first_request, |login| login.min(self.first_request))
    }

    /// Returns the action for a connection with this activity and age.
    pub(super) fn check(&self, activity: Activity, age: Duration) -> Verdict {
        match (
            self.login.filter(|_| activity.awaits_login),
            self.check_requests(activity, age),
        ) {
            (Some(login), _) if age >= login => Verdict::Close(TimeoutKind::Login),
            (Some(login), Verdict::CheckAt(due)) => Verdict::CheckAt(due.min(login)),
            (_, verdict) => verdict,
        }
    }

    fn check_requests(&self, activity: Activity, age: Duration) -> Verdict {
        let (late, due) = match activity {
            Activity { in_flight: 1.., .. } => match self.response {
                Some(response) => (TimeoutKind::Response, activity.changed + response),
                None => {
                    return Verdict::CheckAt(age + activity.shutdown_at.map_or(RECHECK_INTERVAL, |_| GRACE));
                }
            },
            Activity {
                shutdown_at: Some(shutdown_at),
                ..
            } => (TimeoutKind::Shutdown, shutdown_at.max(activity.changed) + GRACE),
            Activity { requested: false, .. } => (TimeoutKind::Request, self.first_request),
            _ => match self.idle {
                Some(idle) => (TimeoutKind::Idle, activity.changed + idle),
                None => return Verdict::CheckAt(age + RECHECK_INTERVAL),
            },
        };
        match late {
            _ if age < due => Verdict::CheckAt(due),
            TimeoutKind::Request | TimeoutKind::Idle => Verdict::Shutdown(late),
            TimeoutKind::Login | TimeoutKind::Response | TimeoutKind::Shutdown => Verdict::Close(late),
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
        handshake: Duration::from_secs(10),
        login: None,
        first_request: secs(10),
        idle: Some(secs(600)),
        response: None,
        message: secs(30),
    };
    const SILENT: Activity = Activity {
        awaits_login: false,
        requested: false,
        in_flight: 0,
        changed: Duration::ZERO,
        shutdown_at: None,
    };

    #[test]
    fn connection_without_request_is_shut_down_then_closed() {
        assert_eq!(GRPC.check(SILENT, secs(0)), Verdict::CheckAt(secs(10)));
        assert_eq!(
            GRPC.check(SILENT, secs(10)),
            Verdict::Shutdown(TimeoutKind::Request)
        );
        let shutdown_at = Activity {
            shutdown_at: Some(secs(10)),
            ..SILENT
        };
        assert_eq!(GRPC.check(shutdown_at, secs(10)), Verdict::CheckAt(secs(11)));
        assert_eq!(
            GRPC.check(shutdown_at, secs(11)),
            Verdict::Close(TimeoutKind::Shutdown)
        );
    }

    #[test]
    fn stream_may_outlive_graceful_shutdown() {
        let fetching = Activity {
            awaits_login: false,
            requested: true,
            in_flight: 1,
            changed: secs(3),
            shutdown_at: None,
        };
        let shutdown_at = Activity {
            shutdown_at: Some(secs(9)),
            ..fetching
        };
        for age in [secs(3), secs(700), secs(1_000_000)] {
            assert_eq!(
                GRPC.check(fetching, age),
                Verdict::CheckAt(age + RECHECK_INTERVAL)
            );
            assert_eq!(GRPC.check(shutdown_at, age), Verdict::CheckAt(age + GRACE));
        }
    }

    #[test]
    fn idle_timeout_runs_from_last_response() {
        let idle = Activity {
            awaits_login: false,
            requested: true,
            in_flight: 0,
            changed: secs(100),
            shutdown_at: None,
        };
        assert_eq!(GRPC.check(idle, secs(699)), Verdict::CheckAt(secs(700)));
        assert_eq!(GRPC.check(idle, secs(700)), Verdict::Shutdown(TimeoutKind::Idle));
        let peers = Deadlines { idle: None, ..GRPC };
        assert_eq!(
            peers.check(idle, secs(700)),
            Verdict::CheckAt(secs(700) + RECHECK_INTERVAL)
        );
    }

    #[test]
    fn unread_response_closes_connection_after_timeout() {
        let http = Deadlines {
            response: Some(secs(30)),
            ..GRPC
        };
        let busy = Activity {
            awaits_login: false,
            requested: true,
            in_flight: 1,
            changed: secs(5),
            shutdown_at: None,
        };
        assert_eq!(http.check(busy, secs(34)), Verdict::CheckAt(secs(35)));
        assert_eq!(http.check(busy, secs(35)), Verdict::Close(TimeoutKind::Response));
    }

    #[test]
    fn requests_do_not_extend_the_time_to_log_in() {
        let limit = Duration::from_secs(30);
        let secure = Deadlines {
            login: Some(limit),
            ..GRPC
        };
        let streaming = Activity {
            requested: true,
            in_flight: 1,
            ..SILENT
        };
        let anonymous = Activity {
            awaits_login: true,
            ..streaming
        };
        assert_eq!(secure.check(anonymous, limit / 2), Verdict::CheckAt(limit));
        assert_eq!(secure.check(anonymous, limit), Verdict::Close(TimeoutKind::Login));
        assert_eq!(
            secure.check(streaming, limit),
            Verdict::CheckAt(limit + RECHECK_INTERVAL)
        );
    }
}
