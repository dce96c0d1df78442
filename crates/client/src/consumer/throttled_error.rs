//! Rate limit for an error that is returned to the application repeatedly.
//!
//! An application that polls in a loop and only logs errors must not use up a core. The first call
//! gets the error immediately. Later calls get it with a growing delay of up to one second.

use tokio::time::Instant;

use crate::error::Error;

/// An error, and the earliest time at which it may be reported again.
#[derive(Debug)]
pub(super) struct ThrottledError {
    error: Error,
    reports: u32,
    not_before: Option<Instant>,
}

impl ThrottledError {
    pub(super) fn new(error: Error) -> Self {
        Self {
            error,
            reports: 0,
            not_before: None,
        }
    }

    pub(super) fn error(&self) -> &Error {
        &self.error
    }

    /// Replaces the error. If the new error has the same kind as the old one, the current delay
    /// stays in effect. Otherwise the new error is reported immediately.
    pub(super) fn renew(&mut self, error: Error) {
        if self.error.kind() == error.kind() {
            self.error = error;
        } else {
            *self = Self::new(error);
        }
    }

    /// Returns the time at which the error may be reported again, or `None` if it may be reported
    /// now.
    pub(super) fn waits_until(&self, now: Instant) -> Option<Instant> {
        self.not_before.filter(|at| *at > now)
    }

    /// Returns the error if it may be reported now.
    pub(super) fn report(&mut self, now: Instant) -> Option<Error> {
        if self.waits_until(now).is_some() {
            return None;
        }
        self.reports = self.reports.saturating_add(1);
        self.not_before = Some(now + crate::backoff::after(self.reports));
        Some(self.error.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::error::ErrorKind;

    #[tokio::test(start_paused = true)]
    async fn error_repeats_with_backoff_up_to_one_second() {
        let mut repeated = ThrottledError::new(Error::new(ErrorKind::Closed, "over"));
        let (began, mut now, mut reports) = (Instant::now(), Instant::now(), Vec::new());
        while reports.len() < 9 {
            match repeated.waits_until(now) {
                Some(at) => now = at,
                None => {
                    assert!(repeated.report(now).is_some());
                    assert!(repeated.report(now).is_none());
                    reports.push((now - began).as_millis());
                }
            }
        }
        assert_eq!(reports, [0, 20, 60, 140, 300, 620, 1260, 2260, 3260]);
    }

    #[tokio::test(start_paused = true)]
    async fn only_different_error_kind_resets_backoff() {
        let now = Instant::now();
        let mut repeated = ThrottledError::new(Error::new(ErrorKind::Closed, "over"));
        assert!(repeated.report(now).is_some());
        repeated.renew(Error::new(ErrorKind::Closed, "over, still"));
        assert!(repeated.report(now).is_none());
        repeated.renew(Error::new(ErrorKind::Corrupt, "damaged"));
        assert_eq!(repeated.report(now).unwrap().kind(), ErrorKind::Corrupt);
    }
}
