//! Reads through one broker from Garage, with a delay before each request.

use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Result, bail, ensure};
use tidelog_client::{Client, NewTopic, OffsetAt, Record};
use tidelog_tests::bucket::{Garage, Proxy, StoreFault};
use tidelog_tests::program::stderr;
use tidelog_tests::python;
use tidelog_tests::steps::bucket::wait_evicted;
use tokio_util::task::AbortOnDropHandle;

use super::options::Options;
use super::row::{self, Aim};
use super::site::{Site, USUAL_INTERVAL, bench_figure};
use crate::payload::payload;
use crate::space::{MIB, load};
use crate::{machine, pace};

const DELAY: Duration = Duration::from_millis(30);
const COLD: &str = "cold";
const HOT: &str = "hot";
const HOT_PACE: Duration = Duration::from_millis(2);
/// The digest of a request without a body. Older versions of curl do not send it.
const EMPTY_SHA256: &str = "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855";

struct FarSite {
    site: Site,
    proxy: Proxy,
    garage: Garage,
}

pub(super) async fn cold_read(options: &Options) -> Result<()> {
    let mut far = FarSite::start(options).await?;
    let (segments, mut rates, mut plain) = (far.proxy.take_segments(), Vec::new(), Vec::new());
    for _ in 0..options.rounds {
        plain.push(far.download(&segments)?);
        far.site.restart().await?;
        rates.push(bench_figure(&far.site.cluster, "consume cold", "/mb_per_second")?);
    }
    row::compare(
        ("cold read, far, MB/s", &rates),
        ("four parallel GETs", &plain),
        Aim::AtLeast(0.8),
    );
    Ok(())
}

/// At full speed, Garage and the cold reader also compete for this machine's cores.
pub(super) async fn hot_readers(options: &Options) -> Result<()> {
    let mut far = FarSite::start(options).await?;
    let site = &mut far.site;
    let hot = NewTopic::new(HOT)
        .partitions(1)
        .config("remote.storage.enable", "false");
    site.client.admin().create_topic(hot).await?;
    let paced = 1024.0 * f64::from(options.rate);
    let mut cases = [
        (format!("{:.0} MB/s", paced / 1e6), paced),
        ("full speed".to_owned(), f64::INFINITY),
    ]
    .map(|case| (case, Vec::new()));
    let mut alone = Vec::new();
    for _ in 0..options.rounds {
        site.restart().await?;
        alone.push(hot_p99(&site.client, options.duration()).await?);
        for ((_, rate), p99s) in &mut cases {
            site.restart().await?;
            let cold = AbortOnDropHandle::new(tokio::spawn(read_cold(site.cluster.bootstrap(), *rate)));
            tokio::select! {
                ended = cold => bail!("the cold reader ended: {ended:?}"),
                p99 = hot_p99(&site.client, options.duration()) => p99s.push(p99?),
            }
        }
    }
    for ((speed, _), p99s) in cases {
        let name = format!("a hot reader's p99 beside a cold one at {speed}, far, ms");
        row::compare((&name, &p99s), ("alone", &alone), Aim::AtMost(1.2));
    }
    Ok(())
}

impl FarSite {
    async fn start(options: &Options) -> Result<Self> {
        let garage = Garage::start(&python::scratch()?).await?;
        let proxy = Proxy::before(garage.address())?;
        let store = garage.store_at(proxy.address()).every(USUAL_INTERVAL);
        let site = Site::start(store.prepare(1, &[])?, store).await?;
        let topic = NewTopic::new(COLD)
            .partitions(1)
            .config("segment.ms", "3000")
            .config("local.retention.ms", "1");
        site.client.admin().create_topic(topic).await?;
        load(&site.client, &[COLD], MIB * u64::from(options.cold_mib)).await?;
        wait_evicted(&site.cluster, COLD).await?;
        machine::settle()?;
        proxy.inject(StoreFault::Delay(DELAY));
        Ok(Self { site, proxy, garage })
    }

    /// Gets whole objects with curl, four at a time. Returns MB/s.
    fn download(&self, paths: &[String]) -> Result<f64> {
        let (mut curl, key) = (Command::new("curl"), &self.garage.key);
        curl.args(
            "--no-progress-meter --fail --noproxy * --parallel --parallel-immediate --parallel-max 4"
                .split(' '),
        )
        .args(["--aws-sigv4", &format!("aws:amz:{}:s3", Garage::REGION)])
        .args(["--user", &format!("{}:{}", key.id, key.secret)])
        .args(["--header", &format!("x-amz-content-sha256: {EMPTY_SHA256}")])
        .args(["--write-out", "%{size_download}\n"]);
        for path in paths {
            curl.args([
                "--output",
                "/dev/null",
                &format!("http://{}{path}", self.proxy.address()),
            ]);
        }
        let (began, output) = (Instant::now(), curl.output()?);
        ensure!(output.status.success(), "curl: {}", stderr(&output));
        let bytes = String::from_utf8(output.stdout)?
            .lines()
            .map(str::parse::<f64>)
            .sum::<Result<f64, _>>()?;
        Ok(bytes / 1e6 / began.elapsed().as_secs_f64())
    }
}

/// Reads the cold topic again and again.
async fn read_cold(brokers: Vec<String>, bytes_per_second: f64) -> Result<()> {
    let client = Client::builder(brokers).connect().await?;
    let (began, mut bytes) = (Instant::now(), 0);
    loop {
        let mut reader = client.consumer().topic(COLD, OffsetAt::Earliest).build().await?;
        let ends = reader.end_offsets().await?;
        while let Some(record) = reader.recv_until(&ends).await? {
            bytes += record.value.map_or(0, |value| value.len());
            if let Some(ahead) =
                Duration::from_secs_f64(bytes as f64 / bytes_per_second).checked_sub(began.elapsed())
            {
                tokio::time::sleep(ahead).await;
            }
        }
    }
}

/// Returns the p99 of the time from a send until a reader has the record, in milliseconds.
async fn hot_p99(client: &Client, time: Duration) -> Result<f64> {
    let (producer, record) = (
        client.producer().build().await?,
        Record::to(HOT).value(payload(1024)),
    );
    let first = producer.send(record.clone()).await?.offset;
    let mut reader = client.consumer().topic(HOT, first).build().await?;
    reader.recv().await?;
    let (count, mut sent, mut read) = (time.div_duration_f64(HOT_PACE) as usize, Vec::new(), Vec::new());
    let mut ticks = tokio::time::interval(HOT_PACE);
    while read.len() < count {
        tokio::select! {
            _ = ticks.tick(), if sent.len() < count => {
                sent.push(Instant::now());
                drop(producer.enqueue(record.clone()).await?);
            }
            received = reader.recv() => {
                let index = (received?.offset - first - 1) as usize;
                read.push(1000.0 * sent[index].elapsed().as_secs_f64());
            }
        }
    }
    Ok(pace::p99(&read))
}
