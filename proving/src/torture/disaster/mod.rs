//! The end of a run with a bucket: all disks are lost under load, and the bucket restores the
//! cluster (B4).
//!
//! The checker has judged the earlier loads by then, so their [`contents`] must come back exactly.
//! A last [`load`] runs into the loss. Its [`history`] says what the restore point must have.
//! The cluster then goes back to two earlier points. Before all that, it undoes [`mistakes`].

mod contents;
mod history;
mod load;
mod mistakes;

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use parking_lot::Mutex;
use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use tidelog_client::Client;
use tidelog_tests::bucket::StoreFault;
use tidelog_tests::cluster::Cluster;
use tidelog_tests::retry::{TIMEOUT, insist};
use tidelog_tests::wait;
use tidelog_toolkit::admin::{AdminExt as _, topic_settings};

use self::history::{History, now_ms};
use super::bucket::INTERVAL;
use super::log_files::wait_replicated;
use super::nemesis::{Fault, Nemesis};
use super::security::Security;

/// With this delay of each request, the loss often falls into a round or an upload.
const STORE_DELAY: Duration = Duration::from_millis(100);
const RESTORES: usize = 3;

#[derive(Debug, Clone)]
pub struct RestoreCounts {
    pub store_faults: BTreeMap<&'static str, usize>,
    /// Records of the earlier loads.
    pub compared: usize,
    /// Records of the last load's input.
    pub acknowledged: usize,
    pub restored: usize,
    /// Age of the restore point when the disks were lost.
    pub point_age: Duration,
    /// Ages of the earlier points that were restored afterwards.
    pub earlier_ages: Vec<Duration>,
}

pub(super) async fn run(
    nemesis: &mut Nemesis,
    security: Security,
    random: &mut StdRng,
) -> Result<RestoreCounts> {
    nemesis.heal().await?;
    let client = security.operator(nemesis.cluster()).await?;
    wait_replicated(&client).await?;
    keep_delayed_messages(&client).await?;
    wait_evicted(&client).await?;
    Box::pin(mistakes::undo(nemesis, &client, random))
        .await
        .context("undoing mistakes")?;
    let before = contents::read(&client).await?;
    load::prepare(&client).await?;
    let (history, began_ms) = (Mutex::new(History::default()), now_ms());
    let lost_ms = tokio::select! {
        ended = Box::pin(load::run(&client, &history)) => bail!("the last load ended: {ended:?}"),
        lost = Box::pin(lose_disks(nemesis, &client, &history, random)) => lost?,
    };
    let bucket = nemesis.bucket.as_mut().context("a bucket")?;
    bucket.heal().await;
    let (store, store_faults) = (bucket.store.clone(), bucket.counts());
    let (history, mut times, mut restored) = (history.into_inner(), Vec::new(), Vec::new());
    let mut at = None::<String>;
    while times.len() < RESTORES {
        let report = store.recover(nemesis.cluster(), at.as_deref().as_slice())?;
        let cut_ms = report["point_ms"].as_i64().context("the point's time")?;
        ensure!(!times.contains(&cut_ms), "the point of {cut_ms} came twice");
        times.push(cut_ms);
        // The old clients may still repeat requests. They must not reach the new cluster.
        for id in 1..=super::BROKERS {
            nemesis.cluster().broker(id).move_client()?;
        }
        nemesis.heal().await?;

        let client = security.operator(nemesis.cluster()).await?;
        wait_replicated(&client).await?;
        before.compare(&contents::read(&client).await?)?;
        let found = Box::pin(load::finish(&client)).await?;
        history
            .check(cut_ms, &found)
            .with_context(|| format!("B4 and B6, at {cut_ms}"))?;
        restored.push(found.input.len());
        insist("resuming retention", || async {
            client.admin().tools().resume_retention().await
        })
        .await?;
        wait_whole_point(nemesis.cluster(), &client).await?;
        if times.len() < RESTORES {
            let mut points = client.admin().tools().list_restore_points().await?;
            points.retain(|one| {
                one.is_whole && (began_ms..times[0]).contains(&one.time_ms) && !times.contains(&one.time_ms)
            });
            let next = points
                .choose(random)
                .context("no other whole point has the last load")?;
            at = Some(format!("--at=@{}", next.time_ms));
            nemesis.destroy()?;
        }
    }
    let mut ages = times
        .iter()
        .map(|cut_ms| Duration::from_millis(lost_ms.abs_diff(*cut_ms)));
    Ok(RestoreCounts {
        store_faults,
        compared: before.records,
        acknowledged: history.sends.len(),
        restored: restored[0],
        point_age: ages.next().unwrap_or_default(),
        earlier_ages: ages.collect(),
    })
}

/// Stops the retention of delayed messages. It is an hour, so in a long run it would delete records
/// between the reading of the contents and the loss.
async fn keep_delayed_messages(client: &Client) -> Result<()> {
    let (admin, change) = (client.admin(), topic_settings([("retention.ms", "-1")]));
    for topic in admin.list_topics(false).await?.topics {
        if topic.name.starts_with("__delayed-") {
            insist("stopping retention", || {
                admin.tools().alter_topic_configs(&topic.name, change.clone())
            })
            .await?;
        }
    }
    Ok(())
}

/// Requires that the uploads have caught up: only the bucket has the main topic's records.
async fn wait_evicted(client: &Client) -> Result<()> {
    wait::until("the main topic to be evicted", TIMEOUT, async || {
        let (topic, tiers) = client.admin().describe_topic_with_tiers(super::TOPIC).await?;
        let evicted = tiers
            .values()
            .filter(|one| one.local_bytes == 0 && one.archived_bytes > 0);
        ensure!(evicted.count() == topic.partitions.len(), "{tiers:?}");
        Ok(())
    })
    .await
}

/// Returns the time of the loss.
async fn lose_disks(
    nemesis: &mut Nemesis,
    client: &Client,
    history: &Mutex<History>,
    random: &mut StdRng,
) -> Result<i64> {
    nemesis
        .bucket
        .as_mut()
        .context("a bucket")?
        .begin_faults(random.random());
    for fault in [Fault::Kill, Fault::Isolate] {
        nemesis.inject(client, Some(fault), random).await?;
    }
    let proxy = nemesis.bucket.as_mut().context("a bucket")?.heal().await;
    proxy.inject(StoreFault::Delay(STORE_DELAY));
    // B4 promises nothing for a point that was cut while a partition had no leader.
    wait_replicated(client).await?;
    let healed_ms = now_ms();
    wait::until("the last load", TIMEOUT, async || {
        history.lock().check_busy_since(healed_ms)
    })
    .await?;
    for _ in 0..RESTORES {
        wait_whole_point(nemesis.cluster(), client).await?;
    }
    tokio::time::sleep(INTERVAL.mul_f64(random.random_range(1.0..4.0))).await;
    eprintln!("{:.0}: all disks are lost", jiff::Timestamp::now());
    let lost_ms = now_ms();
    nemesis.destroy()?;
    Ok(lost_ms)
}

/// Waits for a new restore point, and until no broker reports a problem with the bucket.
async fn wait_whole_point(cluster: &Cluster, client: &Client) -> Result<()> {
    let since_ms = Some(now_ms());
    wait::until("a whole restore point", TIMEOUT, async || {
        for address in cluster.bootstrap() {
            let report = client
                .admin()
                .tools()
                .broker_report(&address)
                .await?
                .bucket
                .context("no bucket")?;
            ensure!(
                report.point_ms > since_ms && report.problems.is_empty(),
                "{report:?}"
            );
        }
        Ok(())
    })
    .await
}
