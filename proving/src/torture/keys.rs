//! A compacted topic that is written during the torture run. Whatever faults occur, a reader must
//! find the last value of each key, and no value for a deleted key.
//!
//! Most keys are written for a while and then left alone, one after another. If a later fault loses
//! their data, no newer record hides the loss.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use futures::future::join_all;
use parking_lot::Mutex;
use tidelog_client::admin::TopicId;
use tidelog_client::{Client, NewTopic, OffsetAt, Producer, Record};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use super::BROKERS;

pub(super) const TOPIC: &str = "torture-keys";
const KEYS: usize = 50;
/// Every seventh record of a key has no value, and so deletes it.
const DELETED_EVERY: u64 = 7;
/// Every tenth key is written until the end; the others stop at some point.
const NEVER_RESTS: usize = 10;
/// Time between two records of a key.
const PACE: Duration = Duration::from_millis(250);
/// Timeout for sending a record, and for receiving the next one.
const TIMEOUT: Duration = Duration::from_mins(1);

/// The send outcomes of one key's records, which are numbered from 1.
#[derive(Debug, Clone, Default)]
struct KeyOutcomes {
    sent: u64,
    acknowledged: u64,
    /// Records that may have been stored, or may still be stored later.
    unknown: Vec<u64>,
}

impl KeyOutcomes {
    fn note(&mut self, number: u64, is_stored: bool) {
        if is_stored {
            self.acknowledged = number;
        } else {
            self.unknown.push(number);
        }
    }

    /// Returns true if `found` is a valid final value of the key. `None` means that the key has no
    /// value.
    fn allow(&self, found: Option<u64>) -> bool {
        let last = (self.acknowledged..=self.sent).chain(self.unknown.iter().copied());
        last.map(value_of).any(|value| value == found)
    }
}

/// Returns the number of a key's last record. For half of the keys, that record is a tombstone.
fn last_of(key: usize) -> u64 {
    if key.is_multiple_of(NEVER_RESTS) {
        return u64::MAX;
    }
    let rounds = DELETED_EVERY * (3 + 2 * key as u64);
    rounds + u64::from(key.is_multiple_of(2))
}

/// Returns a record's value, or `None` for a tombstone. Number 0, before the first record, also
/// gives `None`.
fn value_of(number: u64) -> Option<u64> {
    (!number.is_multiple_of(DELETED_EVERY)).then_some(number)
}

/// Writes to the topic until it is stopped.
pub struct Keys {
    /// The topic's id.
    pub topic: TopicId,
    outcomes: Arc<Mutex<Vec<KeyOutcomes>>>,
    task: JoinHandle<Result<()>>,
}

impl Keys {
    /// Creates the topic and starts writing.
    pub async fn start(client: &Client, stop: &CancellationToken) -> Result<Self> {
        let topic = NewTopic::new(TOPIC)
            .partitions(1)
            .replication_factor(BROKERS)
            .config("cleanup.policy", "compact")
            .config("min.compaction.lag.ms", "0")
            .config("min.cleanable.dirty.ratio", "0")
            .config("delete.retention.ms", "10000");
        let created = client.admin().create_topic(topic).await?;
        let outcomes = Arc::new(Mutex::new(vec![KeyOutcomes::default(); KEYS]));
        let task = tokio::spawn(write(client.clone(), Arc::clone(&outcomes), stop.clone()));
        Ok(Self {
            topic: created.topic_id.context("a created topic has an id")?,
            outcomes,
            task,
        })
    }

    /// Waits until the writer has stopped, and checks each key's final value. Returns the number of
    /// acknowledged records.
    pub async fn check(&mut self, client: &Client) -> Result<u64> {
        (&mut self.task).await??;
        let found = read(client).await?;
        let outcomes = self.outcomes.lock();
        for (key, outcomes) in outcomes.iter().enumerate() {
            let value = found.get(&key).copied();
            ensure!(
                outcomes.allow(value),
                "key {key} of {TOPIC} is left with {value:?}, and its records were {outcomes:?}"
            );
        }
        Ok(outcomes.iter().map(|outcomes| outcomes.acknowledged).sum())
    }
}

async fn write(
    client: Client,
    outcomes: Arc<Mutex<Vec<KeyOutcomes>>>,
    stop: CancellationToken,
) -> Result<()> {
    let mut pace = tokio::time::interval(PACE);
    pace.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    while !stop.is_cancelled() {
        let producer = client.producer().delivery_timeout(TIMEOUT).build().await?;
        let mut is_usable = true;
        while is_usable && !stop.is_cancelled() {
            pace.tick().await;
            let mut open: Vec<_> = (0..KEYS).collect();
            open.retain(|key| outcomes.lock()[*key].sent < last_of(*key));
            let sent = join_all(open.into_iter().map(|key| send(&producer, key, &outcomes))).await;
            is_usable = sent.into_iter().all(|is_stored| is_stored);
        }
    }
    Ok(())
}

/// Sends the next record of a key. Returns true if it was acknowledged.
async fn send(producer: &Producer, key: usize, outcomes: &Mutex<Vec<KeyOutcomes>>) -> bool {
    let number = {
        let outcomes = &mut outcomes.lock()[key];
        outcomes.sent += 1;
        outcomes.sent
    };
    let record = Record::to(TOPIC).key(key.to_string());
    let record = match value_of(number) {
        Some(value) => record.value(value.to_string()),
        None => record,
    };
    let is_stored = producer.send(record).await.is_ok();
    outcomes.lock()[key].note(number, is_stored);
    is_stored
}

/// Reads the last value of each key.
async fn read(client: &Client) -> Result<BTreeMap<usize, u64>> {
    let mut consumer = client.consumer().topic(TOPIC, OffsetAt::Earliest).build().await?;
    let ends = consumer.end_offsets().await?;
    let mut values = BTreeMap::new();
    while let Some(record) = tokio::time::timeout(TIMEOUT, consumer.recv_until(&ends)).await?? {
        let number = |bytes: &[u8]| anyhow::Ok(std::str::from_utf8(bytes)?.parse::<u64>()?);
        let key = number(&record.key.context("a record without a key")?)? as usize;
        match record.value {
            Some(value) => values.insert(key, number(&value)?),
            None => values.remove(&key),
        };
    }
    Ok(values)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_ends_with_last_or_unacknowledged_value() {
        let mut outcomes = KeyOutcomes::default();
        assert!(outcomes.allow(None) && !outcomes.allow(Some(1)));
        outcomes.sent = 8;
        (1..=5).for_each(|number| outcomes.note(number, true));
        outcomes.note(6, false);
        outcomes.note(7, true);
        assert!(outcomes.allow(None), "the last one that is known deletes it");
        assert!(outcomes.allow(Some(8)), "its fate is open");
        assert!(outcomes.allow(Some(6)), "it may have come late");
        assert!(!outcomes.allow(Some(5)), "an older value is back");
    }
}
