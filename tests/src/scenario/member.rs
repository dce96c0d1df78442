//! A group member that enters the records it reads into a ledger.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use anyhow::{Context, Result};
use tidelog_client::{Client, OffsetReset};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use super::{RowHeader, SharedLedger};

/// Interval between a member's commits.
const COMMIT_INTERVAL: Duration = Duration::from_millis(500);
/// Timeout for leaving the group.
const CLOSE: Duration = Duration::from_secs(20);

/// A running member.
pub struct Member {
    /// The member's name, for messages.
    pub name: String,
    read: Arc<AtomicUsize>,
    stop: CancellationToken,
    task: JoinHandle<Result<()>>,
}

/// The result of a member's run.
#[derive(Debug, Clone)]
pub struct MemberReport {
    pub name: String,
    /// Number of records that the member received.
    pub read: usize,
}

impl Member {
    /// Joins a group, and reads until `leave` is called.
    pub fn join(client: Client, group: &str, topic: &str, name: &str, ledger: SharedLedger) -> Self {
        let read = Arc::new(AtomicUsize::new(0));
        let stop = CancellationToken::new();
        let member_task = MemberTask {
            client,
            group: group.to_owned(),
            topic: topic.to_owned(),
            ledger,
            read: Arc::clone(&read),
            stop: stop.clone(),
        };
        Self {
            name: name.to_owned(),
            read,
            stop,
            task: tokio::spawn(member_task.run()),
        }
    }

    /// Returns the number of records received so far.
    pub fn read(&self) -> usize {
        self.read.load(Ordering::Relaxed)
    }

    /// Commits, leaves the group, and returns the member's report.
    pub async fn leave(self) -> Result<MemberReport> {
        self.stop.cancel();
        self.task
            .await?
            .with_context(|| format!("member {}", self.name))?;
        Ok(MemberReport {
            name: self.name,
            read: self.read.load(Ordering::Relaxed),
        })
    }
}

struct MemberTask {
    client: Client,
    group: String,
    topic: String,
    ledger: SharedLedger,
    read: Arc<AtomicUsize>,
    stop: CancellationToken,
}

impl MemberTask {
    async fn run(self) -> Result<()> {
        let mut consumer = self
            .client
            .group(&self.group)
            .topics([self.topic.as_str()])
            .auto_offset_reset(OffsetReset::Earliest)
            .build()
            .await
            .context("joining the group")?;
        let mut commit = tokio::time::interval(COMMIT_INTERVAL);
        loop {
            tokio::select! {
                () = self.stop.cancelled() => break,
                _ = commit.tick() => {
                    // After a failed commit, either the next commit covers its records or they are
                    // redelivered (at-least-once).
                    if let Err(error) = consumer.commit().await && !error.is_retriable() {
                        return Err(error).context("committing");
                    }
                }
                record = consumer.recv() => {
                    let record = record.context("reading")?;
                    let row = record.headers.last(RowHeader::NAME).flatten();
                    let row = RowHeader::parse(row.context("a record without its number")?)?;
                    self.ledger.lock().deliver(row, (record.partition, record.offset));
                    self.read.fetch_add(1, Ordering::Relaxed);
                    consumer.mark(&record);
                }
            }
        }
        consumer.close(CLOSE).await.context("leaving the group")
    }
}
