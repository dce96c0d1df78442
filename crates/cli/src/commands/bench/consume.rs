//! `tidelog bench consume`

use std::collections::BTreeMap;
use std::time::Instant;

use anyhow::Result;
use bytes::Bytes;
use clap::Args;
use tidelog_client::admin::PartitionOffset;
use tidelog_client::consumer::StartAt;
use tidelog_client::{Consumer, OffsetAt};
use tokio_util::sync::CancellationToken;

use super::CommonFlags;
use super::figures::Figures;
use super::progress::Progress;
use crate::waiting;

/// The default of `max.poll.records` in Kafka's Java client.
const RECORDS_AT_ONCE: u64 = 500;

/// Flags of `tidelog bench consume`.
#[derive(Debug, Args)]
pub(crate) struct Flags {
    #[command(flatten)]
    common: CommonFlags,
    /// Stop after this many records, or at the topic's current end if that comes first
    #[arg(short = 'n', long, value_name = "N")]
    records: Option<u64>,
}

pub(super) async fn run(flags: &Flags, signalled: &CancellationToken) -> Result<()> {
    let common = &flags.common;
    let (mut consumer, wanted) = super::prepared(signalled, prepare(flags)).await?;
    let progress = Progress::start("read", None, Some(wanted));
    let ends = consumer.end_offsets().await?;
    let began = Instant::now();
    let (mut records, mut bytes) = (0, 0);
    while records < wanted {
        let limit = (wanted - records).min(RECORDS_AT_ONCE) as usize;
        let read = signalled.run_until_cancelled(consumer.recv_many_until(&ends, limit));
        let read = read.await.transpose()?.unwrap_or_default();
        if read.is_empty() {
            break;
        }
        records += read.len() as u64;
        progress.set(records);
        let values = read.iter().filter_map(|record| record.value.as_ref());
        bytes += values.map(Bytes::len).sum::<usize>() as u64;
    }
    let elapsed = began.elapsed();
    progress.end();
    Figures::new(records, 0, bytes, elapsed).show(common)?;
    super::ended(signalled, 0)
}

/// Returns a consumer positioned at the log start, and the most records that it can read.
async fn prepare(flags: &Flags) -> Result<(Consumer, u64)> {
    let common = &flags.common;
    let client = common.connect.client().await?;
    let timeout = common.connect.timeout();
    let partitions = waiting::for_topic(&client, &common.topic, timeout).await?;
    let admin = client.admin().timeout(timeout);
    let at = |at| partitions.iter().cloned().map(move |partition| (partition, at));
    let starts = admin.list_offsets(at(OffsetAt::Earliest)).await?;
    let ends = admin.list_offsets(at(OffsetAt::Latest)).await?;
    let offsets =
        |found: &BTreeMap<_, PartitionOffset>| found.values().map(|found| found.offset).sum::<u64>();
    let wanted = (offsets(&ends) - offsets(&starts)).min(flags.records.unwrap_or(u64::MAX));
    let from = StartAt::from(OffsetAt::Earliest);
    let assigned = partitions.into_iter().map(|partition| (partition, from));
    let consumer = client.consumer().assign(assigned).build().await?;
    Ok((consumer, wanted))
}
