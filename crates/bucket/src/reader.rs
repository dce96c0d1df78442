//! Serves clients from the cache, and downloads what they lack or will soon need.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::FutureExt as _;
use futures::channel::oneshot;
use parking_lot::Mutex;
use tidelog_archive::list::{self, Segment};
use tidelog_archive::objects::BucketError;
use tidelog_archive::read::block_of;
use tidelog_archive::segment::Block;
use tidelog_fair::{Lease, Limit, Party, Pool, Resources};
use tidelog_types::archive::Archive;
use tidelog_types::{Abort, Offset, TopicIdPartition};

use crate::blocks::{BlockCache, Contents, Download, Log, RESERVED_FOR};
use crate::footers::FooterCache;
use crate::store::{Lane, Store};
use crate::transfer::damaged;
use crate::{names, segment};

/// Size of a reader's first request, unless its block is larger.
const MIN_RANGE_BYTES: usize = 256 * 1024;
const MAX_RANGE_BYTES: usize = 4 << 20;
/// Number of requests into which the bytes ahead of a reader are divided.
const RANGES: usize = 4;
/// Number of blocks ahead of a reader at which no more are requested.
const MAX_BLOCKS_AHEAD: usize = 256;
const JOBS: Limit = Limit {
    name: "bucket_downloads",
    unit: "downloads from the bucket",
    capacity: 128,
};
const MAX_FAILURES: usize = 16_384;
/// Time for which a failure is returned without a new request.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// A client's read of archived batches.
#[derive(Debug, Clone)]
pub struct ColdRead {
    /// The reader, against whose share the downloads count.
    pub party: Party,
    pub partition: TopicIdPartition,
    /// A committed archive that holds `from`.
    pub archive: Archive,
    pub from: Offset,
    /// Batches that begin here or later are left out.
    pub until: Offset,
    /// The offset from which the reader needs the bucket no longer.
    pub cold_end: Offset,
    /// A first batch is returned even if it is larger. With 0, the first block is only downloaded.
    pub max_bytes: usize,
}

impl ColdRead {
    const fn log(&self) -> Log {
        (self.partition, self.archive.generation)
    }
}

#[derive(Debug, Default)]
pub struct ColdBatches {
    /// They keep at most twice their size in memory.
    pub batches: Vec<Bytes>,
    pub next: Offset,
    /// Upper bound on the append time of the last batch.
    pub append_ms: Option<i64>,
    /// The notes that may cover the batches.
    pub aborts: Vec<Abort>,
}

/// The result of a read that does not wait for the bucket.
#[derive(Debug)]
pub enum Lookup<T> {
    Hit(T),
    /// The read is to be repeated after this download.
    Miss(Download),
}

pub(crate) struct Reader {
    store: Arc<Store>,
    pub(crate) footers: FooterCache,
    jobs: Pool,
    state: Mutex<State>,
}

struct State {
    blocks: BlockCache,
    /// The tasks that look for the block of an offset.
    jobs: BTreeMap<(Log, Offset), Download>,
    failures: BTreeMap<(Log, Offset), (BucketError, Instant)>,
    /// The logs that are read in sequence, each with the last time.
    streams: BTreeMap<Log, Instant>,
}

/// Adjacent blocks that have their room in the cache. Dropping it wakes their readers.
struct Claim {
    log: Log,
    segment: Segment,
    indexes: Range<usize>,
    _done: oneshot::Sender<()>,
}

impl Claim {
    fn blocks(&self) -> &[Block] {
        &self.segment.footer.blocks[self.indexes.clone()]
    }
}

impl State {
    /// Returns the bytes to keep ahead of a reader that has come to `offset`. They grow with the
    /// bytes that it has read in sequence, up to its share of the room.
    fn window_bytes(&mut self, log: Log, offset: Offset) -> usize {
        let run_bytes = self.blocks.run_bytes(log, offset);
        if run_bytes == 0 {
            return 0;
        }
        self.streams.insert(log, Instant::now());
        let share_bytes = self.blocks.ahead_bytes() / self.streams.len();
        (run_bytes.min(MAX_RANGE_BYTES) * RANGES).min(share_bytes)
    }

    /// Claims absent blocks from `first` on. A reader that waits brings the room for the first.
    fn claim(
        &mut self,
        read: &ColdRead,
        (segment, first): (Segment, usize),
        max_bytes: usize,
        mut room: Option<Lease>,
    ) -> Option<Claim> {
        let (done, download) = oneshot::channel();
        let (log, download) = (read.log(), download.shared());
        let (mut indexes, mut size_bytes) = (first..first, 0);
        for &block in &segment.footer.blocks[first..] {
            size_bytes += block.extent.size_bytes as usize;
            let is_enough = size_bytes > max_bytes.clamp(MIN_RANGE_BYTES, MAX_RANGE_BYTES)
                || block.start >= read.cold_end;
            if (is_enough && !indexes.is_empty()) || self.blocks.get(log, block.end - 1).is_some() {
                break;
            }
            let ahead = || {
                self.blocks
                    .reserve_ahead(&read.party, BlockCache::cost_bytes(&segment.footer, block))
            };
            let Some(reservation) = room.take().or_else(ahead) else {
                break;
            };
            self.blocks.begin(log, block, reservation, download.clone());
            indexes.end += 1;
        }
        (!indexes.is_empty()).then_some(Claim {
            log,
            segment,
            indexes,
            _done: done,
        })
    }
}

impl Reader {
    pub(crate) fn new(
        store: Arc<Store>,
        footer_bytes: usize,
        block_bytes: usize,
        resources: &Resources,
    ) -> Self {
        Self {
            footers: FooterCache::new(Arc::clone(&store), footer_bytes),
            store,
            jobs: resources.pool(JOBS),
            state: Mutex::new(State {
                blocks: BlockCache::new(block_bytes, resources),
                jobs: BTreeMap::new(),
                failures: BTreeMap::new(),
                streams: BTreeMap::new(),
            }),
        }
    }

    pub(crate) fn size_bytes(&self) -> usize {
        self.footers.size_bytes() + self.state.lock().blocks.size_bytes
    }

    pub(crate) fn expire(&self, now: Instant) {
        let mut state = self.state.lock();
        state.blocks.expire(now);
        state.failures.retain(|_, (_, at)| *at + RESERVED_FOR > now);
        state.streams.retain(|_, at| *at + RESERVED_FOR > now);
    }

    pub(crate) fn read(self: &Arc<Self>, read: &ColdRead) -> Result<Lookup<ColdBatches>, BucketError> {
        let mut found = ColdBatches {
            next: read.from,
            ..ColdBatches::default()
        };
        let (mut room_bytes, mut newest) = (read.max_bytes, None);
        while found.next < read.until.min(read.cold_end) {
            let mut state = self.state.lock();
            let slot = state.blocks.get(read.log(), found.next);
            let (block, contents) = match slot.map(|slot| (slot.block, slot.contents.clone())) {
                Some((block, Ok(contents))) if room_bytes > 0 => (block, contents),
                Some((_, Err(download))) if found.batches.is_empty() => return Ok(Lookup::Miss(download)),
                None if found.batches.is_empty() => {
                    return self.miss(&mut state, read.clone()).map(Lookup::Miss);
                }
                _ => break,
            };
            drop(state);
            let before = found.next;
            take(&contents.bytes, read.until, &mut room_bytes, &mut found).map_err(damaged)?;
            if found.next > before {
                found.aborts.extend(&contents.aborts);
                found.append_ms = Some(block.append_ms);
                if self.state.lock().blocks.touch(read.log(), block) {
                    newest = Some(block);
                }
            }
            if found.next < block.end {
                break;
            }
        }
        if let Some(block) = newest {
            self.keep_ahead(read.clone(), block);
        }
        Ok(Lookup::Hit(found))
    }

    fn miss(self: &Arc<Self>, state: &mut State, read: ColdRead) -> Result<Download, BucketError> {
        let key = (read.log(), read.from);
        if let Some((error, at)) = state.failures.get(&key).cloned() {
            if at.elapsed() >= RETRY_AFTER {
                state.failures.remove(&key);
                drop(self.start(state, read, None));
            }
            return Err(error);
        }
        Ok(self.start(state, read, None))
    }

    /// Requests more blocks if a reader that has come to `block` has too few ahead.
    fn keep_ahead(self: &Arc<Self>, read: ColdRead, block: Block) {
        let mut state = self.state.lock();
        let window_bytes = state.window_bytes(read.log(), block.start);
        let range_bytes = (window_bytes / RANGES).max(MIN_RANGE_BYTES);
        let (mut from, mut lacking_bytes) = (block.end, window_bytes);
        for _ in 0..MAX_BLOCKS_AHEAD {
            if lacking_bytes < range_bytes || from >= read.cold_end {
                return;
            }
            let Some(slot) = state.blocks.get(read.log(), from) else {
                let ranges = (lacking_bytes / range_bytes, range_bytes);
                return drop(self.start(&mut state, ColdRead { from, ..read }, Some(ranges)));
            };
            from = slot.block.end;
            lacking_bytes = lacking_bytes.saturating_sub(slot.block.extent.size_bytes as usize);
        }
    }

    /// Starts the job for `read.from`, unless it runs. `ahead` is the number and size of requests
    /// for which no reader waits. If the party has too many jobs, it returns a running one.
    fn start(self: &Arc<Self>, state: &mut State, read: ColdRead, ahead: Option<(usize, usize)>) -> Download {
        let key = (read.log(), read.from);
        if let Some(job) = state.jobs.get(&key) {
            return job.clone();
        }
        let lease = self.jobs.try_take(&read.party, 1);
        if let Some(other) = state.jobs.values().next().filter(|_| lease.is_none()) {
            return other.clone();
        }
        let (this, (done, job)) = (Arc::clone(self), oneshot::channel());
        self.store.runtime.spawn(async move {
            if let Some((count, range_bytes)) = ahead {
                this.read_ahead(read, count, range_bytes).await;
            } else if let Err(error) = this.demand(&read).await {
                this.store.monitor.note_loss(read.partition, read.from, &error);
                let failures = &mut this.state.lock().failures;
                if failures.len() >= MAX_FAILURES {
                    failures.pop_first();
                }
                failures.insert(key, (error, Instant::now()));
            }
            drop(lease);
            this.state.lock().jobs.remove(&key);
            drop(done);
        });
        state.jobs.entry(key).or_insert(job.shared()).clone()
    }

    async fn demand(&self, read: &ColdRead) -> Result<(), BucketError> {
        let (segment, index) = block_of(&self.footers, read.partition, &read.archive, read.from).await?;
        let block = segment.footer.blocks[index];
        let pool = self.state.lock().blocks.room.clone();
        let room = Some(
            pool.take(&read.party, BlockCache::cost_bytes(&segment.footer, block))
                .await,
        );
        let claim = {
            let mut state = self.state.lock();
            let max_bytes = state.window_bytes(read.log(), block.start);
            state.claim(read, (segment, index), max_bytes, room)
        };
        match claim {
            Some(claim) => self.download(&claim).await,
            None => Ok(()),
        }
    }

    /// Ignores errors. A reader that comes to their blocks meets them again.
    async fn read_ahead(self: &Arc<Self>, mut read: ColdRead, count: usize, range_bytes: usize) {
        for _ in 0..count {
            let Ok(place) = block_of(&self.footers, read.partition, &read.archive, read.from).await else {
                return;
            };
            let Some(claim) = self.state.lock().claim(&read, place, range_bytes, None) else {
                return;
            };
            read.from = claim.segment.footer.blocks[claim.indexes.end - 1].end;
            let (this, end) = (Arc::clone(self), claim.segment.at.name.end);
            self.store
                .runtime
                .spawn(async move { this.download(&claim).await });
            if end < read.cold_end {
                // Otherwise the requests would pause for the next segment's footer.
                let footers = self.footers.clone();
                self.store
                    .runtime
                    .spawn(async move { list::find(&footers, read.partition, &read.archive, end).await });
            }
            if read.from >= read.cold_end {
                return;
            }
        }
    }

    /// Fails only for the first block, so that damage does not hide the records before it.
    async fn download(&self, claim: &Claim) -> Result<(), BucketError> {
        let (blocks, partition) = (claim.blocks(), claim.log.0);
        let path = names::segment(partition, claim.segment.at.name);
        let sizes = blocks
            .iter()
            .map(|block| block.extent.size_bytes.into())
            .collect();
        let pieces = self
            .store
            .read(Lane::Download, &path, blocks[0].extent.at, sizes)
            .await;
        let mut outcome = Ok(());
        // The first block comes last. Its reader then finds them all.
        for (index, &block) in blocks.iter().enumerate().rev() {
            let contents = pieces.as_ref().map_err(Clone::clone).and_then(|pieces| {
                let bytes = pieces[index].clone();
                segment::verify(block.extent, &bytes).map_err(|fault| self.store.damage(&path, fault))?;
                self.store.monitor.forget_losses(|id, offset| {
                    id == partition && (block.start..block.end).contains(&offset)
                });
                Ok(Contents {
                    bytes,
                    aborts: claim.segment.footer.aborts_in(block).collect(),
                })
            });
            outcome = contents.as_ref().map(drop).map_err(Clone::clone);
            self.state
                .lock()
                .blocks
                .finish((claim.log, block.end), contents.ok());
        }
        outcome
    }
}

/// Adds a block's batches from `found.next` on.
fn take(block: &Bytes, until: Offset, room_bytes: &mut usize, found: &mut ColdBatches) -> Result<(), String> {
    let (mut at, mut taken_bytes, first) = (0, 0, found.batches.len());
    while at < block.len() {
        let header = segment::header(&block[at..])?;
        let size_bytes = header.size_bytes as usize;
        if header.last_offset() >= found.next {
            if header.base_offset >= until || (size_bytes > *room_bytes && !found.batches.is_empty()) {
                break;
            }
            found.batches.push(block.slice(at..at + size_bytes));
            found.next = header.last_offset().next();
            *room_bytes = room_bytes.saturating_sub(size_bytes);
            taken_bytes += size_bytes;
        }
        at += size_bytes;
    }
    // A response would keep the whole block, and count only its own part.
    if taken_bytes < block.len() / 2 {
        let mut copy = Bytes::copy_from_slice(&block[at - taken_bytes..at]);
        for batch in &mut found.batches[first..] {
            *batch = copy.split_to(batch.len());
        }
    }
    Ok(())
}
