//! Measures commit latency while the coordinator snapshots its state to trim its log, and how much
//! the next coordinator has to load.

use std::ops::Range;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use futures::stream::{StreamExt, TryStreamExt, iter};
use tidelog_client::{Client, NewTopic, TopicPartition};
use tidelog_tests::cluster::Cluster;
use tidelog_types::{GroupId, coordinator_partition};
use tokio::task::{JoinSet, spawn};
use tokio::time::interval;

use crate::pace::p99;
use crate::space::{MIB, topic_bytes_on};

const TOPIC: &str = "snapshots";
const PARTITIONS: u32 = 200;
/// Number of groups whose commits make up the state. All have the same coordinator.
const GROUPS: usize = 500;
/// Time between two commits of all partitions.
const LOAD_PACE: Duration = Duration::from_millis(10);
/// Time between two measured commits.
const PACE: Duration = Duration::from_millis(10);
const SAMPLE_INTERVAL: Duration = Duration::from_millis(100);
/// Assumed duration of the snapshot before each trim. Slightly less than the real duration.
const COPYING: Duration = Duration::from_millis(700);
/// Assumed time after a trim during which the disks free the trimmed data.
const FREEING: Duration = Duration::from_millis(300);
const DURATION: Duration = Duration::from_mins(2);

/// The size of the coordinator's log at one moment.
struct SizeSample {
    at: Instant,
    bytes: u64,
}

/// A commit's scheduled time, and its latency from then in milliseconds.
type Commit = (Instant, f64);

pub(crate) async fn measure() -> Result<()> {
    let cluster = Cluster::start(3).await?;
    let client = Client::builder(cluster.bootstrap()).connect().await?;
    client
        .admin()
        .create_topic(NewTopic::new(TOPIC).partitions(PARTITIONS))
        .await?;
    let partitions = client.partitions(TOPIC).await?;
    let groups = groups()?;
    iter(&groups)
        .map(|group| commit(&client, group, &partitions, 0))
        .buffer_unordered(10)
        .try_collect::<()>()
        .await?;
    let end = Instant::now() + DURATION;
    // Commit on a separate task, because sampling the log size blocks its task.
    let commits = spawn(paced(
        client.clone(),
        groups[0].clone(),
        partitions[0].clone(),
        end,
    ));
    let ((), samples) = tokio::try_join!(
        load(&client, &groups[1..], &partitions, end),
        sample_log_size(&cluster, &client, &groups[0], end),
    )?;
    report(&commits.await??, &samples)
}

/// Returns group names that map to the same partition of `__consumer_offsets`.
fn groups() -> Result<Vec<String>> {
    let mut groups = Vec::new();
    for number in 0.. {
        let name = format!("snapshots-{number}");
        if coordinator_partition(&name.parse::<GroupId>()?).0 == 0 {
            groups.push(name);
        }
        if groups.len() == GROUPS {
            break;
        }
    }
    Ok(groups)
}

async fn commit(client: &Client, group: &str, partitions: &[TopicPartition], offset: u64) -> Result<()> {
    let offsets = partitions.iter().map(|partition| (partition.clone(), offset));
    let offsets: Vec<_> = offsets.collect();
    client
        .admin()
        .commit_group_offsets(group, offsets)
        .await
        .context("committing")
}

/// Commits for one group and partition on a fixed schedule.
async fn paced(
    client: Client,
    group: String,
    partition: TopicPartition,
    end: Instant,
) -> Result<Vec<Commit>> {
    let mut ticks = interval(PACE);
    let mut open = JoinSet::new();
    for offset in 0.. {
        let due = ticks.tick().await.into_std();
        if due >= end {
            break;
        }
        let (client, group, partition) = (client.clone(), group.clone(), partition.clone());
        open.spawn(async move {
            commit(&client, &group, &[partition], offset).await?;
            anyhow::Ok((due, 1000.0 * due.elapsed().as_secs_f64()))
        });
    }
    open.join_all().await.into_iter().collect()
}

/// Commits for the other groups, to make the log grow.
async fn load(client: &Client, groups: &[String], partitions: &[TopicPartition], end: Instant) -> Result<()> {
    let mut ticks = interval(LOAD_PACE);
    for (offset, group) in (1..).zip(groups.iter().cycle()) {
        ticks.tick().await;
        if Instant::now() >= end {
            break;
        }
        commit(client, group, partitions, offset).await?;
    }
    Ok(())
}

async fn sample_log_size(
    cluster: &Cluster,
    client: &Client,
    group: &str,
    end: Instant,
) -> Result<Vec<SizeSample>> {
    let coordinator = client.admin().group_coordinator(group).await?.broker_id;
    let broker = &cluster.brokers()[coordinator as usize - 1];
    let mut ticks = interval(SAMPLE_INTERVAL);
    let mut samples = Vec::new();
    while Instant::now() < end {
        ticks.tick().await;
        samples.push(SizeSample {
            at: Instant::now(),
            bytes: topic_bytes_on(broker, "__consumer_offsets")?,
        });
    }
    Ok(samples)
}

fn report(commits: &[Commit], samples: &[SizeSample]) -> Result<()> {
    let last = samples.last().context("nobody looked")?;
    let cuts: Vec<_> = samples
        .windows(2)
        .filter(|pair| pair[1].bytes < pair[0].bytes)
        .collect();
    ensure!(
        !cuts.is_empty(),
        "the log was never cut, and has {} MiB",
        last.bytes / MIB
    );
    let longest = cuts.iter().map(|cut| cut[0].bytes).max().unwrap_or_default();
    let shortest = cuts.iter().map(|cut| cut[1].bytes).min().unwrap_or_default();
    println!(
        "{GROUPS} groups with {PARTITIONS} offsets each: their log was cut {} times, from {:.1} MiB at most to \
         {:.1} at least ({:.1} times)",
        cuts.len(),
        longest as f64 / MIB as f64,
        shortest as f64 / MIB as f64,
        longest as f64 / shortest as f64,
    );
    let copying_since = |end: Instant| end.checked_sub(COPYING).unwrap_or(end);
    let copying = cuts.iter().map(|cut| copying_since(cut[0].at)..cut[0].at);
    let copying = copying.collect();
    let freeing = cuts.iter().map(|cut| cut[0].at..cut[1].at + FREEING).collect();
    let (copying, others) = divided(commits, copying);
    let (freeing, others) = divided(&others, freeing);
    println!(
        "99 of 100 commits take {:.1} ms while the state is copied, {:.1} ms while the disks free what was cut off, \
         and {:.1} ms otherwise",
        p99_of(&copying),
        p99_of(&freeing),
        p99_of(&others),
    );
    Ok(())
}

/// Splits commits into those scheduled within one of `times`, and the rest.
fn divided(commits: &[Commit], times: Vec<Range<Instant>>) -> (Vec<Commit>, Vec<Commit>) {
    let is_within = |(due, _): &Commit| times.iter().any(|time| time.contains(due));
    commits.iter().partition(|commit| is_within(commit))
}

fn p99_of(commits: &[Commit]) -> f64 {
    p99(&commits.iter().map(|(_, took)| *took).collect::<Vec<_>>())
}
