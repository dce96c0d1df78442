//! The producer: aiokafka with its defaults, so with `acks=1`.
//!
//! Its program reads lines of `ID TOPIC PARTITION SIZE`. For each it prints the id, followed by the
//! acknowledged offset or by an error. A record's value is its id, padded with spaces to that size.

use std::collections::BTreeMap;
use std::fs::File;
use std::path::Path;
use std::process::Stdio;
use std::sync::Arc;
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use parking_lot::Mutex;
use tidelog_client::ConsumedRecord;
use tidelog_history::account::{Account, Place, RecordId};
use tidelog_tests::cluster::Cluster;
use tidelog_tests::retry::TIMEOUT;
use tidelog_tests::{kafka, python};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};
use tokio::time::timeout;

/// Maximum number of records whose results have not been read. The pipes must hold their lines.
const MAX_PENDING: usize = 300;

/// A topic's name, and the index of a partition.
pub(super) type Target = (&'static str, u32);

pub(super) struct Sender {
    _child: Child,
    input: ChildStdin,
    output: Lines<BufReader<ChildStdout>>,
    account: Arc<Mutex<Account>>,
    last_id: RecordId,
    pending: BTreeMap<RecordId, Target>,
}

/// Returns the id in a record's value.
pub(super) fn id_in(record: &ConsumedRecord) -> Result<RecordId> {
    let value = record.value.as_deref().context("a record without a value")?;
    Ok(str::from_utf8(value)?.trim_end().parse()?)
}

impl Sender {
    pub(super) fn start(python: &Path, cluster: &Cluster, account: &Arc<Mutex<Account>>) -> Result<Self> {
        let mut child = Command::new(python)
            .arg(python::kafka_programs().join("sender.py"))
            .arg(kafka::addresses(cluster)?)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(File::create(cluster.folder().join("sender.log"))?)
            .kill_on_drop(true)
            .spawn()
            .context("starting the producer")?;
        Ok(Self {
            input: child.stdin.take().context("no input")?,
            output: BufReader::new(child.stdout.take().context("no output")?).lines(),
            _child: child,
            account: Arc::clone(account),
            last_id: 0,
            pending: BTreeMap::new(),
        })
    }

    /// Sends `count` records to each target, and replaces those that fail. Returns the
    /// acknowledged ones with their topics.
    pub(super) async fn send(
        &mut self,
        targets: &[Target],
        count: usize,
        size: usize,
    ) -> Result<Vec<(&'static str, RecordId)>> {
        let (mut unsent, mut acknowledged) = (targets.repeat(count), Vec::new());
        let mut last_success = Instant::now();
        while !unsent.is_empty() || !self.pending.is_empty() {
            while self.pending.len() < MAX_PENDING
                && let Some(target) = unsent.pop()
            {
                self.enqueue(target, size).await?;
            }
            match self.next_result().await? {
                (target, Ok(id)) => {
                    acknowledged.push((target.0, id));
                    last_success = Instant::now();
                }
                (target, Err(error)) => {
                    ensure!(
                        last_success.elapsed() < TIMEOUT,
                        "sends to {target:?} keep failing: {error}"
                    );
                    unsent.push(target);
                }
            }
        }
        Ok(acknowledged)
    }

    /// Sends one record, without waiting for its result unless too many are pending.
    pub(super) async fn enqueue(&mut self, target: Target, size: usize) -> Result<()> {
        if self.pending.len() >= MAX_PENDING {
            _ = self.next_result().await?;
        }
        self.last_id += 1;
        self.pending.insert(self.last_id, target);
        let line = format!("{} {} {} {size}\n", self.last_id, target.0, target.1);
        Ok(self.input.write_all(line.as_bytes()).await?)
    }

    /// Waits for the results of all pending records.
    pub(super) async fn flush(&mut self) -> Result<()> {
        while !self.pending.is_empty() {
            _ = self.next_result().await?;
        }
        Ok(())
    }

    /// Reads one record's result, and enters an acknowledgement in the account.
    async fn next_result(&mut self) -> Result<(Target, Result<RecordId, String>)> {
        let line = timeout(TIMEOUT, self.output.next_line()).await;
        let line = line.context("waiting for the producer")??;
        let line = line.context("the producer has ended; see sender.log")?;
        let (id, result) = line.split_once(' ').context("a line without a result")?;
        let id = id.parse()?;
        let target @ (topic, partition) = self.pending.remove(&id).context("an unknown id")?;
        let Ok(offset) = result.parse() else {
            return Ok((target, Err(result.to_owned())));
        };
        self.account
            .lock()
            .acknowledge(topic, id, Place { partition, offset });
        Ok((target, Ok(id)))
    }
}
