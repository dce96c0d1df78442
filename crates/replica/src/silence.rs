//! Detects brokers that go silent on their replication streams.

use std::collections::BTreeSet;
use std::time::Duration;

use tidelog_types::BrokerId;

/// Detects when a broker stops sending messages. Idle partitions get no timer ticks, so without
/// this detector their leaders would keep the silent broker in the ISR. When a broker goes silent,
/// the driver must tick every partition once.
#[derive(Debug, Default)]
pub struct SilenceDetector {
    silent: BTreeSet<BrokerId>,
}

impl SilenceDetector {
    /// True if any broker has gone silent since the last call. A broker is silent if its last
    /// message is older than `lag_time_max`. `last_seen` lists every broker with the time of its
    /// last message.
    pub fn begins(
        &mut self,
        last_seen: impl IntoIterator<Item = (BrokerId, Duration)>,
        lag_time_max: Duration,
        now: Duration,
    ) -> bool {
        let mut begins = false;
        for (broker, last_seen) in last_seen {
            if now.saturating_sub(last_seen) > lag_time_max {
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
    fn each_silence_is_reported_once() {
        let [one, two] = [1, 2].map(|broker| BrokerId::new(broker).unwrap());
        let at = Duration::from_secs;
        let mut silence = SilenceDetector::default();
        let mut begins = |last_seen: [u64; 2], now| {
            let last_seen = [(one, at(last_seen[0])), (two, at(last_seen[1]))];
            silence.begins(last_seen, at(10), at(now))
        };
        assert!(!begins([0, 0], 10));
        assert!(begins([0, 5], 11));
        assert!(!begins([0, 5], 12), "it was told");
        assert!(begins([0, 5], 16), "the other one");
        assert!(!begins([17, 5], 17));
        assert!(begins([17, 5], 28), "silent once more");
    }
}
