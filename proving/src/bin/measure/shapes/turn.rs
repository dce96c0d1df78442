//! One running cluster, and the cost of a load to its brokers.

use std::fs::File;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::Result;
use tidelog_tests::kafka::java::ClassPath;
use tokio::process::Command;

use crate::kafka::system::{REPLICAS, System};
use crate::pace;
use crate::peers::load::{Load, PreparedLoad, RECORD_BYTES};
use crate::process::Usage;

pub(super) const KEYED: &str = "keyed";
pub(super) const QUIET: &str = "quiet";
pub(super) const CPU: &str = "brokers' CPU µs a record";
/// The records that librdkafka has in flight. They fill the buffer of Tidelog's client too.
const WINDOW: usize = 32 * 1024;

pub(super) type Rows = Vec<(String, f64)>;

pub(super) struct Turn<'a> {
    pub(super) system: System,
    /// The brokers' program, or `None` for Kafka.
    pub(super) program: Option<&'a Path>,
    pub(super) partitions: u32,
    pub(super) load_program: &'a Path,
    pub(super) jars: &'a ClassPath,
    pub(super) seconds: u64,
    pub(super) input: &'a File,
    pub(super) records: u64,
}

pub(super) struct Cost {
    pub(super) time: Duration,
    pub(super) usage: Usage,
}

impl Cost {
    pub(super) fn cpu_row(&self, records: u64) -> (String, f64) {
        (CPU.into(), 1e6 * self.usage.cpu.as_secs_f64() / records as f64)
    }

    pub(super) fn rows(&self, records: u64) -> Rows {
        let bytes = records as f64 * RECORD_BYTES as f64;
        let written = self.usage.written_bytes as f64 / bytes / f64::from(REPLICAS);
        vec![
            ("MB/s".into(), bytes / 1e6 / self.time.as_secs_f64()),
            self.cpu_row(records),
            ("bytes written for each byte of a replica".into(), written),
        ]
    }
}

impl Turn<'_> {
    pub(super) async fn create_topics(&self) -> Result<()> {
        self.system.create_topic(QUIET, 1).await?;
        self.system.create_topic(KEYED, self.partitions).await?;
        // Its first records are acknowledged once every follower fetches.
        self.prepare(1, &[]).await.map(drop)
    }

    pub(super) async fn cost_of<T>(&self, work: impl Future<Output = Result<T>>) -> Result<(T, Cost)> {
        let pids = self.system.pids();
        let (began, before) = (Instant::now(), Usage::of(&pids)?);
        let result = work.await?;
        let (time, usage) = (began.elapsed(), Usage::of(&pids)?.since(before));
        Ok((result, Cost { time, usage }))
    }

    /// Connects librdkafka, which sends a record to each partition.
    pub(super) async fn prepare(&self, senders: usize, flags: &[&str]) -> Result<PreparedLoad> {
        let mut program = Command::new(self.load_program);
        program
            .arg(format!("--servers={}", self.system.bootstrap()?))
            .arg(format!("--partitions={}", self.partitions))
            .args(flags);
        Load {
            senders,
            window: WINDOW,
        }
        .prepare(program, KEYED, self.seconds)
        .await
    }

    pub(super) async fn keyed(&self, senders: usize, flags: &[&str]) -> Result<Rows> {
        let load = self.prepare(senders, flags).await?;
        let (figures, cost) = self.cost_of(load.run()).await?;
        let mut rows = cost.rows(figures.records);
        if !figures.delivered_ms.is_empty() {
            rows.push((
                "until a consumer has it, p50 ms".into(),
                pace::percentile(&figures.delivered_ms, 50),
            ));
        }
        Ok(rows)
    }
}
