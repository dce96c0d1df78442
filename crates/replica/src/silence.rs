//! Detects brokers that go silent on their replication streams.

use std::collections::BTreeSet;
use std::time::Duration;

use tidelog_types::BrokerId;

/// Detects when a broker goes silent. Idle partitions do not request ticks, so their leaders would
/// keep that broker in the ISR. When this fires, every partition needs one tick.
#[derive(Debug, Default)]
pub struct Silence {
    silent: BTreeSet<BrokerId>,
}

impl Silence {
    /// True if a broker has gone silent since the last call, meaning that its last sign of life is
    /// older than `lag_time_max`. `last_seen` lists every broker with the time of its last sign of
    /// life.
    pub fn begins(
        &mut self,
        heard: impl IntoIterator<Item = (BrokerId, Duration)>,
        lag_time_max: Duration,
        now: Duration,
    ) -> bool {
        let mut begins = false;
        for (broker, heard) in heard {
            if now.saturating_sub(heard) > lag_time_max {
                begins |= self.silent.insert(broker);
            } else {
                self.silent.remove(&broker);
            }
        }
        begins
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_silence_is_told_once() {
        let [one, two] = [1, 2].map(|broker| BrokerId::new(broker).unwrap());
        let at = Duration::from_secs;
        let mut silence = Silence::default();
        let mut begins = |heard: [u64; 2], now| {
            let heard = [(one, at(heard[0])), (two, at(heard[1]))];
            silence.begins(heard, at(10), at(now))
        };
        assert!(!begins([0, 0], 10));
        assert!(begins([0, 5], 11));
        assert!(!begins([0, 5], 12), "it was told");
        assert!(begins([0, 5], 16), "the other one");
        assert!(!begins([17, 5], 17));
        assert!(begins([17, 5], 28), "silent once more");
    }
}
