//! Rate limit for an error that is returned to the application repeatedly.
//!
//! An application that polls in a loop and only logs errors must not use up a core. The first call
//! gets the error immediately. Later calls get it with a growing delay of up to one second.

use tokio::time::Instant;

use crate::error::Error;

/// An error, and the earliest time at which it may be reported again.
#[derive(Debug)]
pub(super) struct Repeated {
    error: Error,
    told: u32,
    not_before: Option<Instant>,
}

impl Repeated {
    pub(super) fn new(error: Error) -> Self {
        Self {
            error,
            told: 0,
            not_before: None,
        }
    }

    pub(super) fn error(&self) -> &Error {
        &self.error
    }

    /// Replaces the error. An error of the same kind keeps the current delay. An error of another
    /// kind is reported immediately.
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
    pub(super) fn tell(&mut self, now: Instant) -> Option<Error> {
        if self.waits_until(now).is_some() {
            return None;
        }
        self.told = self.told.saturating_add(1);
        self.not_before = Some(now + crate::backoff::after(self.told));
        Some(self.error.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::error::ErrorKind;

    #[tokio::test(start_paused = true)]
    async fn it_is_told_at_once_and_then_at_a_pace_that_slows_down_to_one_a_second() {
        let mut repeated = Repeated::new(Error::new(ErrorKind::Closed, "over"));
        let (began, mut now, mut told) = (Instant::now(), Instant::now(), Vec::new());
        while told.len() < 9 {
            match repeated.waits_until(now) {
                Some(at) => now = at,
                None => {
                    assert!(repeated.tell(now).is_some());
                    assert!(repeated.tell(now).is_none());
                    told.push((now - began).as_millis());
                }
            }
        }
        assert_eq!(told, [0, 20, 60, 140, 300, 620, 1260, 2260, 3260]);
    }

    #[tokio::test(start_paused = true)]
    async fn the_same_trouble_keeps_its_pace_and_other_trouble_does_not() {
        let now = Instant::now();
        let mut repeated = Repeated::new(Error::new(ErrorKind::Closed, "over"));
        assert!(repeated.tell(now).is_some());
        repeated.renew(Error::new(ErrorKind::Closed, "over, still"));
        assert!(repeated.tell(now).is_none());
        repeated.renew(Error::new(ErrorKind::Corrupt, "damaged"));
        assert_eq!(repeated.tell(now).unwrap().kind(), ErrorKind::Corrupt);
    }
}
