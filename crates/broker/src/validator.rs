//! Validates the records of produced batches before they are stored, without blocking other tasks.
//!
//! A typical batch takes microseconds and is checked inline. A large batch is checked in steps, and
//! after `INLINE_BYTES` in its party's CPU time. Between steps, a compressed one may hold up to
//! [`tidelog_record::DEFAULT_OPENED_BYTES`], and so needs a slot. If no slot is free, it gets one
//! longer step, so that only very large batches wait for others. The requests of one stream are
//! checked one after another, so their batches keep their order.
//!
//! A topic with a schema check has its batches checked by the registry.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use futures::TryFutureExt as _;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use tidelog_cluster::TopicImage;
use tidelog_fair::{Cpu, Lease, Limit, Party, Pool, Resources};
use tidelog_record::{Batch, CheckProgress, Compression, RecordCheck};
use tidelog_registry::{Registry, TopicRules};
use tidelog_types::{ErrorCode, Refusal, TopicId};
use tokio::time::Instant;

use crate::metrics::Metrics;

/// Decompressed bytes checked per step. This takes well under a millisecond.
const STEP_BYTES: usize = 256 * 1024;
/// Maximum size of the records of one batch that an async worker builds or checks.
pub(crate) const INLINE_BYTES: usize = 2 * 1024 * 1024;
/// Decompressed bytes checked in the one step of a batch without a slot.
const LONG_STEP_BYTES: usize = 8 * 1024 * 1024;
const LARGE_CHECKS: Limit = Limit {
    name: "large_checks",
    unit: "checks of large batches",
    capacity: 6,
};
/// Minimum time between two log lines about the refused records of one topic.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// One broker's validator for produced batches.
pub struct BatchValidator {
    walker: Walker,
    registry: Arc<Registry>,
    refused_records: Counter,
    /// The topics whose refusals were logged within the last `LOG_INTERVAL`.
    logged: Mutex<HashMap<TopicId, Instant>>,
}

impl BatchValidator {
    pub(crate) fn new(registry: Arc<Registry>, metrics: &Metrics, resources: &Resources) -> Self {
        let refused_records = Counter::default();
        let help = "Records that a topic with a schema check has refused";
        metrics.register("schema_refused_records", help, refused_records.clone());
        Self {
            walker: Walker::new(resources),
            registry,
            refused_records,
            logged: Mutex::default(),
        }
    }

    /// Validates a client's batch, and returns it as it will be stored. `since` is when its request
    /// arrived.
    pub(crate) async fn check(
        &self,
        party: &Party,
        topic: &TopicImage,
        batch: Batch,
        since: Instant,
    ) -> Result<Batch, Refusal> {
        let batch = self.check_records(party, topic, batch, since).await?;
        if !batch.claims_origin() {
            return Ok(batch);
        }
        Box::pin(
            self.walker
                .without_origins(party, batch, topic.configs.max_message_bytes()),
        )
        .await
    }

    async fn check_records(
        &self,
        party: &Party,
        topic: &TopicImage,
        batch: Batch,
        since: Instant,
    ) -> Result<Batch, Refusal> {
        match TopicRules::of(topic) {
            Some(rules) => self.check_schemas(party, (topic, rules), batch, since).await,
            None => self.walker.walk(party, batch, Demand::of(topic)).await,
        }
    }

    /// Like [`Self::check`], for a batch that a broker has built, and that is therefore readable.
    /// It may hold dead letters.
    pub(crate) async fn check_built(
        &self,
        party: &Party,
        topic: &TopicImage,
        batch: Batch,
        since: Instant,
    ) -> Result<Batch, Refusal> {
        if topic.is_compacted() || TopicRules::of(topic).is_some() {
            return self.check_records(party, topic, batch, since).await;
        }
        Ok(batch)
    }

    /// Checks only that a mirror's batch can be read. The source has applied its own rules.
    pub(crate) async fn check_copy(&self, party: &Party, batch: Batch) -> Result<Batch, Refusal> {
        self.walker.walk(party, batch, Demand::RisingOffsets).await
    }

    /// The future is boxed, so that other produces stay small, and no front end compiles it again.
    fn check_schemas<'a>(
        &'a self,
        party: &'a Party,
        (topic, rules): (&'a TopicImage, TopicRules),
        batch: Batch,
        since: Instant,
    ) -> BoxFuture<'a, Result<Batch, Refusal>> {
        let checking = self.registry.check(party, rules, batch, since);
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

/// The rule for a batch's records, beside that they can be read.
#[derive(Clone, Copy)]
enum Demand {
    RisingOffsets,
    EveryOffset,
    EveryOffsetAndKey,
}

impl Demand {
    fn of(topic: &TopicImage) -> Self {
        if topic.is_compacted() {
            Self::EveryOffsetAndKey
        } else {
            Self::EveryOffset
        }
    }
}

/// Reads the records of batches.
struct Walker {
    cpu: Cpu,
    slots: Pool,
}

impl Walker {
    fn new(resources: &Resources) -> Self {
        Self {
            cpu: resources.cpu.clone(),
            slots: resources.pool(LARGE_CHECKS),
        }
    }

    /// Checks that every record is readable and matches the header.
    async fn walk(&self, party: &Party, batch: Batch, demand: Demand) -> Result<Batch, Refusal> {
        let is_plain = batch.header().attributes.compression() == Some(Compression::None);
        if is_plain || batch.bytes().len() <= INLINE_BYTES {
            let mut check = begin(&batch, demand)?;
            if check.step(STEP_BYTES)? == CheckProgress::All {
                return Ok(check.corrected(batch));
            }
            let slot = if is_plain {
                None
            } else {
                self.slots.try_take(party, 1)
            };
            if is_plain || slot.is_some() {
                for _ in 1..INLINE_BYTES / STEP_BYTES {
                    if check.step(STEP_BYTES)? == CheckProgress::All {
                        return Ok(check.corrected(batch));
                    }
                    tokio::task::yield_now().await;
                }
                return self.cpu.run(party, finish(check, batch, slot)).await;
            }
        }
        let (slots, owner) = (self.slots.clone(), party.clone());
        let walking = self.cpu.run(party, async move {
            let mut check = begin(&batch, demand)?;
            if check.step(LONG_STEP_BYTES)? == CheckProgress::All {
                return Ok(check.corrected(batch));
            }
            if let Some(slot) = slots.try_take(&owner, 1) {
                return finish(check, batch, Some(slot)).await;
            }
            drop(check);
            let slot = slots.take(&owner, 1).await;
            finish(begin(&batch, demand)?, batch, Some(slot)).await
        });
        walking.await
    }

    /// Compressing cannot be cut into steps, so a large batch needs a slot for it.
    async fn without_origins(&self, party: &Party, batch: Batch, max_bytes: u32) -> Result<Batch, Refusal> {
        let copy = batch.clone();
        let if_small = self.cpu.run(party, async move {
            let is_small = copy.bytes().len() <= INLINE_BYTES && copy.open(INLINE_BYTES).is_ok();
            is_small.then(|| copy.without_origins(max_bytes))
        });
        if let Some(renamed) = if_small.await {
            return Ok(renamed?);
        }
        let slot = self.slots.take(party, 1).await;
        let renaming = self
            .cpu
            .run_apart(slot, move |_| batch.without_origins(max_bytes));
        let stopping = |_| {
            Refusal::new(ErrorCode::NotLeaderOrFollower, "this broker is stopping")
                .with_advice("retry at another")
        };
        Ok(renaming.await.map_err(stopping)??)
    }
}

fn begin(batch: &Batch, demand: Demand) -> Result<RecordCheck, Refusal> {
    let check = batch.record_check()?;
    Ok(match demand {
        Demand::RisingOffsets => check.allowing_holes(),
        Demand::EveryOffset => check,
        Demand::EveryOffsetAndKey => check.demanding_keys(),
    })
}

async fn finish(mut check: RecordCheck, batch: Batch, _slot: Option<Lease>) -> Result<Batch, Refusal> {
    while check.step(STEP_BYTES)? == CheckProgress::Part {
        tokio::task::yield_now().await;
    }
    Ok(check.corrected(batch))
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use tidelog_record::{BatchBuilder, NewRecord};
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
        let walker = Walker::new(&Resources::default());
        walker
            .walk(&Party::Brokers, batch(1000, 20), Demand::EveryOffset)
            .await
            .unwrap();
        assert_eq!(turns.load(Ordering::Relaxed), 0, "a small one is walked at once");
        walker
            .walk(&Party::Brokers, batch(100_000, 100), Demand::EveryOffset)
            .await
            .unwrap();
        let turns = turns.load(Ordering::Relaxed);
        assert!(
            turns >= INLINE_BYTES / STEP_BYTES - 2,
            "{turns} turns during 10 MB"
        );
        other.abort();
    }

    #[tokio::test]
    async fn compression_bomb_is_refused_and_releases_permit() {
        let walker = Walker::new(&Resources::default());
        for _ in 0..=walker.slots.most() {
            let error = walker
                .walk(&Party::Brokers, batch(40_000_000, 1), Demand::EveryOffset)
                .await
                .unwrap_err();
            assert_eq!(error.code, ErrorCode::MessageTooLarge);
        }
        assert_eq!(walker.slots.used(), 0);
    }

    #[tokio::test(start_paused = true)]
    async fn only_very_large_batches_wait_for_a_crowd() {
        let walker = Walker::new(&Resources::default());
        let hog = |port: u16| Party::Connection(([127, 0, 0, 1], port).into());
        let _all: Vec<_> = (0..64).map(|port| walker.slots.try_take(&hog(port), 1)).collect();
        for (count, passes) in [(30, true), (100, false)] {
            let walking = walker.walk(&Party::Brokers, batch(100_000, count), Demand::EveryOffset);
            let result = tokio::time::timeout(Duration::from_secs(1), walking).await;
            assert_eq!(matches!(result, Ok(Ok(_))), passes);
        }
    }
}
