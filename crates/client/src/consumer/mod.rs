//! Consuming records, as a member of a group or from manually assigned partitions.
//!
//! | module | purpose |
//! | --- | --- |
//! | `builder`, `options` | building a consumer |
//! | `slot`, `slots`, `buffer` | partition state, round-robin delivery, fetched records (no I/O) |
//! | `throttled_error` | rate limit for repeated errors (no I/O) |
//! | `plan` | choice of the partitions to fetch next (no I/O) |
//! | `shared` | holds the state above under a lock, and wakes waiting tasks |
//! | `fetcher`, `broker_stream`, `lookups` | the tasks that fetch |
//! | `added` | the task that finds added partitions without a group |
//! | `membership` | the tasks that keep a member in its group |
//! | `committer`, `offset`, `listener` | commits and hooks |
//! | `source`, `store` | offsets that transactions commit, and those in the application's database |
//! | `stream`, `feed` | records as a stream, and for handlers |

mod added;
mod broker_stream;
mod buffer;
mod builder;
mod committer;
mod errors;
mod feed;
mod fetcher;
mod kept;
mod listener;
mod lookups;
mod membership;
mod offset;
mod options;
mod plan;
mod shared;
mod slot;
mod slots;
mod source;
mod store;
mod stream;
#[cfg(test)]
mod tests;
mod throttled_error;

use std::collections::BTreeMap;
use std::mem::DropGuard;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tidelog_types::TopicPartition;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinSet;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::admin_types::CommittedOffset;
use crate::client::Client;
use crate::error::{Error, ErrorKind, Result};
use crate::leaders;
use crate::offsets::OffsetAt;
use crate::queue_types::Hindrance;
use crate::record::ConsumedRecord;
use crate::wire::log::{FindOffset, PartitionQuery};
use crate::wire::session::AssignedPartition;

pub use builder::{AssignedConsumerBuilder, GroupConsumerBuilder};
pub use committer::Committer;
pub use listener::{HookFuture, RebalanceListener};
pub use offset::OffsetAndMetadata;
pub use options::{OffsetReset, StartAt};
pub use tidelog_record::{HeaderIter, HeaderView, Headers};

pub use store::{Assignment, StoredOffset};
pub use stream::RecordStream;

pub(crate) use feed::{Feed, Status};
use shared::Shared;
pub(crate) use slots::{SlotId, decoded_bytes};
pub(crate) use source::{Positions, Source};

/// End offsets by partition. Each is the offset after the last record.
pub type Ends = BTreeMap<TopicPartition, u64>;

/// Timeout for looking up end offsets.
const END_OFFSETS_TIMEOUT: Duration = Duration::from_secs(30);

/// Reads records. Created by [`Client::group`] or [`Client::consumer`].
///
/// [`recv`](Self::recv) returns one record at a time, in offset order within a partition. A bounded
/// amount of further records is prefetched. Call [`mark`](Self::mark) for each processed record, in
/// any order, and call [`commit`](Self::commit) periodically. A commit covers only each partition's
/// contiguous run of marked records. Marked records are also committed before a partition moves to
/// another member, and by [`close`](Self::close). Every record is thus processed at least once:
/// after a crash, uncommitted records are delivered again.
///
/// If the application does not poll for a record within `max_poll_interval`, the member leaves its
/// group, and rejoins with the next poll. Heartbeats do not depend on the application.
///
/// A member that cannot reach its coordinator pauses within 3 s, before its partitions can go to
/// another member. It continues in place if it still owns them when it reconnects.
///
/// Dropping a consumer without closing it neither commits nor leaves the group. Its partitions go
/// to other members 3 s later, and those of a static member when its session expires.
///
/// ```no_run
/// # async fn example(client: tidelog_client::Client) -> tidelog_client::Result<()> {
/// use std::time::Duration;
///
/// let mut consumer = client.group("inventory").topics(["orders"]).build().await?;
/// for _ in 0..100 {
///     let record = consumer.recv().await?;
///     println!("{}-{}@{}: {:?}", record.topic, record.partition, record.offset, record.value);
///     consumer.mark(&record);
/// }
/// consumer.close(Duration::from_secs(10)).await?;
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub struct Consumer {
    client: Client,
    shared: Arc<Shared>,
    /// The background tasks. Dropping the consumer and its streams aborts them.
    tasks: Arc<Mutex<JoinSet<()>>>,
    member: Option<Member>,
}

/// The state that only a group member has.
#[derive(Debug)]
struct Member {
    committer: Committer,
    closing: mpsc::Sender<oneshot::Sender<Result<()>>>,
    /// Cancelled when the session has ended.
    session_ended: CancellationToken,
    /// The last incarnation whose first assignment is in place.
    assigned: watch::Receiver<u64>,
}

impl Consumer {
    /// Waits for the next record. While brokers are unreachable or a partition has no leader, the
    /// consumer logs the problem and keeps retrying.
    ///
    /// An error concerns either one partition or the whole consumer:
    ///
    /// - A partition's error is returned in turn with the other partitions' records. A
    ///   *non-retriable* error (see [`Error::is_retriable`]) stops the partition until
    ///   [`seek`](Self::seek) or a rebalance. Examples are corrupt data, and a position outside the
    ///   log when `auto_offset_reset` is none. A *retriable* error, such as a partition that has
    ///   been unknown for 30 s, does not stop it: reading resumes when the cause is gone.
    /// - A fatal error, such as a permanently refused member, is returned by every later call.
    ///   Create a new consumer.
    ///
    /// An error is returned immediately the first time. While it lasts it is repeated with a
    /// backoff of up to one second, so a loop that only logs errors does not spin.
    ///
    /// Cancel-safe: dropping the future loses no record.
    pub async fn recv(&mut self) -> Result<ConsumedRecord> {
        self.shared.recv(true).await
    }

    /// Waits for the next record like [`recv`](Self::recv), and adds those that have already been
    /// fetched, until there are `limit` records or 4 MiB. That costs less for each record. A limit
    /// of 0 counts as 1. Cancel-safe.
    ///
    /// A rebalance waits until these records are marked, or until the next poll.
    ///
    /// ```no_run
    /// # async fn example(mut consumer: tidelog_client::Consumer) -> tidelog_client::Result<()> {
    /// for record in consumer.recv_many(500).await? {
    ///     println!("{:?}", record.value);
    ///     consumer.mark(&record);
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub async fn recv_many(&mut self, limit: usize) -> Result<Vec<ConsumedRecord>> {
        let first = self.shared.recv(false).await?;
        Ok(self.shared.with_more(first, None, limit))
    }

    /// Like [`recv_many`](Self::recv_many), with the end offsets of
    /// [`recv_until`](Self::recv_until). Returns no records once they are reached.
    pub async fn recv_many_until(&mut self, ends: &Ends, limit: usize) -> Result<Vec<ConsumedRecord>> {
        let first = self.shared.next(Some(ends), false).await?;
        Ok(first.map_or_else(Vec::new, |first| self.shared.with_more(first, Some(ends), limit)))
    }

    /// Waits for the next record below the end offsets in `ends`. Returns `None` once every
    /// partition in `ends` has been read up to its end offset. It does not wait for partitions that
    /// are missing from `ends` or no longer assigned. Together with
    /// [`end_offsets`](Self::end_offsets), this reads exactly the records that existed at one
    /// moment. Cancel-safe.
    ///
    /// ```no_run
    /// # async fn example(mut consumer: tidelog_client::Consumer) -> tidelog_client::Result<()> {
    /// let ends = consumer.end_offsets().await?;
    /// while let Some(record) = consumer.recv_until(&ends).await? {
    ///     println!("{:?}", record.value);
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub async fn recv_until(&mut self, ends: &Ends) -> Result<Option<ConsumedRecord>> {
        self.shared.next(Some(ends), true).await
    }

    /// Returns the records as a stream, which ends after a fatal error or [`close`](Self::close).
    /// Dropping the stream loses no record. Several streams share the records. From now on, a
    /// rebalance waits until each delivered record is marked or dropped.
    ///
    /// ```no_run
    /// # async fn example(consumer: tidelog_client::Consumer) -> tidelog_client::Result<()> {
    /// use futures::TryStreamExt;
    ///
    /// let first: Vec<_> = futures::StreamExt::take(consumer.stream(), 10).try_collect().await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn stream(&self) -> RecordStream {
        self.shared.with_slots(|slots| slots.has_marker = true);
        RecordStream::new(Arc::clone(&self.shared), Arc::clone(&self.tasks))
    }

    /// Returns the reason why this consumer can get no records now, for a readiness probe.
    pub fn ready(&self) -> Result<(), Hindrance> {
        self.feed().ready()
    }

    pub(crate) fn feed(&self) -> Feed {
        Feed::new(Arc::clone(&self.shared))
    }

    /// Marks a record as processed. [`commit`](Self::commit) may move past it once all earlier
    /// records are marked too. Has no effect if the partition was lost since the record was
    /// delivered.
    pub fn mark(&self, record: &ConsumedRecord) {
        self.shared.mark(record, false);
    }

    /// Returns a handle for marking records from concurrent tasks. From then on, a rebalance waits
    /// until each delivered record is marked or dropped, even while the consumer is polled.
    pub fn marker(&self) -> Marker {
        self.shared.with_slots(|slots| slots.has_marker = true);
        Marker {
            shared: Arc::clone(&self.shared),
        }
    }

    /// Returns a handle for committing from other tasks.
    pub fn committer(&self) -> Result<Committer> {
        Ok(self.member()?.committer.clone())
    }

    /// Commits the marked records. See [`Committer::commit`].
    pub async fn commit(&self) -> Result<()> {
        self.member()?.committer.commit().await
    }

    /// Commits these offsets: see [`Committer::commit_offsets`].
    pub async fn commit_offsets<O: Into<OffsetAndMetadata>>(
        &self,
        offsets: impl IntoIterator<Item = (TopicPartition, O)>,
    ) -> Result<()> {
        self.member()?.committer.commit_offsets(offsets).await
    }

    /// Returns all offsets that any member of the group has committed, with their metadata.
    pub async fn committed(&self) -> Result<Vec<CommittedOffset>> {
        self.member()?.committer.committed().await
    }

    /// Returns the currently assigned partitions, sorted.
    pub fn assignment(&self) -> Vec<TopicPartition> {
        self.shared.assignment()
    }

    /// Returns the offset of the next record, or `None` if the partition is not assigned or its
    /// start offset is not known yet. The position advances as soon as a record is delivered.
    pub fn position(&self, partition: &TopicPartition) -> Option<u64> {
        self.shared.position(partition)
    }

    /// Returns the distance from the position to the high watermark as of the last fetch, or `None`
    /// before the first fetch.
    pub fn lag(&self, partition: &TopicPartition) -> Option<u64> {
        self.shared.lag(partition)
    }

    /// Fetches the current ends of all assigned partitions. A partition ends at its high watermark,
    /// or at its first open transaction unless this consumer reads uncommitted records.
    ///
    /// A member that is new, or has left for want of a poll, first waits for an assignment. That
    /// lacks the partitions which other members have not given up yet.
    pub async fn end_offsets(&self) -> Result<Ends> {
        let deadline = Instant::now() + END_OFFSETS_TIMEOUT;
        if let Some(member) = &self.member {
            let (mut assigned, incarnation) = (member.assigned.clone(), self.shared.identity().incarnation);
            if *assigned.borrow() < incarnation {
                self.shared.count_poll();
            }
            let assigned = async move { assigned.wait_for(|last| *last >= incarnation).await.is_ok() };
            let waited =
                crate::runtime::timeout_at(deadline, member.session_ended.run_until_cancelled(assigned))
                    .await;
            let text = "the group's coordinator has sent no assignment yet; try again";
            waited.map_err(|_| Error::new(ErrorKind::TimedOut, text))?;
            self.shared.check()?;
        }
        let end = |read: AssignedPartition| PartitionQuery {
            partition: read.partition,
            topic_id: Some(read.topic_id),
            leader_epoch: None,
            operation: FindOffset(OffsetAt::Latest, self.shared.isolation()),
        };
        let ends = self.shared.read().into_iter().map(end).collect();
        let found = leaders::request(&self.client.inner, ends, deadline).await?;
        Ok(found
            .into_iter()
            .map(|(partition, found)| (partition, found.offset))
            .collect())
    }

    /// Moves a partition's position. Later commits pass the records before it, even unmarked ones.
    /// But if a [`marker`](Self::marker) is in use, they still wait for those after a seek
    /// backwards, because a task may be working on them.
    pub fn seek(&self, partition: &TopicPartition, to: impl Into<StartAt>) -> Result<()> {
        self.shared.seek(partition, to.into())
    }

    /// Stops delivering and fetching records of these partitions until [`resume`](Self::resume).
    /// The partitions stay assigned. If one is not assigned, this fails after pausing the others.
    pub fn pause(&self, partitions: &[TopicPartition]) -> Result<()> {
        self.shared.pause(partitions, true)
    }

    /// Undoes [`pause`](Self::pause).
    pub fn resume(&self, partitions: &[TopicPartition]) -> Result<()> {
        self.shared.pause(partitions, false)
    }

    /// Stops reading, runs [`RebalanceListener::revoked`], commits the marked records, and leaves
    /// the group. Waits at most `deadline` for all of that. A static member keeps its partitions
    /// until its session expires, so that it can come back; [`leave`](Self::leave) releases them.
    ///
    /// An error means that a commit failed or the deadline passed. The consumer is closed in either
    /// case.
    pub async fn close(self, deadline: Duration) -> Result<()> {
        let marks = self
            .member
            .as_ref()
            .map_or(Ok(()), |member| member.committer.check_marks());
        self.shared.close();
        let _tasks = DropGuard::new(&self.tasks, |tasks| tasks.lock().abort_all());
        self.client.inner.connections.check_open()?;
        let Some(member) = &self.member else {
            return Ok(());
        };
        let (reply, done) = oneshot::channel();
        let leave = async {
            let _ = member.closing.send(reply).await;
            let committed = done.await.map_err(|_| {
                let text = "the consumer cannot commit or leave, because it has crashed or its runtime has \
                            ended; its last records may be read again";
                Error::new(ErrorKind::Closed, text)
            })?;
            member.session_ended.cancelled().await;
            marks.and(committed)
        };
        crate::runtime::timeout(deadline, leave)
            .await
            .unwrap_or_else(|_| {
                let message = format!(
                    "leaving the group timed out after {} ms; this member keeps its partitions until its \
                 session expires",
                    deadline.as_millis()
                );
                Err(Error::new(ErrorKind::TimedOut, message))
            })
    }

    /// Like [`close`](Self::close), but a static member also releases its instance id. Its
    /// partitions go to other members at once, and the group may be empty afterwards. Use this for
    /// a process that will not come back (KIP-1092's `LEAVE_GROUP`).
    pub async fn leave(self, deadline: Duration) -> Result<()> {
        self.shared.leave_permanently();
        self.close(deadline).await
    }

    /// Hands the commits of this member over to transactions.
    pub(crate) fn source(&self) -> Result<Source> {
        Ok(Source::new(
            self.member()?.committer.group(),
            Arc::clone(&self.shared),
        ))
    }

    fn member(&self) -> Result<&Member> {
        self.member.as_ref().ok_or_else(|| {
            Error::invalid(
                "cannot commit offsets: this consumer has manually assigned partitions and is not a member \
                 of a group",
            )
        })
    }
}

/// Marks records as processed. Cheap to clone.
///
/// ```no_run
/// # async fn example(mut consumer: tidelog_client::Consumer) -> tidelog_client::Result<()> {
/// let marker = consumer.marker();
/// loop {
///     let record = consumer.recv().await?;
///     let marker = marker.clone();
///     // Records finish in any order. A commit stops at the first unfinished one.
///     tokio::spawn(async move { marker.mark(&record) });
/// }
/// # }
/// ```
#[derive(Debug, Clone)]
pub struct Marker {
    shared: Arc<Shared>,
}

impl Marker {
    /// See [`Consumer::mark`].
    pub fn mark(&self, record: &ConsumedRecord) {
        self.shared.mark(record, false);
    }
}
