//! Tracks how far a coordinator must replay its partition, and decides whether the coordinator
//! reloads or stops after a log error.

use std::time::Duration;

use tidelog_types::mutant::{self, Mutant};
use tidelog_types::{ErrorCode, Offset, Refusal};

use crate::NotServed;
use crate::loading::Loader;

/// Maximum pause between load attempts.
const MAX_PAUSE: Duration = Duration::from_secs(1);
/// Minimum pause between load attempts. A load usually fails because the broker was elected just
/// before it is allowed to serve.
const MIN_PAUSE: Duration = Duration::from_millis(20);

/// State that lasts for one leader epoch of a coordinator's partition, across all attempts to load
/// and serve.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Leadership {
    replay_until: Offset,
    pause: Duration,
    /// The pause between load attempts has reached its maximum.
    is_stuck: bool,
}

impl Leadership {
    /// Creates the state of a leadership that began when the log end was `start_offset`.
    pub const fn new(start_offset: Offset) -> Self {
        Self {
            replay_until: start_offset,
            pause: MIN_PAUSE,
            is_stuck: false,
        }
    }

    /// Returns the offset up to which the log must be replayed.
    pub const fn replay_until(&self) -> Offset {
        self.replay_until
    }

    /// Starts a replay from the beginning of the partition.
    pub const fn load(&self) -> Loader {
        Loader::new(self.replay_until)
    }

    /// Records that the replay is complete, and resets the retry pause.
    pub const fn loaded(&mut self) {
        self.pause = MIN_PAUSE;
        self.is_stuck = false;
    }

    /// Returns why requests are refused during a load.
    ///
    /// A broker whose log keeps refusing the load may be cut off, and so may not know that another
    /// has taken over. Its clients must look for the coordinator again, instead of waiting here.
    pub const fn while_loading(&self) -> NotServed {
        if self.is_stuck {
            NotServed::NotHere
        } else {
            NotServed::Loading
        }
    }

    /// Handles a read that the log refused during loading. Returns the pause before the next
    /// attempt, or `None` if the leadership has ended.
    pub fn load_failed(&mut self, error: &Refusal) -> Option<Duration> {
        let pause = is_transient(error).then_some(self.pause)?;
        self.is_stuck = pause == MAX_PAUSE;
        self.pause = (pause * 2).min(MAX_PAUSE);
        Some(pause)
    }

    /// Handles an error from the log while the coordinator was serving. `log_end` is the end offset
    /// of the coordinator's last append. Returns true if the coordinator should reload, or false if
    /// the broker no longer leads the partition.
    ///
    /// The reload also replays the records appended in this leader epoch, once they are replicated.
    pub fn interrupted(&mut self, error: &Refusal, log_end: Offset) -> bool {
        if !mutant::is_on(Mutant::ForgetOwnAppends) {
            self.replay_until = self.replay_until.max(log_end);
        }
        is_transient(error)
    }
}

/// True if the error may clear within the same leader epoch. Fencing by a newer epoch is final.
fn is_transient(error: &Refusal) -> bool {
    error.code.is_retriable() && error.code != ErrorCode::FencedLeaderEpoch
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    fn log_error(code: ErrorCode) -> Refusal {
        Refusal::new(code, "the log says so")
    }

    #[test]
    fn transient_error_leads_to_reload() {
        for code in [
            ErrorCode::NotLeaderOrFollower,
            ErrorCode::UnknownLeaderEpoch,
            ErrorCode::NotEnoughReplicas,
            ErrorCode::DiskFull,
        ] {
            let mut leadership = Leadership::new(Offset(3));
            assert!(leadership.interrupted(&log_error(code), Offset(7)), "{code}");
        }
        for code in [ErrorCode::FencedLeaderEpoch, ErrorCode::CorruptMessage] {
            let mut leadership = Leadership::new(Offset(3));
            assert!(!leadership.interrupted(&log_error(code), Offset(7)), "{code}");
            assert_eq!(leadership.load_failed(&log_error(code)), None, "{code}");
        }
    }

    #[test]
    fn load_backoff_grows_and_resets_after_success() {
        let mut leadership = Leadership::new(Offset(3));
        let error = log_error(ErrorCode::NotLeaderOrFollower);
        let millis: Vec<_> = std::iter::repeat_with(|| leadership.load_failed(&error))
            .take(8)
            .map(|pause| pause.map(|pause| pause.as_millis()))
            .collect();
        assert_eq!(
            millis,
            [20, 40, 80, 160, 320, 640, 1000, 1000].map(Some),
            "milliseconds"
        );
        leadership.loaded();
        assert_eq!(leadership.load_failed(&error), Some(MIN_PAUSE));
    }

    #[test]
    fn clients_are_sent_away_once_the_load_keeps_failing() {
        let mut leadership = Leadership::new(Offset(3));
        let error = log_error(ErrorCode::NotLeaderOrFollower);
        while leadership.load_failed(&error) < Some(MAX_PAUSE) {
            assert_matches!(leadership.while_loading(), NotServed::Loading);
        }
        assert_matches!(leadership.while_loading(), NotServed::NotHere);
        leadership.loaded();
        assert_matches!(leadership.while_loading(), NotServed::Loading);
    }

    #[test]
    fn own_appends_are_replayed_after_interruption() {
        let mut leadership = Leadership::new(Offset(3));
        let error = log_error(ErrorCode::NotLeaderOrFollower);
        leadership.interrupted(&error, Offset(7));
        assert_eq!(leadership.replay_until(), Offset(7));
        leadership.interrupted(&error, Offset(7));
        assert_eq!(leadership.load(), Loader::new(Offset(7)));
    }
}
