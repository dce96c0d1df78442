//! Consumer fetches: long polls that cost nothing while they wait.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use futures::future::{BoxFuture, select_all};
use tidelog_bucket::{Download, Lookup};
use tidelog_fair::Party;
use tidelog_log::ReadBatches;
use tidelog_record::HEADER_BYTES;
use tidelog_replica::ConsumerRead;
use tidelog_types::{AppendTimes, Isolation, LeaderEpoch, Offset, Refusal};
use tokio::time::{Instant, sleep, timeout_at};

use super::cold::DOWNLOAD_WAIT;
use super::fetch_budget::{FetchBudget, FetchPermit, SMALL_BYTES};
use super::high_watermark::ChangeWaiter;
use super::partition::Partition;

/// Maximum number of reads with which one fetch passes over aborted batches.
const MAX_ABORTED_READS: usize = 16;

/// A consumer's fetch. `P` identifies a partition. Depending on how far the request has been
/// resolved, it is the topic and index that the client sent, the partition's id, or the replica
/// itself.
#[derive(Debug, Clone)]
pub struct FetchRequest<P> {
    /// The partitions to read. They use up `max_bytes` in this order. An `Err` entry is returned as
    /// that partition's result, and makes the fetch return without waiting.
    pub partitions: Vec<Result<PartitionFetch<P>, Refusal>>,
    /// Longest wait for `min_bytes`. A fetch without records waits at least 3 s for the bucket.
    pub max_wait: Duration,
    /// The fetch returns once it has read this many bytes, or once the size limits allow no more.
    pub min_bytes: usize,
    /// Size limit of the response. The first batch is returned even if it is larger.
    pub max_bytes: usize,
    pub isolation: Isolation,
}

/// One partition of a fetch.
#[derive(Debug, Clone, Copy)]
pub struct PartitionFetch<P> {
    pub partition: P,
    /// The newest leader epoch the consumer has seen; `None` skips the check.
    pub leader_epoch: Option<LeaderEpoch>,
    /// The epoch of the leader from which the consumer has its last records.
    pub fetched_epoch: Option<LeaderEpoch>,
    /// The first offset to read.
    pub fetch_offset: Offset,
    /// Size limit for this partition.
    pub max_bytes: usize,
}

impl<P> FetchRequest<P> {
    /// Maps each partition identifier with `resolve`, which also gets the fetch offset.
    pub fn resolve<Q>(self, mut resolve: impl FnMut(P, Offset) -> Result<Q, Refusal>) -> FetchRequest<Q> {
        let resolve = |fetch: Result<PartitionFetch<P>, Refusal>| {
            let fetch = fetch?;
            Ok(PartitionFetch {
                partition: resolve(fetch.partition, fetch.fetch_offset)?,
                leader_epoch: fetch.leader_epoch,
                fetched_epoch: fetch.fetched_epoch,
                fetch_offset: fetch.fetch_offset,
                max_bytes: fetch.max_bytes,
            })
        };
        FetchRequest {
            partitions: self.partitions.into_iter().map(resolve).collect(),
            max_wait: self.max_wait,
            min_bytes: self.min_bytes,
            max_bytes: self.max_bytes,
            isolation: self.isolation,
        }
    }
}

/// The batches read from one partition, and the partition's state.
#[derive(Debug, Clone)]
pub struct PartitionData {
    /// Whole batches; the first may begin before the fetch offset.
    pub batches: Vec<Bytes>,
    pub high_watermark: Offset,
    pub stable_offset: Offset,
    /// The offset up to which this reader may read: one of the two above.
    pub readable_end: Offset,
    pub log_start: Offset,
    pub leader_epoch: LeaderEpoch,
    /// The offset at which this leader's records begin, or those after the fetch's `fetched_epoch`.
    pub epoch_start: Offset,
    /// Offset for the next fetch.
    pub next_offset: Offset,
    pub appended: AppendTimes,
}

impl PartitionData {
    /// Returns the result of a read that has no batches.
    pub(crate) const fn empty(read: ConsumerRead) -> Self {
        Self {
            batches: Vec::new(),
            high_watermark: read.high_watermark,
            stable_offset: read.stable_offset,
            readable_end: read.until,
            log_start: read.log_start,
            leader_epoch: read.leader_epoch,
            epoch_start: read.epoch_start,
            next_offset: read.from,
            appended: AppendTimes::UNKNOWN,
        }
    }

    /// Returns the total size of the batches, in bytes.
    pub fn size_bytes(&self) -> usize {
        self.batches.iter().map(Bytes::len).sum()
    }

    /// Drops the batches if they exceed `room`. A read always returns at least one batch, however
    /// large, but only the first partition with data may exceed the response's size limit. A
    /// response therefore exceeds the limit only if its very first batch does.
    fn within(mut self, room: usize, from: Offset) -> Self {
        if self.size_bytes() > room {
            self.batches.clear();
            self.next_offset = from;
        }
        self
    }
}

/// Ends a fetch that waits, but never one that reads. Its response then has no partitions.
pub(crate) type Interrupt<'a> = BoxFuture<'a, ()>;

type Target = Arc<Partition>;

/// The result of a fetch.
#[derive(Debug, Default)]
pub struct FetchResponse {
    /// One result per partition, in request order.
    pub partitions: Vec<Result<PartitionData, Refusal>>,
    /// Memory reservation for the batches. It must be held until they are handed to the transport.
    pub permit: FetchPermit,
    /// True if a large batch was left out, because other responses use up the memory.
    pub is_out_of_memory: bool,
}

/// Reads the partitions, waiting until enough data is available. Results are in request order.
pub(crate) async fn fetch(
    party: &Party,
    request: FetchRequest<Target>,
    budget: &FetchBudget,
    mut interrupt: Interrupt<'_>,
) -> FetchResponse {
    if request.partitions.is_empty() {
        // There is nothing to wait for. The Java consumer closes its fetch session with an empty
        // fetch.
        return FetchResponse::default();
    }
    let began = Instant::now();
    if let Ok(fetched) = read_all(party, &request, budget, false).await {
        return fetched;
    }
    let waiting = ChangeWaiter::at(served(&request));
    loop {
        // The waiter is registered before this read, so an append between the read and the wait is
        // not missed.
        let wait = match read_all(party, &request, budget, false).await {
            Ok(fetched) => return fetched,
            Err(wait) => wait,
        };
        let deadline = began + request.max_wait.max(wait.at_least);
        let woken = async {
            if request.min_bytes > 1 {
                // Each attempt reads the same data again, so pause between attempts. The pause is a
                // tenth of the time waited so far, which adds at most 10 % to the latency.
                sleep(began.elapsed() / 10).await;
            }
            if wait.downloads.is_empty() {
                return waiting.woken().await;
            }
            tokio::select! {
                () = waiting.woken() => {}
                _ = select_all(wait.downloads) => {}
            }
        };
        let waited = tokio::select! {
            waited = timeout_at(deadline, woken) => waited,
            () = &mut interrupt => return FetchResponse::default(),
        };
        if waited.is_err() {
            return read_all(party, &request, budget, true).await.unwrap_or_default();
        }
    }
}

fn served(request: &FetchRequest<Target>) -> impl Iterator<Item = &Partition> + Clone {
    request.partitions.iter().flatten().map(|fetch| &*fetch.partition)
}

/// The state of a fetch that should wait for more data.
#[derive(Default)]
struct Wait {
    downloads: Vec<Download>,
    /// Time for which the fetch waits in all, even beyond its `max_wait`.
    at_least: Duration,
}

/// Reads all partitions. With `force`, it always returns a response.
async fn read_all(
    party: &Party,
    request: &FetchRequest<Target>,
    budget: &FetchBudget,
    force: bool,
) -> Result<FetchResponse, Wait> {
    let bounds: Vec<_> = request
        .partitions
        .iter()
        .map(|fetch| bounds(fetch, request.isolation))
        .collect();
    let refused = bounds.iter().any(Result::is_err);
    let readable = bounds.iter().flatten().any(|read| read.until > read.from);
    if !force && !refused && !readable && request.min_bytes > 0 && !request.max_wait.is_zero() {
        return Err(Wait::default());
    }
    let permit = if readable {
        budget.reserve(party, wanted(request, &bounds)).await
    } else {
        FetchPermit::none()
    };
    let mut read = read_within(party, request, bounds.clone(), budget, permit).await;
    // The batch is read again afterwards, so that a waiting fetch holds no memory.
    if let Some(bytes) = read.missing_bytes
        && let Some(permit) = budget.wait_for(party, bytes).await
    {
        read = read_within(party, request, bounds, budget, permit).await;
    }
    let has_batches = || {
        read.partitions
            .iter()
            .flatten()
            .any(|data| !data.batches.is_empty())
    };
    let awaits_bucket = !read.downloads.is_empty() && read.missing_bytes.is_none() && !has_batches();
    if !(force || refused) && (awaits_bucket || !read.is_enough) {
        return Err(Wait {
            downloads: read.downloads.into_iter().map(|(_, download)| download).collect(),
            at_least: if awaits_bucket {
                DOWNLOAD_WAIT
            } else {
                Duration::ZERO
            },
        });
    }
    if force && awaits_bucket {
        for (index, _) in read.downloads {
            if let Ok(fetch) = &request.partitions[index] {
                read.partitions[index] = Err(fetch.partition.slow_download(fetch.fetch_offset));
            }
        }
    }
    for pair in request.partitions.iter().zip(&read.partitions) {
        if let (Ok(fetch), Ok(data)) = pair
            && !data.batches.is_empty()
        {
            fetch.partition.traffic.fetched(data.size_bytes());
        }
    }
    Ok(FetchResponse {
        partitions: read.partitions,
        permit: read.permit,
        is_out_of_memory: read.missing_bytes.is_some(),
    })
}

/// The result of reading each partition once.
struct ReadPass {
    partitions: Vec<Result<PartitionData, Refusal>>,
    permit: FetchPermit,
    /// True if waiting for more data is pointless.
    is_enough: bool,
    /// Size of the first batch, if there was no memory for it. No partition has batches then.
    missing_bytes: Option<usize>,
    /// The downloads that partitions lack, each with its index in the request.
    downloads: Vec<(usize, Download)>,
}

async fn read_within(
    party: &Party,
    request: &FetchRequest<Target>,
    bounds: Vec<Result<ConsumerRead, Refusal>>,
    budget: &FetchBudget,
    mut permit: FetchPermit,
) -> ReadPass {
    let mut partitions = Vec::with_capacity(bounds.len());
    let (mut total, mut missing_bytes, mut downloads) = (0, None, Vec::new());
    let max_bytes = permit.granted_bytes.min(request.max_bytes);
    let mut reachable = ReachableSize::default();
    for (fetch, bounds) in request.partitions.iter().zip(bounds) {
        let room = match (missing_bytes, total) {
            (Some(_), _) => 0,
            (None, 0) => max_bytes.max(1),
            (None, _) => max_bytes.saturating_sub(total),
        };
        let answer = match (bounds, fetch) {
            (Ok(read), Ok(fetch)) if read.until <= read.from => {
                reachable.bytes = reachable.bytes.saturating_add(fetch.max_bytes);
                Ok(PartitionData::empty(read))
            }
            (Ok(read), Ok(fetch)) => {
                let mut limit = fetch.max_bytes.min(room);
                if limit > 0
                    && let Some(bytes) = fetch.partition.batch_bytes(party, read.from).await
                    && bytes > room
                    && (total > 0 || !budget.admits(party, &mut permit, bytes))
                {
                    (limit, missing_bytes) = (0, (total == 0).then_some(bytes));
                }
                let data = fetch.partition.read(party, read, limit).await;
                data.map(|(mut data, download)| {
                    downloads.extend(download.map(|download| (partitions.len(), download)));
                    let bytes = data.size_bytes();
                    if total > 0 {
                        data = data.within(room, fetch.fetch_offset);
                    } else if bytes > 0 && bytes >= max_bytes && !budget.admits(party, &mut permit, bytes) {
                        missing_bytes = Some(bytes);
                        data = data.within(0, fetch.fetch_offset);
                    }
                    total += data.size_bytes();
                    reachable.add(&data, fetch.max_bytes, room);
                    data
                })
            }
            (Err(error), Ok(_)) => Err(error),
            (_, Err(error)) => Err(error.clone()),
        };
        partitions.push(answer);
    }
    let is_enough = total >= request.min_bytes.min(reachable.bytes)
        || total >= max_bytes
        || reachable.is_full
        || missing_bytes.is_some()
        || request.max_wait.is_zero();
    permit.shrink_to(total);
    ReadPass {
        partitions,
        permit,
        is_enough,
        missing_bytes,
        downloads,
    }
}

/// The largest size that a fetch response could reach by waiting longer. It keeps a fetch from
/// waiting for a `min_bytes` that its size limits do not allow.
#[derive(Default)]
struct ReachableSize {
    /// Sum of the reachable sizes of all partitions. If a partition's next batch did not fit, its
    /// reachable size is the bytes already read. Otherwise it is the partition's size limit.
    bytes: usize,
    /// True if a partition's read was cut short by the size limit of the whole response.
    is_full: bool,
}

impl ReachableSize {
    fn add(&mut self, fetched: &PartitionData, max_bytes: usize, room: usize) {
        let size_bytes = fetched.size_bytes();
        let is_cut = fetched.next_offset < fetched.readable_end;
        self.is_full |= is_cut && room <= max_bytes;
        let reachable = if is_cut {
            size_bytes
        } else {
            max_bytes.max(size_bytes)
        };
        self.bytes = self.bytes.saturating_add(reachable);
    }
}

/// Returns an upper bound on the bytes that the fetch can read now.
fn wanted(request: &FetchRequest<Target>, bounds: &[Result<ConsumerRead, Refusal>]) -> usize {
    let readable = request.partitions.iter().zip(bounds);
    let readable = readable.filter(|(_, bounds)| bounds.as_ref().is_ok_and(|read| read.until > read.from));
    let readable = readable.flat_map(|(fetch, _)| fetch);
    let sum = readable.fold(0_usize, |sum, fetch| sum.saturating_add(fetch.max_bytes));
    sum.min(request.max_bytes)
}

fn bounds(
    fetch: &Result<PartitionFetch<Target>, Refusal>,
    isolation: Isolation,
) -> Result<ConsumerRead, Refusal> {
    // The result takes the message from the request, so a fetch of many refusals copies it once.
    let fetch = fetch
        .as_ref()
        .map_err(|refused| Refusal::new(refused.code, String::new()))?;
    let state = fetch.partition.state.lock();
    fetch.partition.check(&state)?;
    let replica = state.replica();
    let mut read = replica.consumer_read(fetch.leader_epoch, fetch.fetch_offset, isolation)?;
    if let Some(epoch) = fetch.fetched_epoch {
        read.epoch_start = read.epoch_start.min(replica.first_offset_after(epoch));
    }
    Ok(read)
}

impl Partition {
    /// As the leader in `epoch`, reads about `max_bytes` of the readable batches that overlap
    /// `offsets`. The caller must account for their memory.
    pub(crate) async fn read_range(
        self: &Arc<Self>,
        party: &Party,
        epoch: LeaderEpoch,
        offsets: Range<Offset>,
        isolation: Isolation,
        max_bytes: usize,
    ) -> Result<PartitionData, Refusal> {
        let mut read = self.readable_from(Some(epoch), offsets.start, isolation)?;
        read.until = read.until.min(offsets.end);
        self.read_waiting(party, read, max_bytes).await
    }

    /// Like [`Self::read_range`] for committed records, but `offsets` may reach up to
    /// [`Self::eager_end`]. No client may get these batches.
    pub(crate) async fn read_for_scan(
        self: &Arc<Self>,
        party: &Party,
        epoch: LeaderEpoch,
        offsets: Range<Offset>,
        max_bytes: usize,
    ) -> Result<PartitionData, Refusal> {
        let mut read = self.readable_from(Some(epoch), offsets.start, Isolation::Committed)?;
        read.until = offsets.end;
        self.read_waiting(party, read, max_bytes).await
    }

    pub(crate) fn readable_from(
        &self,
        epoch: Option<LeaderEpoch>,
        from: Offset,
        isolation: Isolation,
    ) -> Result<ConsumerRead, Refusal> {
        let state = self.state.lock();
        self.check(&state)?;
        state.replica().consumer_read(epoch, from, isolation)
    }

    async fn read_waiting(
        self: &Arc<Self>,
        party: &Party,
        read: ConsumerRead,
        max_bytes: usize,
    ) -> Result<PartitionData, Refusal> {
        let mut deadline = None;
        loop {
            match self.read(party, read, max_bytes).await? {
                (data, None) => return Ok(data),
                (_, Some(download)) => self.await_download(read.from, download, &mut deadline).await?,
            }
        }
    }

    /// If the first batch must come from the bucket, returns no batches, and their download.
    async fn read(
        self: &Arc<Self>,
        party: &Party,
        read: ConsumerRead,
        max_bytes: usize,
    ) -> Result<(PartitionData, Option<Download>), Refusal> {
        let found = if max_bytes == 0 || read.until <= read.from {
            Lookup::Hit(ReadBatches::default())
        } else {
            self.read_records(party, read, max_bytes).await?
        };
        // Check again: a leader that was deposed or fenced during the read must not serve stale
        // data.
        self.readable_from(Some(read.leader_epoch), read.from, Isolation::Uncommitted)?;
        let (found, download) = match found {
            Lookup::Hit(found) => (found, None),
            Lookup::Miss(download) => (ReadBatches::default(), Some(download)),
        };
        if found
            .batches
            .first()
            .is_some_and(|batch| batch.len() > SMALL_BYTES)
        {
            self.has_large_batches.store(true, Ordering::Relaxed);
        }
        let data = PartitionData {
            batches: found.batches,
            next_offset: found.next.max(read.from),
            appended: AppendTimes {
                since_ms: found.since_ms,
                until_ms: found.append_ms,
            },
            ..PartitionData::empty(read)
        };
        Ok((data, download))
    }

    /// Reads batches. If all of them were emptied by compaction or are aborted, skips ahead to
    /// later batches, because some Kafka clients would fetch the same empty batches forever.
    async fn read_records(
        &self,
        party: &Party,
        range: ConsumerRead,
        max_bytes: usize,
    ) -> Result<Lookup<ReadBatches>, Refusal> {
        let read_from = |from| self.try_read(party, from..range.until, max_bytes, range.has_aborts);
        let mut read = match read_from(range.from).await? {
            Lookup::Hit(read) => read,
            miss @ Lookup::Miss(_) => return Ok(miss),
        };
        for _ in 0..if range.has_aborts {
            MAX_ABORTED_READS
        } else {
            usize::MAX
        } {
            if read.next >= range.until || read.batches.iter().any(|batch| batch.len() > HEADER_BYTES) {
                break;
            }
            match read_from(read.next).await? {
                Lookup::Hit(more) if !more.batches.is_empty() => read = more,
                _ => break,
            }
        }
        Ok(Lookup::Hit(read))
    }
}
