//! Consumers' reads: long polls that cost nothing while they wait.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tidelog_log::{ReadBatches, StoreError};
use tidelog_record::HEADER_BYTES;
use tidelog_replica::ConsumerRead;
use tidelog_types::{ErrorCode, LeaderEpoch, Offset, Refusal};
use tokio::time::{Instant, sleep, timeout_at};

use super::fetch_budget::{FetchBudget, FetchPermit};
use super::high_watermark::Waiting;
use super::partition::Partition;

/// A consumer's fetch. `P` names a partition: as the client does, by id, or as the replica itself.
#[derive(Debug, Clone)]
pub struct FetchRequest<P> {
    /// In the order in which `max_bytes` is spent. An error becomes that partition's result, and
    /// the fetch then does not wait.
    pub partitions: Vec<Result<PartitionFetch<P>, Refusal>>,
    /// Longest wait for `min_bytes`.
    pub max_wait: Duration,
    /// The fetch returns once it has this many bytes, or once no more fit.
    pub min_bytes: usize,
    /// Size limit of the response. The first batch is returned even if it is larger.
    pub max_bytes: usize,
}

/// One partition of a fetch.
#[derive(Debug, Clone, Copy)]
pub struct PartitionFetch<P> {
    pub partition: P,
    /// The newest leader epoch the consumer has seen; `None` skips the check.
    pub leader_epoch: Option<LeaderEpoch>,
    /// The first offset to read.
    pub fetch_offset: Offset,
    /// Size limit for this partition.
    pub max_bytes: usize,
}

impl<P> FetchRequest<P> {
    /// Replaces each partition's name by the result of `resolve`.
    pub fn resolve<Q>(self, resolve: impl Fn(P) -> Result<Q, Refusal>) -> FetchRequest<Q> {
        let resolve = |fetch: Result<PartitionFetch<P>, Refusal>| {
            let fetch = fetch?;
            Ok(PartitionFetch {
                partition: resolve(fetch.partition)?,
                leader_epoch: fetch.leader_epoch,
                fetch_offset: fetch.fetch_offset,
                max_bytes: fetch.max_bytes,
            })
        };
        FetchRequest {
            partitions: self.partitions.into_iter().map(resolve).collect(),
            max_wait: self.max_wait,
            min_bytes: self.min_bytes,
            max_bytes: self.max_bytes,
        }
    }
}

/// The batches read from one partition, and the partition's state.
#[derive(Debug, Clone)]
pub struct PartitionData {
    /// Whole batches; the first may begin before the fetch offset.
    pub batches: Vec<Bytes>,
    pub high_watermark: Offset,
    pub log_start: Offset,
    pub leader_epoch: LeaderEpoch,
    /// Offset for the next fetch.
    pub next_offset: Offset,
}

impl PartitionData {
    /// Bytes of the batches.
    pub fn size_bytes(&self) -> usize {
        self.batches.iter().map(Bytes::len).sum()
    }

    /// What was read, without the batches if they do not fit into `room`: a read gives one batch
    /// whatever its size, and only the first partition of an answer may exceed what was asked for.
    /// So an answer is never larger than the larger of the two.
    fn within(mut self, room: usize, from: Offset) -> Self {
        if self.size_bytes() > room {
            self.batches.clear();
            self.next_offset = from;
        }
        self
    }
}

type Target = Arc<Partition>;

/// The result of a fetch.
#[derive(Debug, Default)]
pub struct FetchResponse {
    /// In the order of the request.
    pub partitions: Vec<Result<PartitionData, Refusal>>,
    /// Must be held until the batches are handed to the transport.
    pub permit: FetchPermit,
}

/// Reads, waiting for enough. Answers stand in the order of the request.
pub(crate) async fn fetch(request: FetchRequest<Target>, budget: &FetchBudget) -> FetchResponse {
    if request.partitions.is_empty() {
        // Nothing can come. Java's consumer ends its session by such a fetch.
        return FetchResponse::default();
    }
    let began = Instant::now();
    let deadline = began + request.max_wait;
    if let Some(fetched) = read_all(&request, budget, false).await {
        return fetched;
    }
    let waiting = Waiting::at(served(&request));
    loop {
        // Registered first, then read: what comes between is not missed.
        if let Some(fetched) = read_all(&request, budget, false).await {
            return fetched;
        }
        let woken = async {
            if request.min_bytes > 1 {
                // Each look reads again what was not enough. So they grow rarer, and the answer
                // comes at most a tenth later.
                sleep(began.elapsed() / 10).await;
            }
            waiting.woken().await;
        };
        if timeout_at(deadline, woken).await.is_err() {
            return read_all(&request, budget, true).await.unwrap_or_default();
        }
    }
}

fn served(request: &FetchRequest<Target>) -> impl Iterator<Item = &Partition> + Clone {
    request.partitions.iter().flatten().map(|fetch| &*fetch.partition)
}

/// What there is, if it is enough or `anyway`.
async fn read_all(
    request: &FetchRequest<Target>,
    budget: &FetchBudget,
    anyway: bool,
) -> Option<FetchResponse> {
    let bounds: Vec<_> = request.partitions.iter().map(bounds).collect();
    let refused = bounds.iter().any(Result::is_err);
    let readable = bounds.iter().flatten().any(|read| read.until > read.from);
    if !anyway && !refused && !readable && request.min_bytes > 0 && !request.max_wait.is_zero() {
        return None;
    }
    let mut answers = Vec::with_capacity(bounds.len());
    let mut total = 0;
    let mut permit = if readable {
        budget.reserve(wanted(request, &bounds)).await
    } else {
        FetchPermit::none()
    };
    let max_bytes = permit.granted_bytes.min(request.max_bytes);
    let mut most = Most::default();
    for (fetch, bounds) in request.partitions.iter().zip(bounds) {
        let room = if total == 0 {
            max_bytes.max(1)
        } else {
            max_bytes.saturating_sub(total)
        };
        let answer = match (bounds, fetch) {
            (Ok(read), Ok(fetch)) => {
                let data = fetch.partition.read(read, fetch.max_bytes.min(room)).await;
                data.map(|mut data| {
                    if total > 0 {
                        data = data.within(room, fetch.fetch_offset);
                    }
                    total += data.size_bytes();
                    most.add(&data, fetch.max_bytes, room);
                    data
                })
            }
            (Err(error), _) => Err(error),
            (Ok(_), Err(error)) => Err(error.clone()),
        };
        answers.push(answer);
    }
    let enough = total >= request.min_bytes.min(most.bytes)
        || total >= max_bytes
        || most.is_full
        || request.max_wait.is_zero();
    permit.shrink_to(total);
    (anyway || refused || enough).then_some(FetchResponse {
        partitions: answers,
        permit,
    })
}

/// The most that an answer may become by waiting on: what no partition has room for is not waited
/// for.
#[derive(Default)]
struct Most {
    /// Bytes of all partitions, each up to where the next batch no longer fits, or else up to its
    /// limit.
    bytes: usize,
    /// Whether the next batch of some partition may not fit into the answer as a whole.
    is_full: bool,
}

impl Most {
    fn add(&mut self, fetched: &PartitionData, max_bytes: usize, room: usize) {
        let size_bytes = fetched.size_bytes();
        let is_cut = fetched.next_offset < fetched.high_watermark;
        self.is_full |= is_cut && room <= max_bytes;
        let most = if is_cut {
            size_bytes
        } else {
            max_bytes.max(size_bytes)
        };
        self.bytes = self.bytes.saturating_add(most);
    }
}

/// Most that a fetch may read of what there is, bytes.
fn wanted(request: &FetchRequest<Target>, bounds: &[Result<ConsumerRead, Refusal>]) -> usize {
    let readable = request.partitions.iter().zip(bounds);
    let readable = readable.filter(|(_, bounds)| bounds.as_ref().is_ok_and(|read| read.until > read.from));
    let readable = readable.flat_map(|(fetch, _)| fetch);
    let sum = readable.fold(0_usize, |sum, fetch| sum.saturating_add(fetch.max_bytes));
    sum.min(request.max_bytes)
}

fn bounds(fetch: &Result<PartitionFetch<Target>, Refusal>) -> Result<ConsumerRead, Refusal> {
    let fetch = fetch.as_ref().map_err(Clone::clone)?;
    let partition = &fetch.partition;
    let state = partition.state.lock();
    partition.check(&state)?;
    state
        .replica()
        .consumer_read(fetch.leader_epoch, fetch.fetch_offset)
}

impl Partition {
    async fn read(self: &Arc<Self>, read: ConsumerRead, max_bytes: usize) -> Result<PartitionData, Refusal> {
        let found = if max_bytes == 0 || read.until <= read.from {
            ReadBatches {
                batches: Vec::new(),
                next: read.from,
                append_ms: None,
            }
        } else {
            self.read_records(read.from, read.until, max_bytes)
                .await
                .map_err(|error| self.unreadable(&error))?
        };
        // A deposed or fenced leader that noticed only while it read does not serve the past as the
        // present.
        {
            let state = self.state.lock();
            self.check(&state)?;
            state
                .replica()
                .consumer_read(Some(read.leader_epoch), read.from)?;
        }
        Ok(PartitionData {
            batches: found.batches,
            high_watermark: read.until,
            log_start: read.log_start,
            leader_epoch: read.leader_epoch,
            next_offset: found.next.max(read.from),
        })
    }

    /// Passes over batches in which compaction left no record, if others follow: some of Kafka's
    /// clients would ask for them again and again.
    async fn read_records(
        &self,
        from: Offset,
        until: Offset,
        max_bytes: usize,
    ) -> Result<ReadBatches, StoreError> {
        let mut read = self.read_batches(from, until, max_bytes).await?;
        while read.next < until && read.batches.iter().all(|batch| batch.len() <= HEADER_BYTES) {
            let more = self.read_batches(read.next, until, max_bytes).await?;
            if more.batches.is_empty() {
                break;
            }
            read = more;
        }
        Ok(read)
    }

    /// Batches from memory at once, or from the disk on another thread.
    pub(crate) async fn read_batches(
        &self,
        from: Offset,
        until: Offset,
        max_bytes: usize,
    ) -> Result<ReadBatches, StoreError> {
        let store = &self.context.store;
        if let Some(found) = store.read_cached(self.local, from, until, max_bytes) {
            return Ok(found);
        }
        let (store, local) = (Arc::clone(store), self.local);
        self.context
            .readers
            .run(move || store.read(local, from, until, max_bytes))
            .await
    }

    pub(crate) fn unreadable(&self, error: &StoreError) -> Refusal {
        tracing::error!(partition = %self.name(), %error, "read failed");
        let code = match error {
            StoreError::Corrupt { .. } => ErrorCode::CorruptMessage,
            StoreError::Failed(_) | StoreError::UnknownPartition(_) | StoreError::AlreadyExists { .. } => {
                ErrorCode::StorageError
            }
        };
        Refusal::new(code, error.to_string())
    }
}
