//! Moves and restores the topic of `measure moves`.

use std::time::Instant;

use anyhow::{Result, ensure};
use tidelog_client::{NewTopic, OffsetAt};
use tidelog_toolkit::admin::AdminExt as _;

use super::options::Options;
use super::row::{self, Aim};
use super::site::{Site, TIMEOUT, now_ms};
use crate::machine;
use crate::space::moves::{PARTITIONS, TOPIC, move_all};
use crate::space::{MIB, load};

const MOVE_RATE_MIB: u64 = 64;

pub(super) async fn moving(options: &Options) -> Result<()> {
    let (mib, site) = (options.large_mib, fill(options, options.large_mib).await?);
    site.client
        .admin()
        .tools()
        .set_move_rate(Some(MOVE_RATE_MIB * MIB))
        .await?;
    machine::settle()?;
    let began = Instant::now();
    move_all(&site.client, &site.cluster, 2, TIMEOUT).await?;
    row::compare(
        (&format!("moving {mib} MiB, s"), &[began.elapsed().as_secs_f64()]),
        (
            &format!("its size over the move rate of {MOVE_RATE_MIB} MiB/s"),
            &[mib as f64 / MOVE_RATE_MIB as f64],
        ),
        Aim::AtMost(0.05),
    );
    read_firsts(&site, TOPIC).await.map(drop)
}

/// A restore lasts from `recover --from` until each partition has served its oldest record.
pub(super) async fn restoring(options: &Options) -> Result<()> {
    let mut cases = [options.large_mib, options.large_mib / 10].map(|mib| (mib, Vec::new()));
    for (mib, times) in &mut cases {
        let mut site = fill(options, *mib).await?;
        let records = read_firsts(&site, TOPIC).await?;
        for _ in 0..options.rounds {
            site.point_after(0).await?;
            site.cluster.destroy()?;
            machine::settle()?;
            let began = Instant::now();
            site.restore().await?;
            let restored = read_firsts(&site, TOPIC).await?;
            times.push(began.elapsed().as_secs_f64());
            ensure!(
                restored == records,
                "{restored} of {records} records were restored"
            );
        }
    }
    let [(large, times), (small, others)] = cases;
    row::compare(
        (&format!("restoring {large} MiB, s"), &times),
        (&format!("{small} MiB"), &others),
        Aim::AtMost(1.5),
    );
    Ok(())
}

/// A copy lasts from the call until each partition has served its oldest record.
pub(super) async fn copying(options: &Options) -> Result<()> {
    let mut cases = [options.large_mib, options.large_mib / 10].map(|mib| (mib, Vec::new()));
    for (mib, times) in &mut cases {
        let site = fill(options, *mib).await?;
        let (admin, records) = (site.client.admin(), read_firsts(&site, TOPIC).await?);
        for round in 0..options.rounds {
            machine::settle()?;
            let (began, name) = (Instant::now(), format!("copy-{round}"));
            admin
                .tools()
                .restore_topic_from_bucket(TOPIC, &name, now_ms(), false)
                .await?;
            let copied = read_firsts(&site, &name).await?;
            times.push(began.elapsed().as_secs_f64());
            // Each producer takes one more offset in a copy.
            ensure!(copied >= records, "{copied} of {records} records came back");
        }
    }
    let [(large, times), (small, others)] = cases;
    row::compare(
        (&format!("bringing back a topic of {large} MiB, s"), &times),
        (&format!("{small} MiB"), &others),
        Aim::AtMost(2.0),
    );
    Ok(())
}

/// Writes the topic to broker 1, and waits until a restore point has all of it.
async fn fill(options: &Options, mib: u64) -> Result<Site> {
    let site = Site::with_directory(options, 3, options.interval()).await?;
    let topic = NewTopic::new(TOPIC).partitions(PARTITIONS).replication_factor(1);
    site.client.admin().create_topic(topic).await?;
    move_all(&site.client, &site.cluster, 1, TIMEOUT).await?;
    load(&site.client, &[TOPIC], mib * MIB).await?;
    // The first point may still have packed records whose segments were on their way.
    site.point_after(site.point_after(now_ms()).await?).await?;
    Ok(site)
}

/// Reads offset 0 of each partition, and returns the topic's number of records.
async fn read_firsts(site: &Site, topic: &str) -> Result<u64> {
    for partition in 0..PARTITIONS {
        let mut reader = site
            .client
            .consumer()
            .partition(topic, partition, 0)
            .build()
            .await?;
        ensure!(tokio::time::timeout(TIMEOUT, reader.recv()).await??.offset == 0);
    }
    let latest = site
        .client
        .partitions(topic)
        .await?
        .into_iter()
        .map(|one| (one, OffsetAt::Latest));
    Ok(site
        .client
        .admin()
        .list_offsets(latest)
        .await?
        .values()
        .map(|end| end.offset)
        .sum())
}
