//! Compares this program with an earlier version, or a secure cluster with an open one, under
//! floods of several shapes. The two alternate, each flood runs on a fresh cluster, and the same
//! `tidelog bench` generates the load for both.

use std::path::Path;

use anyhow::{Context, Result};
use serde_json::Value;
use tidelog_tests::cluster::{Cluster, READY};
use tidelog_tests::secure;

use crate::machine;
use crate::process::{self, Usage};
use crate::table::Table;
use crate::throughput::bench;

const BROKERS: u32 = 3;

/// Runs one flood for each combination of partition count and record size. Without `other`, a
/// secure cluster is compared with an open one.
pub(crate) async fn measure(
    other: Option<&Path>,
    (seconds, rounds): (u64, u32),
    partitions: &[u32],
    sizes: &[u32],
) -> Result<()> {
    let with_sizes = |&count| sizes.iter().map(move |&size| (count, size));
    let loads: Vec<_> = partitions.iter().flat_map(with_sizes).collect();
    let names = if other.is_some() {
        ["this", "other"]
    } else {
        ["secure", "open"]
    };
    let mut table = Table::new(names);
    for _ in 0..rounds {
        for &(partitions, record_bytes) in &loads {
            for (name, program) in names.into_iter().zip([None, other]) {
                machine::fill_page_cache()?;
                let mut cluster = Cluster::prepare(BROKERS, false, &[])?;
                (1..=BROKERS).for_each(|id| cluster.broker(id).run_program(program));
                if name == "secure" {
                    secure::configure(&mut cluster)?;
                }
                cluster.start_all()?;
                cluster.wait_ready(READY).await?;
                for (what, figure) in flood(&cluster, seconds, partitions, record_bytes)? {
                    let line = format!("{partitions} partitions, {record_bytes} bytes: {what}");
                    table.note(&line, name, figure);
                }
            }
        }
    }
    println!("floods of {seconds} s; {table}");
    Ok(())
}

fn flood(cluster: &Cluster, seconds: u64, partitions: u32, bytes: u32) -> Result<[(&'static str, f64); 6]> {
    let [seconds, partitions, bytes] =
        [seconds, partitions.into(), bytes.into()].map(|number| number.to_string());
    let produce = [
        "produce",
        "flood",
        "--keep",
        "-p",
        &partitions,
        "--record-size",
        &bytes,
    ];
    // Creates the topic.
    bench(cluster, &[&produce[..], &["-n", "1"]].concat())?;
    let before = Usage::of(&process::pids(cluster))?;
    let figures = bench(cluster, &[&produce[..], &["--seconds", &seconds]].concat())?;
    let used = Usage::of(&process::pids(cluster))?.since(before);
    let number = |value: &Value| value.as_f64().context("a figure is missing");
    let sent_bytes = number(&figures["bytes"])?;
    let written = used.written_bytes as f64 / sent_bytes / f64::from(BROKERS);
    Ok([
        ("MB/s", number(&figures["mb_per_second"])?),
        ("p99 ms", number(&figures["latency_ms"]["p99"])?),
        ("memory, MB", process::pss_bytes(cluster)? as f64 / 1e6),
        ("CPU s a GB", used.cpu.as_secs_f64() * 1e9 / sent_bytes),
        ("bytes written a byte", written),
        (
            "reading it back, MB/s",
            number(&bench(cluster, &["consume", "flood"])?["mb_per_second"])?,
        ),
    ])
}
