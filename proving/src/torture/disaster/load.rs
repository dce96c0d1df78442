//! The load that runs while the disks are lost. Numbers are sent, copied in transactions and
//! accepted at a queue. The keys of a compacted topic come and go.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use futures::future::try_join_all;
use parking_lot::Mutex;
use tidelog_client::queue::{Acknowledgement, Outcome, ReceiveOptions};
use tidelog_client::{Client, NewQueue, NewTopic, OffsetAt, OffsetReset, Record};
use tidelog_tests::retry::TIMEOUT;
use tidelog_tests::steps::backup::number;
use tidelog_tests::wait;
use tidelog_toolkit::admin::AdminExt as _;
use tokio::time::{sleep, timeout};

use super::contents::visit;
use super::history::{Findings, History, KEY_LIFE, now_ms};
use crate::torture::bucket::CONFIGS;
use crate::torture::workers::wait_worked_off;

const INPUT: &str = "last-input";
const OUTPUT: &str = "last-output";
const KEYS: &str = "last-keys";
const QUEUE: &str = "last-queue";
/// The copier's group, and its transactional id.
const COPIER: &str = "last-copier";
const PARTITIONS: u32 = 3;
const PACE: Duration = Duration::from_millis(10);
const MAX_RECORDS: usize = 50;
/// Workers keep one number in this many, so that the queue always has open records.
const LEFT_OPEN: u64 = 50;
const LOCK: Duration = Duration::from_secs(5);

pub(super) async fn prepare(client: &Client) -> Result<()> {
    let keys = NewTopic::new(KEYS)
        .partitions(1)
        .config("cleanup.policy", "compact")
        .config("min.compaction.lag.ms", "0")
        .config("min.cleanable.dirty.ratio", "0")
        .config("delete.retention.ms", "2000");
    let [input, output] = [INPUT, OUTPUT].map(|name| NewTopic::new(name).partitions(PARTITIONS));
    for topic in [keys, input, output] {
        let topic = CONFIGS
            .into_iter()
            .fold(topic, |topic, (name, value)| topic.config(name, value));
        client.admin().create_topic(topic).await?;
    }
    let queue = NewQueue::new(QUEUE, [INPUT]).config("share.delivery.count.limit", "1000");
    client.admin().create_queue(queue).await?;
    Ok(())
}

/// Runs until it is dropped, or fails.
pub(super) async fn run(client: &Client, history: &Mutex<History>) -> Result<()> {
    let senders = try_join_all((0..PARTITIONS).map(|partition| send(client, partition, history)));
    let workers = work(client, history, |number| !number.is_multiple_of(LEFT_OPEN));
    tokio::try_join!(
        senders,
        copy(client, history),
        workers,
        write_keys(client, history)
    )
    .map(drop)
}

async fn send(client: &Client, partition: u32, history: &Mutex<History>) -> Result<()> {
    let producer = client.producer().delivery_timeout(TIMEOUT).build().await?;
    for number in (u64::from(partition)..).step_by(PARTITIONS as usize) {
        let record = Record::to(INPUT).partition(partition).key(number.to_string());
        let stored = producer.send(record.value(vec![0; 1000])).await?;
        history
            .lock()
            .sends
            .insert(number, ((partition, stored.offset), now_ms()));
        sleep(PACE).await;
    }
    Ok(())
}

async fn write_keys(client: &Client, history: &Mutex<History>) -> Result<()> {
    let producer = client.producer().delivery_timeout(TIMEOUT).build().await?;
    for index in 0_u64.. {
        let mut record = Record::to(KEYS).key((index / KEY_LIFE).to_string());
        record.value = (!(index + 1).is_multiple_of(KEY_LIFE)).then(|| index.to_string().into());
        producer.send(record).await?;
        history.lock().keyed.push(now_ms());
        sleep(PACE).await;
    }
    Ok(())
}

/// Copies each number to two partitions. After an abort, the group's consumer repeats its records.
async fn copy(client: &Client, history: &Mutex<History>) -> Result<()> {
    let member = client.group(COPIER).topics([INPUT]);
    let mut input = member.auto_offset_reset(OffsetReset::Earliest).build().await?;
    let mut copier = client.transactions(COPIER).consumer(&input).build().await?;
    loop {
        let mut records = vec![input.recv().await?];
        while records.len() < MAX_RECORDS
            && let Ok(record) = timeout(Duration::ZERO, input.recv()).await
        {
            records.push(record?);
        }
        let numbers = records.iter().map(|record| number(record.key.as_deref()));
        let numbers = numbers.collect::<Result<Vec<_>>>()?;
        let copying = async {
            let mut transaction = copier.begin().await?;
            transaction.covers_all(&records);
            for (number, step) in numbers.iter().flat_map(|number| [(number, 0), (number, 1)]) {
                let copy = Record::to(OUTPUT).partition((*number as u32 + step) % PARTITIONS);
                drop(transaction.enqueue(copy.key(number.to_string())).await?);
            }
            if rand::random_ratio(1, 10) {
                transaction.send(Record::to(OUTPUT).key("aborted")).await?;
                return transaction.abort().await.map(|()| false);
            }
            transaction.commit().await.map(|()| true)
        };
        match copying.await {
            Ok(true) => history
                .lock()
                .copies
                .extend(numbers.into_iter().map(|number| (number, now_ms()))),
            Err(error) if error.is_fenced() => return Err(error.into()),
            _ => sleep(PACE).await,
        }
    }
}

/// Accepts the numbers for which `accepts` holds, and lets the locks of the others end.
async fn work(client: &Client, history: &Mutex<History>, accepts: fn(u64) -> bool) -> Result<()> {
    let (admin, mut options) = (client.admin(), ReceiveOptions::default());
    (options.max_messages, options.wait, options.lock) = (100, Duration::from_secs(1), Some(LOCK));
    loop {
        let received = admin.receive(QUEUE, &options).await;
        let (mut numbers, mut all) = (Vec::new(), Vec::new());
        for message in received.map_or_default(|received| received.messages) {
            let number = number(message.record.key.as_deref())?;
            if accepts(number) {
                history.lock().accepts.entry(number).or_default();
                numbers.push(number);
                all.push(Acknowledgement {
                    receipt: message.receipt,
                    outcome: Outcome::Accept,
                });
            }
        }
        let results = admin.acknowledge(Some(QUEUE), &all).await.unwrap_or_default();
        let confirmed = numbers
            .into_iter()
            .zip(results)
            .filter(|(_, result)| result.is_ok());
        history
            .lock()
            .accepts
            .extend(confirmed.map(|(number, _)| (number, Some(now_ms()))));
        sleep(PACE).await;
    }
}

/// Ends the copier's last transaction in the restored cluster, works off the queue, and reads all.
pub(super) async fn finish(client: &Client) -> Result<Findings> {
    let (admin, mut found) = (client.admin(), Findings::default());
    let _successor = client.transactions(COPIER).build().await?;
    wait::until("the restored transactions to end (T5)", TIMEOUT, async || {
        let open = admin.tools().list_transactions(false).await?;
        let held_up = admin
            .held_up_partitions(&admin.describe_topic(OUTPUT).await?)
            .await?;
        ensure!(open.is_empty() && held_up.is_empty(), "{open:?}, {held_up:?}");
        Ok(())
    })
    .await?;
    let offsets = admin.group_offsets(COPIER).await?.into_iter();
    found.offsets = offsets
        .map(|one| (one.partition.partition.0, one.offset))
        .collect();
    found.ends = ends(client, INPUT).await?;
    found.keyed_end = ends(client, KEYS).await?[&0];
    read(client, &mut found).await?;
    let worked = Mutex::new(History::default());
    tokio::select! {
        failed = work(client, &worked, |_| true) => failed?,
        done = wait_worked_off(admin, QUEUE) => done?,
    }
    found.deliveries = worked.into_inner().accepts.into_keys().collect();
    Ok(found)
}

async fn read(client: &Client, found: &mut Findings) -> Result<()> {
    visit(client, INPUT, |record| {
        found
            .input
            .insert(number(record.key.as_deref())?, (record.partition, record.offset));
        Ok(())
    })
    .await?;
    visit(client, OUTPUT, |record| {
        let number = number(record.key.as_deref()).context("T2: an aborted record was read")?;
        *found.copies.entry(number).or_default() += 1;
        Ok(())
    })
    .await?;
    let mut values = BTreeMap::new();
    visit(client, KEYS, |record| {
        values.insert(
            record.key,
            record.value.map(|value| number(Some(&value))).transpose()?,
        );
        Ok(())
    })
    .await?;
    found.live_keys = values.into_values().flatten().collect();
    Ok(())
}

async fn ends(client: &Client, topic: &str) -> Result<BTreeMap<u32, u64>> {
    let latest = client
        .partitions(topic)
        .await?
        .into_iter()
        .map(|one| (one, OffsetAt::Latest));
    let ends = client.admin().list_offsets(latest).await?.into_iter();
    Ok(ends.map(|(one, end)| (one.partition.0, end.offset)).collect())
}
