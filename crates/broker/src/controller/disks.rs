//! Drives the metadata leader's slow disk detection ([`tidelog_cluster::slow`]). Brokers report
//! their sync latency. A broker whose disk delays the other brokers is marked as slow, and steps
//! down if it is the metadata leader.

use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tidelog_cluster::command::MarkBroker;
use tidelog_cluster::ids::BrokerIncarnation;
use tidelog_cluster::slow::{CHECK_INTERVAL, SyncTimes, Verdict};
use tidelog_cluster::{Command, DiskPace};
use tidelog_metadata::{Metadata, MetadataLeader};
use tidelog_types::BrokerId;
use tidelog_types::advice::HasAdvice;

use super::PROPOSE_TIMEOUT;
use crate::ticks;

/// Sync latencies that brokers reported while this broker was the metadata leader.
#[derive(Debug)]
pub(super) struct Disks {
    origin: Instant,
    times: Mutex<SyncTimes>,
}

impl Disks {
    pub(super) fn new() -> Self {
        Self {
            origin: Instant::now(),
            times: Mutex::default(),
        }
    }

    /// Records the median sync latency from a heartbeat. 0 means that there were no syncs.
    pub(super) fn record(&self, broker: BrokerId, median_us: u64) {
        if median_us > 0 {
            let median = Duration::from_micros(median_us);
            self.times.lock().reported(broker, median, self.origin.elapsed());
        }
    }

    /// Checks for slow disks whenever this broker is the metadata leader, until the future is
    /// dropped. `slow` is the status given to a broker whose disk is found to be slow.
    pub(super) async fn monitor(&self, metadata: Metadata, slow: DiskPace) {
        let mut checks = ticks::every(CHECK_INTERVAL);
        let mut leadership: Option<MetadataLeader> = None;
        loop {
            checks.tick().await;
            let now = metadata.leader().filter(|_| metadata.is_leader());
            if now != leadership {
                *self.times.lock() = SyncTimes::default();
                leadership = now;
            }
            if leadership.is_none() {
                continue;
            }
            let image = metadata.image();
            let is_slow = image
                .broker(metadata.broker())
                .is_some_and(|me| me.disk.is_slow());
            // A metadata leader with a slow disk steps down, unless it is the only voter. In that
            // case it stays leader and keeps checking the other brokers.
            if is_slow && metadata.voters().len() > 1 {
                metadata.abdicate("its disk is slower than the other brokers' disks");
                continue;
            }
            let verdict = self.times.lock().check(&image, self.origin.elapsed());
            if let Some(verdict) = verdict {
                mark(&metadata, verdict, slow).await;
            }
        }
    }
}

async fn mark(metadata: &Metadata, verdict: Verdict, slow: DiskPace) {
    let (broker, disk) = match verdict {
        Verdict::Slow { broker, .. } => (broker, slow),
        Verdict::Healthy(broker) => (broker, DiskPace::Healthy),
    };
    let Some(epoch) = metadata.image().broker(broker).map(|known| known.epoch) else {
        return;
    };
    if let Verdict::Slow { median, others, .. } = verdict {
        let (median_ms, others_ms) = (median.as_millis(), others.as_millis());
        tracing::warn!(
            "broker {broker} has a slow disk: an fsync takes {median_ms} ms, compared with {others_ms} ms \
             on other brokers; moving partition leaderships off broker {broker} until the disk recovers"
        );
    } else {
        tracing::warn!("the disk of broker {broker} is no longer slow");
    }
    let command = Command::MarkBroker(MarkBroker {
        broker: BrokerIncarnation { broker, epoch },
        disk,
    });
    match metadata.propose(command, PROPOSE_TIMEOUT).await {
        Ok(outcome) => {
            metadata.wait_for_index(outcome.index).await;
        }
        Err(error) => {
            let state = if disk.is_slow() {
                "is slow"
            } else {
                "has recovered"
            };
            tracing::warn!(
                %broker,
                error = error.fact(),
                "the disk of broker {broker} {state}, but that could not be saved in the cluster metadata, \
                 so no partition leaderships move yet"
            );
        }
    }
}
