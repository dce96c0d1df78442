//! The bytes and requests that history adds. Two brokers get the same steady load, one
//! with a day of history and one without. A day lasts 30 s.

use std::time::Duration;

use anyhow::Result;
use futures::future::try_join_all;
use tidelog_client::{NewTopic, Record};
use tidelog_tests::bucket::Store;
use tidelog_tests::steps::bucket::objects;
use tokio::time::{Instant, interval, sleep, sleep_until};

use super::options::Options;
use super::row::{self, Aim};
use super::site::Site;
use crate::payload::payload;

const TOPIC: &str = "steady";
const DAY: Duration = Duration::from_secs(30);
/// The shortest that brokers allow. It stands for 24 minutes, so a point saves too large a tail.
const INTERVAL: Duration = Duration::from_millis(500);
const RECORD_BYTES: usize = 16 * 1024;
const RECORD_EVERY: Duration = Duration::from_millis(20);

pub(super) async fn cost(options: &Options) -> Result<()> {
    let runs = try_join_all(["30s", "off"].map(|history| run(options, history))).await?;
    for (index, name) in [
        "stored MB with a day of history",
        "requests in a day with that history",
    ]
    .into_iter()
    .enumerate()
    {
        row::compare(
            (name, &runs[0][index]),
            ("without", &runs[1][index]),
            Aim::AtMost(1.25),
        );
    }
    Ok(())
}

/// Returns the stored MB and the requests of each day, once the first records have left.
async fn run(options: &Options, history: &str) -> Result<[Vec<f64>; 2]> {
    let folder = tempfile::tempdir_in(&options.buckets_in)?;
    let store = Store::directory(folder.path()).every(INTERVAL);
    let mut cluster = store.prepare(1, &[])?;
    cluster.broker(1).set_env("TIDELOG__BUCKET__HISTORY", history);
    let site = Site::start(cluster, store).await?;
    let topic = NewTopic::new(TOPIC)
        .partitions(4)
        .config("retention.ms", (7 * DAY).as_millis().to_string())
        .config("local.retention.ms", "1")
        .config("segment.bytes", "262144");
    site.client.admin().create_topic(topic).await?;
    let (producer, value) = (site.client.producer().build().await?, payload(RECORD_BYTES));
    let load = async {
        let mut ticks = interval(RECORD_EVERY);
        for number in 0.. {
            ticks.tick().await;
            producer
                .send(Record::to(TOPIC).partition(number % 4).value(value.clone()))
                .await?;
        }
        anyhow::bail!("the load ended")
    };
    let days = async {
        sleep(9 * DAY).await;
        let (mut sizes, mut requests) = (Vec::new(), Vec::new());
        for _ in 0..options.rounds {
            let (before, end) = (
                site.metric("tidelog_bucket_requests_total")?,
                Instant::now() + DAY,
            );
            let files = objects(folder.path())
                .into_iter()
                .filter_map(|path| path.metadata().ok());
            sizes.push(files.map(|file| file.len()).sum::<u64>() as f64 / 1e6);
            sleep_until(end).await;
            requests.push((site.metric("tidelog_bucket_requests_total")? - before) as f64);
        }
        Ok([sizes, requests])
    };
    tokio::select! {
        failed = load => failed,
        figures = days => figures,
    }
}
