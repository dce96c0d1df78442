//! Delivery results. Each batch has one shared `Completion`, and each of its records has a cheap
//! future that reads from it.

use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::{Context, Poll, Waker};

use parking_lot::Mutex;
use tidelog_types::{PartitionIndex, TopicName, TopicPartition};
use tokio::sync::Semaphore;

use crate::error::{Error, ErrorKind, Result};
use crate::record::RecordMetadata;

/// Maximum number of failed batches that are kept for the next flush.
const MAX_FAILURES: usize = 64;

/// Resolves when a record is acknowledged or has failed. Dropping the future does not cancel the
/// send.
///
/// ```no_run
/// # async fn example(producer: tidelog_client::Producer) -> tidelog_client::Result<()> {
/// use tidelog_client::Record;
///
/// let mut deliveries = Vec::new();
/// for item in ["bolt", "nut", "washer"] {
///     deliveries.push(producer.enqueue(Record::to("orders").value(item)).await?);
/// }
/// for delivery in deliveries {
///     println!("stored at {}", delivery.await?.offset);
/// }
/// # Ok(())
/// # }
/// ```
#[must_use = "await this to learn whether the record was stored"]
pub struct DeliveryFuture {
    batch: Arc<Completion>,
    offset_delta: u32,
    timestamp_ms: i64,
    /// The index of this future's waker in the batch's list.
    slot: Option<usize>,
    has_returned: bool,
}

/// The outcome of a batch, which the futures of its records share.
#[derive(Debug)]
pub(crate) struct Completion {
    topic: TopicName,
    state: Mutex<State>,
    /// True once a record's future was dropped before it returned.
    is_abandoned: AtomicBool,
}

#[derive(Debug)]
struct State {
    /// The destination partition of the records.
    partition: PartitionIndex,
    outcome: Outcome,
    wakers: Vec<Waker>,
    /// True once a record's future has returned an error.
    is_reported: bool,
}

/// A producer's buffer memory, with one permit for each free byte. It is closed once the producer
/// stops accepting records. It also keeps the failed batches for the next flush.
#[derive(Debug)]
pub(crate) struct Room {
    permits: Semaphore,
    failed: Mutex<Vec<Arc<Completion>>>,
    /// The oldest error of a record with a message id whose future was dropped.
    failed_once: Mutex<Option<Error>>,
    /// The number of flushes that have found a failure, and the last one's error.
    found: Mutex<(u64, Option<Error>)>,
}

impl Room {
    pub(crate) fn new(bytes: usize) -> Self {
        Self {
            permits: Semaphore::new(bytes),
            failed: Mutex::default(),
            failed_once: Mutex::default(),
            found: Mutex::default(),
        }
    }

    pub(crate) fn note_failure(&self, error: &Error) {
        self.failed_once.lock().get_or_insert_with(|| error.clone());
    }

    /// Returns the value with which a new clone of the producer calls [`Self::take_failure`].
    pub(crate) fn found_count(&self) -> u64 {
        self.found.lock().0
    }

    /// Returns an error that no future has returned. Each clone of the producer gets it once,
    /// because the record may be that of any.
    pub(crate) fn take_failure(&self, seen: &AtomicU64) -> Result<()> {
        let mut found = self.found.lock();
        let (failed, once) = (
            std::mem::take(&mut *self.failed.lock()),
            self.failed_once.lock().take(),
        );
        if let Some(error) = failed.iter().find_map(|batch| batch.unreported()).or(once) {
            *found = (found.0 + 1, Some(error));
        }
        let is_new = seen.swap(found.0, Ordering::Relaxed) < found.0;
        found.1.clone().filter(|_| is_new).map_or(Ok(()), Err)
    }
}

impl std::ops::Deref for Room {
    type Target = Semaphore;

    fn deref(&self) -> &Semaphore {
        &self.permits
    }
}

#[derive(Debug)]
enum Outcome {
    /// One outcome for the whole batch: its base offset, or an error.
    Whole(Option<Result<u64>>),
    /// One outcome per record (its offset, or an error). Used after the batch was split.
    Each {
        outcomes: Vec<Option<Result<u64>>>,
        /// Number of records without an outcome yet.
        missing: usize,
    },
}

impl Outcome {
    /// Returns the outcome of the record at this index in the batch.
    fn of(&self, record: u32) -> Option<Result<u64>> {
        match self {
            Self::Whole(outcome) => {
                let outcome = outcome.as_ref()?;
                Some(outcome.clone().map(|base| base + u64::from(record)))
            }
            Self::Each { outcomes, .. } => outcomes.get(record as usize)?.clone(),
        }
    }

    /// Returns `None` until every record has an outcome. Then returns the first failure, or `Ok` if
    /// there was none.
    fn of_all(&self) -> Option<Result<()>> {
        match self {
            Self::Whole(outcome) => Some(outcome.clone()?.map(|_| ())),
            Self::Each { missing: 1.., .. } => None,
            Self::Each { outcomes, .. } => {
                let mut failures = outcomes
                    .iter()
                    .flatten()
                    .filter_map(|outcome| outcome.as_ref().err());
                Some(failures.next().map_or(Ok(()), |error| Err(error.clone())))
            }
        }
    }

    /// Sets the outcome of the whole batch or, after a split, of the records listed in `records` in
    /// offset order. An outcome that is already set is not overwritten.
    fn settle(&mut self, records: Option<&[u32]>, result: &Result<u64>) {
        match self {
            Self::Whole(outcome) => {
                outcome.get_or_insert_with(|| result.clone());
            }
            Self::Each { outcomes, missing } => {
                for (delta, record) in (0..).zip(records.unwrap_or_default()) {
                    let outcome = &mut outcomes[*record as usize];
                    if outcome.is_none() {
                        *outcome = Some(result.clone().map(|base| base + delta));
                        *missing -= 1;
                    }
                }
            }
        }
    }
}

/// The handle through which the driver sets a batch's outcome. It also holds the batch's share of
/// the buffer memory. If it is dropped before an outcome is set, the records fail, so that no
/// delivery future hangs when the driver ends.
#[derive(Debug)]
pub(crate) struct Settler {
    completion: Arc<Completion>,
    /// The records whose outcome this settler sets, as indexes into the original batch. `None`
    /// means all records.
    records: Option<Vec<u32>>,
    room: Arc<Room>,
    charged_bytes: usize,
    /// True if the batch was ever passed to a stream.
    pub(crate) sent: bool,
}

impl DeliveryFuture {
    pub(crate) fn new(batch: Arc<Completion>, offset_delta: u32, timestamp_ms: i64) -> Self {
        Self {
            batch,
            offset_delta,
            timestamp_ms,
            slot: None,
            has_returned: false,
        }
    }

    /// Returns the record's batch, if the record is its first.
    pub(crate) fn new_batch(&self) -> Option<Arc<Completion>> {
        (self.offset_delta == 0).then(|| Arc::clone(&self.batch))
    }
}

impl Future for DeliveryFuture {
    type Output = Result<RecordMetadata>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let this = &mut *self;
        let result = |state: &mut State| {
            let outcome = state.outcome.of(this.offset_delta)?;
            state.is_reported |= outcome.is_err();
            Some((state.partition, outcome))
        };
        this.batch
            .poll(&mut this.slot, context, result)
            .map(|(partition, outcome)| {
                this.has_returned = true;
                outcome.map(|offset| RecordMetadata {
                    topic: this.batch.topic.clone(),
                    partition: partition.0,
                    offset,
                    timestamp_ms: this.timestamp_ms,
                })
            })
    }
}

impl Drop for DeliveryFuture {
    fn drop(&mut self) {
        if !self.has_returned {
            self.batch.is_abandoned.store(true, Ordering::Relaxed);
        }
    }
}

impl fmt::Debug for DeliveryFuture {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DeliveryFuture")
            .field("topic", &self.batch.topic)
            .field("partition", &self.batch.state.lock().partition)
            .field("timestamp_ms", &self.timestamp_ms)
            .finish_non_exhaustive()
    }
}

impl Completion {
    pub(crate) fn new(partition: TopicPartition) -> Arc<Self> {
        let TopicPartition { topic, partition } = partition;
        let state = State {
            partition,
            outcome: Outcome::Whole(None),
            wakers: Vec::new(),
            is_reported: false,
        };
        Arc::new(Self {
            topic,
            state: Mutex::new(state),
            is_abandoned: AtomicBool::new(false),
        })
    }

    /// Records that the batch was moved to another partition.
    pub(crate) fn set_partition(&self, partition: PartitionIndex) {
        self.state.lock().partition = partition;
    }

    pub(crate) fn is_settled(&self) -> bool {
        match &self.state.lock().outcome {
            Outcome::Whole(outcome) => outcome.is_some(),
            Outcome::Each { missing, .. } => *missing == 0,
        }
    }

    /// Returns the batch's first error, unless a future has returned one and none was dropped.
    fn unreported(&self) -> Option<Error> {
        let state = self.state.lock();
        match &state.outcome {
            _ if state.is_reported && !self.is_abandoned.load(Ordering::Relaxed) => None,
            Outcome::Whole(outcome) => outcome.clone()?.err(),
            Outcome::Each { outcomes, .. } => outcomes.iter().find_map(|outcome| outcome.clone()?.err()),
        }
    }

    /// Waits until all records of the batch are settled.
    pub(crate) async fn settled(&self) -> Result<()> {
        let mut slot = None;
        let result = |state: &mut State| state.outcome.of_all();
        std::future::poll_fn(|context| self.poll(&mut slot, context, result)).await
    }

    fn poll<T>(
        &self,
        slot: &mut Option<usize>,
        context: &mut Context<'_>,
        result: impl Fn(&mut State) -> Option<T>,
    ) -> Poll<T> {
        let mut state = self.state.lock();
        if let Some(result) = result(&mut state) {
            return Poll::Ready(result);
        }
        match *slot {
            Some(index) => state.wakers[index].clone_from(context.waker()),
            None => {
                *slot = Some(state.wakers.len());
                state.wakers.push(context.waker().clone());
            }
        }
        Poll::Pending
    }

    fn settle(&self, records: Option<&[u32]>, outcome: &Result<u64>) {
        let wakers = {
            let mut state = self.state.lock();
            state.outcome.settle(records, outcome);
            match state.outcome {
                Outcome::Whole(_) => std::mem::take(&mut state.wakers),
                // After a split, the futures of the other records keep waiting. Clone the wakers
                // instead of taking them, so that those futures' indexes into the list stay valid.
                Outcome::Each { .. } => state.wakers.clone(),
            }
        };
        for waker in wakers {
            waker.wake();
        }
    }

    /// Switches to one outcome per record.
    fn split(&self, record_count: usize) {
        let mut state = self.state.lock();
        if matches!(state.outcome, Outcome::Whole(None)) {
            state.outcome = Outcome::Each {
                outcomes: vec![None; record_count],
                missing: record_count,
            };
        }
    }
}

impl Settler {
    pub(crate) fn new(completion: Arc<Completion>, room: Arc<Room>) -> Self {
        Self {
            completion,
            records: None,
            room,
            charged_bytes: 0,
            sent: false,
        }
    }

    /// Splits off one settler for each list of record indexes in `shares`. `self` keeps the
    /// remaining records.
    pub(crate) fn split(&mut self, record_count: u32, shares: &[&[u32]]) -> Vec<Self> {
        self.completion.split(record_count as usize);
        let mut own: Vec<Option<u32>> = match self.records.take() {
            Some(records) => records.into_iter().map(Some).collect(),
            None => (0..record_count).map(Some).collect(),
        };
        let (all_bytes, all) = (self.charged_bytes, own.len().max(1));
        let mut share = |places: &&[u32]| {
            let records = places.iter().filter_map(|place| own[*place as usize].take());
            let bytes = all_bytes * places.len() / all;
            self.charged_bytes -= bytes;
            Self {
                completion: Arc::clone(&self.completion),
                records: Some(records.collect()),
                room: Arc::clone(&self.room),
                charged_bytes: bytes,
                sent: false,
            }
        };
        let shares = shares.iter().map(&mut share).collect();
        self.records = Some(own.into_iter().flatten().collect());
        shares
    }

    pub(crate) fn completion(&self) -> &Arc<Completion> {
        &self.completion
    }

    /// Takes ownership of `bytes` of buffer memory that were reserved for a record. They are
    /// released when the settler is dropped.
    pub(crate) fn charge(&mut self, bytes: usize) {
        self.charged_bytes += bytes;
    }

    /// Completes the records' futures, and releases the buffer memory.
    pub(crate) fn settle(self, outcome: &Result<u64>) {
        // A flush that sees the outcome must find the failure too, or the next one would repeat it.
        let failed = outcome.is_err().then(|| self.room.failed.lock());
        self.completion.settle(self.records.as_deref(), outcome);
        if let Some(mut failed) = failed {
            failed.retain(|batch| batch.unreported().is_some());
            failed.truncate(MAX_FAILURES - 1);
            failed.push(Arc::clone(&self.completion));
        }
    }
}

impl Drop for Settler {
    fn drop(&mut self) {
        let error = Error::new(
            ErrorKind::Closed,
            "the producer was dropped before the record was acknowledged; call close() to wait for pending \
             records",
        );
        let outcome = Err(error.with_maybe_written(self.sent));
        self.completion.settle(self.records.as_deref(), &outcome);
        self.room.add_permits(self.charged_bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn completion() -> Arc<Completion> {
        let partition = PartitionIndex(2);
        let topic = "orders".parse().unwrap();
        Completion::new(TopicPartition { topic, partition })
    }

    #[tokio::test]
    async fn each_record_gets_its_own_offset() {
        let batch = completion();
        let room = Arc::new(Room::new(0));
        let mut settler = Settler::new(Arc::clone(&batch), Arc::clone(&room));
        settler.charge(70);
        let records = [0, 1].map(|delta| DeliveryFuture::new(Arc::clone(&batch), delta, 1000));
        let waiting = tokio::spawn(futures_util::future::join_all(records));
        tokio::task::yield_now().await;
        settler.settle(&Ok(40));
        let offsets = waiting
            .await
            .unwrap()
            .into_iter()
            .map(|result| result.unwrap().offset);
        assert_eq!(offsets.collect::<Vec<_>>(), [40, 41]);
        assert_eq!(room.available_permits(), 70);
    }

    #[tokio::test]
    async fn dropped_batch_fails_and_reports_if_sent() {
        for sent in [false, true] {
            let batch = completion();
            let mut settler = Settler::new(Arc::clone(&batch), Arc::new(Room::new(0)));
            settler.sent = sent;
            drop(settler);
            let error = DeliveryFuture::new(batch, 0, 0).await.unwrap_err();
            assert_eq!((error.kind(), error.maybe_written()), (ErrorKind::Closed, sent));
        }
    }

    #[tokio::test]
    async fn split_batch_has_per_record_outcomes() {
        let batch = completion();
        let room = Arc::new(Room::new(0));
        let mut rest = Settler::new(Arc::clone(&batch), Arc::clone(&room));
        rest.charge(100);
        let records = (0..5).map(|delta| DeliveryFuture::new(Arc::clone(&batch), delta, 0));
        let waiting = tokio::spawn(futures_util::future::join_all(records));
        tokio::task::yield_now().await;
        let mut shares = rest.split(5, &[&[0, 1, 3], &[4]]);
        let refused = Err(Error::new(ErrorKind::InvalidArgument, "no key"));
        rest.settle(&refused);
        shares.pop().unwrap().settle(&Ok(90));
        assert_eq!(room.available_permits(), 40);
        assert!(!batch.is_settled());
        // A part of a split batch is split again.
        let mut first = shares.pop().unwrap();
        first.split(3, &[&[1, 2]]).pop().unwrap().settle(&Ok(60));
        tokio::task::yield_now().await;
        assert!(!waiting.is_finished());
        first.settle(&Ok(50));
        let outcomes = waiting
            .await
            .unwrap()
            .into_iter()
            .map(|result| result.ok().map(|result| result.offset));
        assert_eq!(
            outcomes.collect::<Vec<_>>(),
            [Some(50), Some(60), None, Some(61), Some(90)]
        );
        assert_eq!(batch.settled().await.unwrap_err().message(), "no key");
        assert_eq!(room.available_permits(), 100);
    }

    #[tokio::test]
    async fn repeated_polls_keep_one_waker() {
        let batch = completion();
        let mut delivery = DeliveryFuture::new(Arc::clone(&batch), 0, 0);
        for _ in 0..3 {
            assert!(futures::poll!(&mut delivery).is_pending());
        }
        assert_eq!(batch.state.lock().wakers.len(), 1);
    }
}
