//! Tracks how far a coordinator must replay its partition, and whether a log error leads to a
//! reload or ends the leadership.

use std::time::Duration;

use tidelog_types::mutant::{self, Mutant};
use tidelog_types::{ErrorCode, Offset, Refusal};

use crate::loading::Loading;

/// Maximum pause between load attempts.
pub const LONGEST_PAUSE: Duration = Duration::from_secs(1);
/// Minimum pause between load attempts. A load usually fails because the broker was elected just
/// before it is allowed to serve.
const SHORTEST_PAUSE: Duration = Duration::from_millis(20);

/// State of one leadership of a coordinator's partition, kept across all attempts to load and
/// serve.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Leadership {
    replay_until: Offset,
    pause: Duration,
}

impl Leadership {
    /// Creates the state of a leadership that began when the log end was `start_offset`.
    pub const fn new(start_offset: Offset) -> Self {
        Self {
            replay_until: start_offset,
            pause: SHORTEST_PAUSE,
        }
    }

    /// Returns the offset up to which the log must be replayed.
    pub const fn replay_until(&self) -> Offset {
        self.replay_until
    }

    /// Starts a replay from the beginning of the partition.
    pub const fn load(&self) -> Loading {
        Loading::new(self.replay_until)
    }

    /// Records that the replay is complete, and resets the retry pause.
    pub const fn loaded(&mut self) {
        self.pause = SHORTEST_PAUSE;
    }

    /// Handles a read that the log refused during loading. Returns the pause before the next
    /// attempt, or `None` if the leadership has ended.
    pub fn load_failed(&mut self, error: &Refusal) -> Option<Duration> {
        let pause = may_pass(error).then_some(self.pause)?;
        self.pause = (pause * 2).min(LONGEST_PAUSE);
        Some(pause)
    }

    /// Handles an error from the log while the coordinator was serving. `log_end` is the end of its
    /// last append. Returns true if it should reload, false if the leadership has ended.
    ///
    /// The reload also replays the records appended during this leadership, once they are
    /// replicated.
    pub fn interrupted(&mut self, error: &Refusal, log_end: Offset) -> bool {
        if !mutant::is_on(Mutant::ForgetOwnAppends) {
            self.replay_until = self.replay_until.max(log_end);
        }
        may_pass(error)
    }
}

/// True if the error may clear within the same leader epoch. Fencing by a newer epoch is final.
fn may_pass(error: &Refusal) -> bool {
    error.code.is_retriable() && error.code != ErrorCode::FencedLeaderEpoch
}

#[cfg(test)]
mod tests {
    use super::*;

    fn log_says(code: ErrorCode) -> Refusal {
        Refusal::new(code, "the log says so")
    }

    #[test]
    fn what_may_pass_in_this_epoch_leads_back_to_loading() {
        for code in [
            ErrorCode::NotLeaderOrFollower,
            ErrorCode::UnknownLeaderEpoch,
            ErrorCode::NotEnoughReplicas,
            ErrorCode::DiskFull,
        ] {
            let mut leadership = Leadership::new(Offset(3));
            assert!(leadership.interrupted(&log_says(code), Offset(7)), "{code}");
        }
        for code in [ErrorCode::FencedLeaderEpoch, ErrorCode::CorruptMessage] {
            let mut leadership = Leadership::new(Offset(3));
            assert!(!leadership.interrupted(&log_says(code), Offset(7)), "{code}");
            assert_eq!(leadership.load_failed(&log_says(code)), None, "{code}");
        }
    }

    #[test]
    fn pauses_between_loads_grow_to_a_second_and_begin_anew_after_a_success() {
        let mut leadership = Leadership::new(Offset(3));
        let error = log_says(ErrorCode::NotLeaderOrFollower);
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
        assert_eq!(leadership.load_failed(&error), Some(SHORTEST_PAUSE));
    }

    #[test]
    fn what_was_appended_in_this_leadership_is_replayed_after_an_interruption() {
        let mut leadership = Leadership::new(Offset(3));
        let error = log_says(ErrorCode::NotLeaderOrFollower);
        leadership.interrupted(&error, Offset(7));
        assert_eq!(leadership.replay_until(), Offset(7));
        leadership.interrupted(&error, Offset(7));
        assert_eq!(leadership.load(), Loading::new(Offset(7)));
    }
}
