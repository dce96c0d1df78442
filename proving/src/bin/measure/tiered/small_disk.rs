//! Floods three brokers with a topic of ten times their disks, with default configs, and reads it
//! back in three ways.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use futures::stream::{self, FuturesUnordered};
use futures::{StreamExt as _, TryStreamExt as _};
use tidelog_client::{Client, NewQueue, NewTopic, OffsetAt, Record};
use tidelog_tests::bucket::Store;
use tidelog_tests::kafka::{self, sources};
use tidelog_tests::small_disk::SmallDisk;
use tidelog_tests::steps::backup::number;
use tidelog_toolkit::admin::AdminExt as _;
use tokio::time::{sleep, timeout};

use super::options::Options;
use super::row::{self, Aim};
use super::site::{Site, TIMEOUT, USUAL_INTERVAL};
use crate::librdkafka::Performance;
use crate::payload::payload;
use crate::process;
use crate::space::MIB;

const TOPIC: &str = "tenfold";
const PARTITIONS: u32 = 6;
const VALUE_BYTES: usize = 16 * 1024;
const IN_FLIGHT: usize = 256;
const PAUSE: Duration = Duration::from_millis(100);

struct Load<'a> {
    client: &'a Client,
    records: u64,
    /// Each record has another part of these bytes.
    values: Bytes,
}

pub(super) async fn measure(options: &Options) -> Result<()> {
    let (librdkafka, folder) = (
        sources::librdkafka().await?,
        tempfile::tempdir_in(&options.buckets_in)?,
    );
    let store = Store::directory(folder.path()).every(USUAL_INTERVAL);
    let (mut cluster, mut disks) = (store.prepare(3, &[])?, Vec::new());
    for id in 1..=3 {
        let broker = cluster.broker(id);
        broker.set_env("TIDELOG__BUCKET__MEMORY", format!("{}MiB", options.memory_mib));
        broker.remove_env("TIDELOG__BUCKET__KEEP_FREE");
        disks.push(SmallDisk::mount(broker.data_dir(), options.disk_mib)?);
    }
    let site = Site::start(cluster, store).await?;
    // The cluster can remove its folders only after the unmount.
    let _disks = disks;
    let mib = 10 * u64::from(options.disk_mib);
    let load = Load {
        client: &site.client,
        records: mib * MIB / VALUE_BYTES as u64,
        values: payload(2 * VALUE_BYTES),
    };
    site.client
        .admin()
        .create_topic(NewTopic::new(TOPIC).partitions(PARTITIONS))
        .await?;
    let (performance, count) = (
        Performance::new(librdkafka, kafka::addresses(&site.cluster)?),
        load.records as u32,
    );
    let by_librdkafka = async {
        tokio::task::spawn_blocking(move || performance.consume(TOPIC, count, PARTITIONS))
            .await?
            .map(drop)
    };
    let written = format!("written to disks of {} MiB", options.disk_mib);
    let peaks = [
        watch(&site, mib, &written, load.write()).await?,
        watch(&site, mib, "read by Tidelog's client", load.read()).await?,
        watch(&site, mib, "read by librdkafka", by_librdkafka).await?,
        watch(&site, mib, "accepted at a queue", load.work()).await?,
    ];
    let peak_mib = peaks.into_iter().fold(0, u64::max) as f64 / MIB as f64;
    row::compare(
        ("the largest cache meanwhile, MiB", &[peak_mib]),
        ("bucket.memory", &[options.memory_mib.into()]),
        Aim::AtMost(1.0),
    );
    Ok(())
}

/// Prints the speed of a step and the brokers' memory. Returns the largest cache that it saw.
async fn watch(site: &Site, mib: u64, name: &str, step: impl Future<Output = Result<()>>) -> Result<u64> {
    let (pids, began, mut peak) = (process::pids(&site.cluster), Instant::now(), 0);
    pids.iter().copied().try_for_each(process::reset_peak)?;
    tokio::select! {
        done = Box::pin(step) => done.context(name.to_owned())?,
        failed = sample_caches(site, &mut peak) => failed?,
    }
    row::note(
        &format!("{mib} MiB {name}, MB/s"),
        &[(mib * MIB) as f64 / 1e6 / began.elapsed().as_secs_f64()],
    );
    let resident = pids.into_iter().map(|pid| Ok(process::peak_kib(pid)? / 1024.0));
    row::note(
        "a broker's peak RSS then, MiB",
        &resident.collect::<Result<Vec<_>>>()?,
    );
    Ok(peak)
}

async fn sample_caches(site: &Site, peak: &mut u64) -> Result<()> {
    loop {
        for address in site.cluster.bootstrap() {
            let report = site.client.admin().tools().broker_report(&address).await?.bucket;
            *peak = report.context("the broker has no bucket")?.cache_bytes.max(*peak);
        }
        sleep(PAUSE).await;
    }
}

impl Load<'_> {
    fn value(&self, number: u64) -> Bytes {
        self.values
            .slice(number as usize % VALUE_BYTES..)
            .slice(..VALUE_BYTES)
    }

    /// Returns the number of a record, if its value is right.
    fn check(&self, key: Option<&[u8]>, value: Option<&Bytes>) -> Result<u64> {
        let number = number(key)?;
        ensure!(
            number < self.records && value == Some(&self.value(number)),
            "record {number} is wrong"
        );
        Ok(number)
    }

    /// Repeats and counts the sends that a full disk refuses.
    async fn write(&self) -> Result<()> {
        let producer = self.client.producer().build().await?;
        let sends = stream::iter(0..self.records).map(async |number| {
            let record = Record::to(TOPIC)
                .key(number.to_string())
                .value(self.value(number));
            let (began, mut refusals) = (Instant::now(), 0);
            while let Err(error) = producer.send(record.clone()).await {
                ensure!(
                    !error.maybe_written() && began.elapsed() < TIMEOUT,
                    "record {number}: {error}"
                );
                refusals += 1;
                sleep(PAUSE).await;
            }
            Ok(refusals)
        });
        let refusals: Vec<u32> = sends.buffer_unordered(IN_FLIGHT).try_collect().await?;
        row::note(
            "sends that a small disk refused",
            &[refusals.iter().sum::<u32>().into()],
        );
        Ok(())
    }

    async fn read(&self) -> Result<()> {
        let mut reader = self
            .client
            .consumer()
            .topic(TOPIC, OffsetAt::Earliest)
            .build()
            .await?;
        let (ends, mut seen) = (reader.end_offsets().await?, BTreeSet::new());
        while let Some(record) = timeout(TIMEOUT, reader.recv_until(&ends)).await?? {
            let number = self.check(record.key.as_deref(), record.value.as_ref())?;
            ensure!(seen.insert(number), "record {number} is stored twice");
        }
        ensure!(
            seen.len() as u64 == self.records,
            "{} of {} records",
            seen.len(),
            self.records
        );
        Ok(())
    }

    async fn work(&self) -> Result<()> {
        let queue = NewQueue::new(TOPIC, [TOPIC]).config("share.auto.offset.reset", "earliest");
        self.client.admin().create_queue(queue).await?;
        let worker = self.client.queue(TOPIC).prefetch(IN_FLIGHT).build().await?;
        let (mut seen, mut accepts) = (BTreeSet::new(), FuturesUnordered::new());
        while (seen.len() as u64) < self.records {
            let message = timeout(TIMEOUT, worker.recv()).await??;
            seen.insert(self.check(message.key.as_deref(), message.value.as_ref())?);
            accepts.push(message.accept());
            if accepts.len() == IN_FLIGHT {
                accepts.try_next().await?;
            }
        }
        Ok(accepts.try_collect().await?)
    }
}
