//! One producer that keeps writing to every partition with `acks=all`.
//!
//! For each partition it sends a record, waits for the outcome, pauses, and sends the next one,
//! also after an error. A probe program takes the arguments
//! `LIBRARY BOOTSTRAP TOPIC PARTITIONS PAUSE_MS defaults|tuned` and prints `PARTITION SENT ACKED`
//! for each acknowledged record, in Unix milliseconds. Its errors go to `probe-LIBRARY.log` in the
//! scratch folder.

use std::fs::File;
use std::process::Stdio;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::{Context, Result};
use parking_lot::Mutex;
use tidelog_client::{Client, Record};
use tidelog_tests::python;
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::Command;
use tokio::task::JoinSet;

use super::{PARTITIONS, TOPIC};

/// Pause between a partition's records. A measured wait may be too long by this much.
const PAUSE: Duration = Duration::from_millis(100);

/// A running probe producer. Dropping it stops the producer.
pub(super) struct Probe {
    pub(super) name: &'static str,
    /// The acknowledgements, in order of arrival.
    acks: Arc<Mutex<Vec<Ack>>>,
    tasks: JoinSet<()>,
}

struct Ack {
    partition: u32,
    sent: SystemTime,
    acked: SystemTime,
}

impl Probe {
    /// Starts a probe that uses its own Tidelog client.
    pub(super) async fn native(name: &'static str, bootstrap: Vec<String>) -> Result<Self> {
        let mut probe = Self::new(name);
        let client = Client::builder(bootstrap).connect().await?;
        let producer = client.producer().build().await?;
        for partition in 0..PARTITIONS {
            let (producer, acks) = (producer.clone(), Arc::clone(&probe.acks));
            probe.tasks.spawn(async move {
                loop {
                    let sent = SystemTime::now();
                    let record = Record::to(TOPIC).partition(partition).value("probe");
                    if producer.send(record).await.is_ok() {
                        let acked = SystemTime::now();
                        acks.lock().push(Ack {
                            partition,
                            sent,
                            acked,
                        });
                    }
                    tokio::time::sleep(PAUSE).await;
                }
            });
        }
        Ok(probe)
    }

    /// Starts a probe that runs an external program.
    pub(super) fn run(
        name: &'static str,
        mut program: Command,
        bootstrap: &str,
        tuned: bool,
    ) -> Result<Self> {
        let mut probe = Self::new(name);
        let mut child = program
            .args([name, bootstrap, TOPIC])
            .args([PARTITIONS.to_string(), PAUSE.as_millis().to_string()])
            .arg(if tuned { "tuned" } else { "defaults" })
            .stdout(Stdio::piped())
            .stderr(File::create(
                python::scratch()?.join(format!("probe-{name}.log")),
            )?)
            .kill_on_drop(true)
            .spawn()
            .with_context(|| format!("starting the probe of {name}"))?;
        let mut lines = BufReader::new(child.stdout.take().context("a piped output")?).lines();
        let acks = Arc::clone(&probe.acks);
        probe.tasks.spawn(async move {
            while let Ok(Some(line)) = lines.next_line().await {
                acks.lock().extend(Ack::parse(&line));
            }
            eprintln!("the probe of {name} ended: {:?}", child.wait().await);
        });
        Ok(probe)
    }

    /// Returns the time from `since` until every partition had acknowledged a record sent after
    /// `since`, or `None` if some partition has not yet.
    pub(super) fn written_after(&self, since: SystemTime) -> Option<Duration> {
        let acks = self.acks.lock();
        let recent = &acks[acks.partition_point(|ack| ack.acked <= since)..];
        (0..PARTITIONS).try_fold(Duration::ZERO, |longest, partition| {
            let first = recent
                .iter()
                .find(|ack| ack.partition == partition && ack.sent > since)?;
            Some(longest.max(first.acked.duration_since(since).ok()?))
        })
    }

    fn new(name: &'static str) -> Self {
        Self {
            name,
            acks: Arc::default(),
            tasks: JoinSet::new(),
        }
    }
}

impl Ack {
    fn parse(line: &str) -> Option<Self> {
        let mut words = line.split(' ');
        let time = |ms: &str| Some(UNIX_EPOCH + Duration::from_millis(ms.parse().ok()?));
        Some(Self {
            partition: words.next()?.parse().ok()?,
            sent: time(words.next()?)?,
            acked: time(words.next()?)?,
        })
    }
}
