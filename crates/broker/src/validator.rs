//! Validates the records of produced batches before they are stored, without blocking other tasks.
//!
//! A typical batch takes microseconds and is checked inline. A large batch is checked in steps,
//! yielding to other tasks in between. At most `MAX_CONCURRENT_LARGE` large batches are checked at
//! a time, because each may hold up to [`tidelog_record::DEFAULT_OPENED_BYTES`] of decompressed
//! data. The requests of one stream are checked one after another, so their batches keep their
//! order.
//!
//! A topic with a schema check has its batches checked by the registry, under the same limit.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use futures::TryFutureExt as _;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use tidelog_cluster::TopicImage;
use tidelog_record::{Batch, CheckProgress};
use tidelog_registry::{Registry, TopicRules};
use tidelog_types::{ErrorCode, Refusal, TopicId};
use tokio::sync::Semaphore;
use tokio::time::Instant;

use crate::metrics::Metrics;

/// Decompressed bytes checked per step. This takes well under a millisecond.
const STEP_BYTES: usize = 256 * 1024;
/// Maximum number of multi-step batches checked concurrently.
const MAX_CONCURRENT_LARGE: usize = 4;
/// Minimum time between two log lines about the refused records of one topic.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// One broker's validator for produced batches.
pub struct BatchValidator {
    large: Arc<Semaphore>,
    registry: Arc<Registry>,
    refused_records: Counter,
    /// The topics whose refusals were logged within the last `LOG_INTERVAL`.
    logged: Mutex<HashMap<TopicId, Instant>>,
}

impl BatchValidator {
    pub(crate) fn new(registry: Arc<Registry>, metrics: &Metrics) -> Self {
        let refused_records = Counter::default();
        let help = "Records that a topic with a schema check has refused";
        metrics.register("schema_refused_records", help, refused_records.clone());
        Self {
            large: Arc::new(Semaphore::new(MAX_CONCURRENT_LARGE)),
            registry,
            refused_records,
            logged: Mutex::default(),
        }
    }

    /// Validates a client's batch, and returns it as it will be stored. `since` is when its request
    /// arrived.
    pub(crate) async fn check(
        &self,
        topic: &TopicImage,
        batch: Batch,
        since: Instant,
    ) -> Result<Batch, Refusal> {
        let batch = self.check_records(topic, batch, since).await?;
        if !batch.claims_origin() {
            return Ok(batch);
        }
        let (turn, max_bytes) = (
            Arc::clone(&self.large).acquire_owned().await,
            topic.configs.max_message_bytes(),
        );
        let renaming = tokio::task::spawn_blocking(move || {
            let _turn = turn;
            batch.without_origins(max_bytes)
        });
        let stopping = |_| {
            Refusal::new(ErrorCode::NotLeaderOrFollower, "this broker is stopping")
                .with_advice("retry at another")
        };
        Ok(renaming.await.map_err(stopping)??)
    }

    async fn check_records(
        &self,
        topic: &TopicImage,
        batch: Batch,
        since: Instant,
    ) -> Result<Batch, Refusal> {
        match TopicRules::of(topic) {
            Some(rules) => self.check_schemas((topic, rules), batch, since).await,
            None => walk(&self.large, batch, topic.is_compacted()).await,
        }
    }

    /// Like [`Self::check`], for a batch that a broker has built, and that is therefore readable.
    /// It may hold dead letters.
    pub(crate) async fn check_built(
        &self,
        topic: &TopicImage,
        batch: Batch,
        since: Instant,
    ) -> Result<Batch, Refusal> {
        if topic.is_compacted() || TopicRules::of(topic).is_some() {
            return self.check_records(topic, batch, since).await;
        }
        Ok(batch)
    }

    /// The future is boxed, so that other produces stay small, and no front end compiles it again.
    fn check_schemas<'a>(
        &'a self,
        (topic, rules): (&'a TopicImage, TopicRules),
        batch: Batch,
        since: Instant,
    ) -> BoxFuture<'a, Result<Batch, Refusal>> {
        let checking = self.registry.check(rules, batch, &self.large, since);
        Box::pin(checking.inspect_err(move |refusal| {
            self.refused_records.inc_by(refusal.records.len() as u64);
            // librdkafka drops the broker's message, so its users need the log.
            if !refusal.records.is_empty() && self.is_time_to_log(topic.id) {
                tracing::warn!(topic = %topic.name, "topic {} refused a batch: {}", topic.name, refusal.message);
            }
        }))
    }

    fn is_time_to_log(&self, topic: TopicId) -> bool {
        let (mut logged, now) = (self.logged.lock(), Instant::now());
        if logged.get(&topic).is_some_and(|last| now - *last < LOG_INTERVAL) {
            return false;
        }
        logged.retain(|_, last| now - *last < LOG_INTERVAL);
        logged.insert(topic, now);
        true
    }
}

/// Checks that every record is readable and matches the header, and has a key if `needs_keys`.
async fn walk(large: &Semaphore, batch: Batch, needs_keys: bool) -> Result<Batch, Refusal> {
    let mut check = batch.record_check()?;
    if needs_keys {
        check = check.demanding_keys();
    }
    if check.step(STEP_BYTES)? == CheckProgress::All {
        return Ok(check.corrected(batch));
    }
    let _turn = large.acquire().await;
    while check.step(STEP_BYTES)? == CheckProgress::Part {
        tokio::task::yield_now().await;
    }
    Ok(check.corrected(batch))
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use tidelog_record::{BatchBuilder, Compression, NewRecord};
    use tidelog_types::ErrorCode;

    use super::*;

    fn batch(value_bytes: usize, count: usize) -> Batch {
        let mut builder = BatchBuilder::new(Compression::Zstd);
        for _ in 0..count {
            builder
                .append(NewRecord::new(1, None, Some(&vec![0; value_bytes])))
                .unwrap();
        }
        builder.build(None).unwrap()
    }

    #[tokio::test]
    async fn large_batch_check_yields_to_other_tasks() {
        let turns = Arc::new(AtomicUsize::new(0));
        let counted = Arc::clone(&turns);
        let other = tokio::spawn(async move {
            loop {
                counted.fetch_add(1, Ordering::Relaxed);
                tokio::task::yield_now().await;
            }
        });
        let large = Semaphore::new(MAX_CONCURRENT_LARGE);
        walk(&large, batch(1000, 20), false).await.unwrap();
        assert_eq!(turns.load(Ordering::Relaxed), 0, "a small one is walked at once");
        walk(&large, batch(100_000, 100), false).await.unwrap();
        let turns = turns.load(Ordering::Relaxed);
        assert!(turns > 20, "{turns} turns during 10 MB");
        other.abort();
    }

    #[tokio::test]
    async fn compression_bomb_is_refused_and_releases_permit() {
        let large = Semaphore::new(MAX_CONCURRENT_LARGE);
        for _ in 0..=MAX_CONCURRENT_LARGE {
            let error = walk(&large, batch(40_000_000, 1), false).await.unwrap_err();
            assert_eq!(error.code, ErrorCode::MessageTooLarge);
        }
        assert_eq!(large.available_permits(), MAX_CONCURRENT_LARGE);
    }
}
