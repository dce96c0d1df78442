//! The loads of a `tidelog` program's own client. Kafka has no rows for them.

use std::fs::File;
use std::io::{BufWriter, Seek as _, Write as _};

use anyhow::{Result, ensure};
use tokio::process::Command;

use super::loads::beside_reader;
use super::turn::{KEYED, Rows, Turn};
use crate::kafka::system::REPLICAS;
use crate::peers::load::RECORD_BYTES;
use crate::process;

/// Threads that take fewer CPU seconds for a GB get no row.
const NOTABLE_SECONDS: f64 = 0.01;

fn command(turn: &Turn<'_>, words: &[&str]) -> Option<Command> {
    let mut command = Command::new(turn.program?);
    command
        .args(words)
        .env("TIDELOG_BOOTSTRAP", turn.system.cluster()?.bootstrap().join(","));
    Some(command)
}

pub(super) async fn reader(turn: &Turn<'_>) -> Result<Rows> {
    match command(
        turn,
        &[
            "consume",
            KEYED,
            "--group",
            "own",
            "--from",
            "beginning",
            "-o",
            "json",
        ],
    ) {
        Some(reader) => beside_reader(turn, reader).await,
        None => Ok(Rows::new()),
    }
}

/// Writes the lines of a flood. Freeing them between two loads would stall the disk.
pub(super) fn input(records: u64) -> Result<File> {
    let (mut input, value) = (BufWriter::new(tempfile::tempfile()?), "v".repeat(RECORD_BYTES));
    (0..records).try_for_each(|key| writeln!(input, "{key}:{value}"))?;
    Ok(input.into_inner()?)
}

pub(super) async fn flood(turn: &Turn<'_>) -> Result<Rows> {
    let Some(mut produce) = command(turn, &["produce", KEYED, "--key-delimiter", ":"]) else {
        return Ok(Rows::new());
    };
    let mut input = turn.input.try_clone()?;
    input.rewind()?;
    produce.stdin(input);
    let pids = turn.system.pids();
    let before = process::cpu_by_thread(&pids)?;
    let (output, cost) = turn.cost_of(async { Ok(produce.output().await?) }).await?;
    ensure!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
    let mut rows = cost.rows(turn.records);
    let stored_gb = turn.records as f64 * RECORD_BYTES as f64 * f64::from(REPLICAS) / 1e9;
    for (name, cpu) in process::cpu_by_thread(&pids)? {
        let seconds = cpu
            .saturating_sub(before.get(&name).copied().unwrap_or_default())
            .as_secs_f64()
            / stored_gb;
        if name == "store-write" {
            rows.push(("store-write fills a core at, MB/s".into(), 1000.0 / seconds));
        }
        if seconds >= NOTABLE_SECONDS {
            rows.push((format!("{name}, CPU seconds for a stored GB"), seconds));
        }
    }
    rows.push((
        "memory of all brokers (PSS), MB".into(),
        process::pss_bytes_of(&pids)? as f64 / 1e6,
    ));
    Ok(rows)
}
