//! Logs when a broker stops or resumes responding to Raft's calls, instead of logging every
//! failure.

use std::collections::BTreeSet;
use std::fmt::Display;

use parking_lot::Mutex;
use tidelog_types::BrokerId;

/// The set of brokers whose most recent call failed.
#[derive(Debug, Default)]
pub(crate) struct Reach {
    silent: Mutex<BTreeSet<BrokerId>>,
}

impl Reach {
    /// Records the outcome of a call to `broker`. Returns true if it differs from the previous
    /// outcome.
    pub(crate) fn note<E: Display>(&self, broker: BrokerId, outcome: Result<(), &E>) -> bool {
        let mut silent = self.silent.lock();
        match outcome {
            Ok(()) => {
                let changed = silent.remove(&broker);
                if changed {
                    tracing::info!(peer = broker.get(), "broker {broker} is reachable again");
                }
                changed
            }
            Err(error) => {
                let changed = silent.insert(broker);
                if changed {
                    tracing::warn!(
                        peer = broker.get(),
                        error = error.to_string(),
                        "this broker's metadata requests to broker {broker} are failing"
                    );
                }
                changed
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeated_failure_is_logged_once() {
        let (reach, two, three) = (
            Reach::default(),
            BrokerId::new(2).unwrap(),
            BrokerId::new(3).unwrap(),
        );
        assert!(!reach.note::<&str>(two, Ok(())), "it always answered");
        assert!(reach.note(two, Err(&"refused")));
        for _ in 0..100 {
            assert!(!reach.note(two, Err(&"refused")));
        }
        assert!(reach.note(three, Err(&"refused")));
        assert!(reach.note::<&str>(two, Ok(())));
        assert!(!reach.note::<&str>(two, Ok(())));
    }
}
