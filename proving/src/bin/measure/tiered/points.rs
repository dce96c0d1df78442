//! The cost of restore points, and the records that they lack.

use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use futures::future::try_join_all;
use tidelog_client::{Client, NewTopic, OffsetAt, Record};

use super::options::Options;
use super::row::{self, Aim};
use super::site::{Site, TIMEOUT, now_ms};
use crate::machine;
use crate::payload::payload;
use crate::space::Flood;

const TOPIC: &str = "points";
const WRITES: &str = "tidelog_bucket_requests_total{operation=\"write\"";
const COMMITTERS: u32 = 4;

async fn start(options: &Options, interval: Duration, partitions: u32) -> Result<Site> {
    let site = Site::with_directory(options, 3, interval).await?;
    site.client
        .admin()
        .timeout(TIMEOUT)
        .create_topic(NewTopic::new(TOPIC).partitions(partitions))
        .await?;
    Ok(site)
}

/// Counts the PUTs from one record in each partition until a restore point has them all.
pub(super) async fn puts(options: &Options) -> Result<()> {
    let site = start(options, options.interval(), options.partitions).await?;
    let (producer, mut counts) = (site.client.producer().build().await?, Vec::new());
    site.point_after(now_ms()).await?;
    for _ in 0..options.rounds {
        let (before, mut flood) = (site.metric(WRITES)?, Flood::new(&producer));
        for partition in 0..options.partitions {
            flood
                .send(Record::to(TOPIC).partition(partition).value(payload(100)))
                .await?;
        }
        flood.end().await?;
        site.point_after(now_ms()).await?;
        counts.push((site.metric(WRITES)? - before) as f64);
    }
    let name = format!("PUTs for a record in each of {} partitions", options.partitions);
    row::compare(
        (&name, &counts),
        ("one each", &[options.partitions.into()]),
        Aim::AtMost(0.002),
    );
    Ok(())
}

/// Deletes all disks under a sender just as the next cut is due. The worst moment is a little
/// later, just before that point is complete, so the points' greatest age is reported too.
pub(super) async fn loss(options: &Options) -> Result<()> {
    let (interval, mut site) = (options.interval(), start(options, options.interval(), 1).await?);
    let (producer, value) = (site.client.producer().build().await?, payload(16 * 1024));
    let (mut acknowledged, mut ages) = (Vec::new(), Vec::new());
    let sending = async {
        loop {
            if let Err(error) = producer.send(Record::to(TOPIC).value(value.clone())).await {
                return error;
            }
            acknowledged.push(Instant::now());
        }
    };
    let watching = async {
        let mut point_ms = site.point_after(now_ms()).await?;
        for _ in 0..options.rounds {
            let next_ms = site.point_after(point_ms).await?;
            ages.push((now_ms() - point_ms) as f64 / 1000.0);
            point_ms = next_ms;
        }
        tokio::time::sleep(interval.saturating_sub(Duration::from_millis(now_ms().abs_diff(point_ms)))).await;
        anyhow::Ok(Instant::now())
    };
    let lost_at = tokio::select! {
        error = sending => return Err(error.into()),
        time = watching => time?,
    };
    site.cluster.destroy()?;
    site.restore().await?;
    let partition = site.client.partitions(TOPIC).await?.remove(0);
    let ends = site
        .client
        .admin()
        .list_offsets([(partition.clone(), OffsetAt::Latest)])
        .await?;
    let oldest = acknowledged
        .get(ends[&partition].offset as usize)
        .context("no record was lost")?;
    for figure in [
        (
            "age of the oldest lost record, s",
            &[(lost_at - *oldest).as_secs_f64()][..],
        ),
        ("age of a restore point when the next is complete, s", &ages),
    ] {
        row::compare(
            figure,
            ("the interval", &[interval.as_secs_f64()]),
            Aim::AtMost(1.2),
        );
    }
    Ok(())
}

pub(super) async fn commits(options: &Options) -> Result<()> {
    let mut cases = [options.interval(), Duration::from_hours(1)].map(|interval| (interval, Vec::new()));
    for _ in 0..options.rounds {
        for (interval, tails) in &mut cases {
            let site = start(options, *interval, 3).await?;
            machine::settle()?;
            let time = options.duration().max(options.interval());
            let mut took = try_join_all((0..COMMITTERS).map(|index| commit(&site.client, index, time)))
                .await?
                .concat();
            took.sort_by(f64::total_cmp);
            tails.push(
                *took
                    .get(took.len() * 999 / 1000)
                    .context("no transaction was committed")?,
            );
        }
    }
    let name = format!(
        "transactions' p99.9 with a cut every {:?}, ms",
        options.interval()
    );
    row::compare((&name, &cases[0].1), ("no cuts", &cases[1].1), Aim::AtMost(1.5));
    Ok(())
}

/// Returns the time of each transaction from its begin to its commit, in milliseconds. A cut can
/// delay both ends.
async fn commit(client: &Client, index: u32, time: Duration) -> Result<Vec<f64>> {
    let mut producer = client.transactions(format!("committer-{index}")).build().await?;
    let (end, value, mut took) = (Instant::now() + time, payload(100), Vec::new());
    while Instant::now() < end {
        let (began, mut transaction) = (Instant::now(), producer.begin().await?);
        for partition in 0..3 {
            drop(
                transaction
                    .enqueue(Record::to(TOPIC).partition(partition).value(value.clone()))
                    .await?,
            );
        }
        transaction.commit().await?;
        took.push(1000.0 * began.elapsed().as_secs_f64());
    }
    // The first has opened the connections.
    Ok(took.split_off(1))
}
