//! The broker's part in the rates of queues, which their coordinators count.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::{StreamExt as _, stream};
use tidelog_cluster::queue::QueueImage;
use tidelog_share::report::Period;
use tidelog_share::{Coordinator, DropReason, Reply, Request};
use tidelog_types::{Isolation, QueueId};

use super::QueueService;
use crate::ticks;

/// Interval at which the logs of queues with a long backlog are looked up.
const INTERVAL: Duration = Duration::from_secs(1);
/// Time that coordinators and leaders get to answer.
const TIMEOUT: Duration = Duration::from_secs(1);
/// Number of reports that are under way at once.
const CONCURRENCY: usize = 32;

impl QueueService {
    /// Returns a queue's last minutes, or nothing if its coordinator does not answer.
    pub(super) async fn history(&self, queue: QueueId) -> Vec<Period> {
        let coordinators = self.shared.dispatcher.coordinators();
        match coordinators.decide(queue, Request::History, TIMEOUT).await {
            Ok(Reply::History(periods)) => periods,
            _ => Vec::new(),
        }
    }

    /// Counts a dropped copy at its queue's coordinator, or else among this broker's losses.
    pub(in crate::service) async fn count_refused(&self, queue: &QueueImage) {
        let coordinators = self.shared.dispatcher.coordinators();
        if coordinators
            .decide(queue.id, Request::CountRefused(1), TIMEOUT)
            .await
            .is_err()
        {
            self.losses()
                .note(queue.name.as_str(), DropReason::CopyRefused, 1);
        }
    }

    /// Reports new records to this broker's queues that have stopped scanning. It never returns.
    pub(in crate::service) async fn watch_logs(&self) {
        let mut ticks = ticks::every(INTERVAL);
        loop {
            ticks.tick().await;
            self.report_log_ends().await;
        }
    }

    async fn report_log_ends(&self) {
        let (coordinators, image) = (self.shared.dispatcher.coordinators(), self.image());
        if image.queues.is_empty() {
            return;
        }
        let unwatched = coordinators.read_own(Coordinator::unwatched, TIMEOUT).await;
        let topics: BTreeSet<_> = unwatched
            .iter()
            .map(|(place, _)| place.partition.topic_id)
            .collect();
        if topics.is_empty() {
            return;
        }
        let logs = self
            .readable_of(Isolation::Committed, &image, topics, TIMEOUT)
            .await;
        let mut grown = BTreeMap::<_, Vec<_>>::new();
        for (place, known) in unwatched {
            if let Some(log) = logs.get(&place.partition).filter(|log| Some(log.end) > known) {
                grown
                    .entry(place.queue)
                    .or_default()
                    .push((place.partition, log.end));
            }
        }
        // After a failure, the next round reports the same growth.
        stream::iter(grown)
            .for_each_concurrent(CONCURRENCY, |(queue, ends)| async move {
                let _ = coordinators.decide(queue, Request::LogEnds(ends), TIMEOUT).await;
            })
            .await;
    }
}
