//! The cache of footers. It has its own room, so that a long read cannot displace them.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::FutureExt as _;
use futures::future::{BoxFuture, Shared};
use parking_lot::Mutex;
use tidelog_archive::objects::{BucketError, FailureKind, Folder, ObjectName};
use tidelog_archive::segment::{Footer, Footers};
use tidelog_types::archive::{Extent, SegmentName, SegmentRef};
use tidelog_types::{ClusterId, Offset, TopicIdPartition};

use crate::store::{Lane, Store, closed};
use crate::transfer::Item;
use crate::{names, segment};

const MAX_DOWNLOADS: usize = 4096;
const MAX_LOST: usize = 1024;
/// Number of damaged segments in a row that the search for an intact one passes.
const MAX_DAMAGED: usize = 64;
/// Allowance for a footer's place in the maps.
const OVERHEAD_BYTES: usize = 512;

/// Returns the clusters that wrote a partition before this one, each with the end of its part.
pub(crate) type EarlierWriters =
    Arc<dyn Fn(TopicIdPartition, ClusterId) -> Vec<(ClusterId, Offset)> + Send + Sync>;

type Key = (TopicIdPartition, SegmentRef);
type Outcome = Result<Arc<Footer>, BucketError>;

#[derive(Clone)]
pub(crate) struct FooterCache {
    store: Arc<Store>,
    capacity_bytes: usize,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    /// Each with the number of its last use.
    footers: BTreeMap<Key, (Arc<Footer>, u64)>,
    by_use: BTreeMap<u64, Key>,
    size_bytes: usize,
    downloads: BTreeMap<Key, Shared<BoxFuture<'static, Outcome>>>,
    /// The segment that was found before each lost one.
    before_lost: BTreeMap<(TopicIdPartition, SegmentName), SegmentRef>,
    earlier_writers: Option<EarlierWriters>,
}

impl State {
    fn remove(&mut self, key: Key) -> Option<Arc<Footer>> {
        let (footer, used) = self.footers.remove(&key)?;
        self.by_use.remove(&used);
        self.size_bytes -= size_bytes(&footer);
        Some(footer)
    }

    fn insert(&mut self, key: Key, footer: Arc<Footer>) {
        let used = self.by_use.last_key_value().map_or(0, |(last, _)| last + 1);
        self.size_bytes += size_bytes(&footer);
        self.by_use.insert(used, key);
        self.footers.insert(key, (footer, used));
    }
}

fn size_bytes(footer: &Footer) -> usize {
    let levels = footer.levels.iter().map(|level| size_of_val(&level[..]));
    OVERHEAD_BYTES + size_of_val(&footer.blocks[..]) + size_of_val(&footer.aborts[..]) + levels.sum::<usize>()
}

impl FooterCache {
    pub(crate) fn new(store: Arc<Store>, capacity_bytes: usize) -> Self {
        Self {
            store,
            capacity_bytes,
            state: Arc::default(),
        }
    }

    pub(crate) fn size_bytes(&self) -> usize {
        self.state.lock().size_bytes
    }

    pub(crate) fn keep(&self, key: Key, footer: Arc<Footer>) {
        let mut state = self.state.lock();
        state.remove(key);
        state.insert(key, footer);
        while state.size_bytes > self.capacity_bytes
            && let Some((_, oldest)) = state.by_use.pop_first()
        {
            state.remove(oldest);
        }
    }

    pub(crate) fn set_earlier_writers(&self, writers: EarlierWriters) {
        self.state.lock().earlier_writers = Some(writers);
    }

    /// Finds a footer by the trailer that ends its object.
    async fn find_footer(&self, path: &str, size_bytes: u64) -> Result<Extent, BucketError> {
        let damaged = || {
            self.store
                .damage(path, "the segment does not end with its footer".to_owned())
        };
        let last = |bytes: u64| async move {
            let at = size_bytes.checked_sub(bytes).ok_or_else(damaged)?;
            Ok::<_, BucketError>((
                at,
                self.store
                    .read(Lane::Read, path, at, vec![bytes])
                    .await?
                    .remove(0),
            ))
        };
        let (_, trailer) = last(segment::TRAILER_BYTES).await?;
        let (at, footer) = last(segment::footer_bytes(&trailer).ok_or_else(damaged)?).await?;
        let extent = Extent {
            at,
            size_bytes: footer.len() as u32,
            crc: crc32c::crc32c(&footer),
        };
        segment::is_intact(&footer).then_some(extent).ok_or_else(damaged)
    }

    /// Starts a download that outlives its callers.
    fn download(&self, key: Key) -> Shared<BoxFuture<'static, Outcome>> {
        let this = self.clone();
        let task = self.store.runtime.spawn(async move {
            let outcome = this.fresh_footer(key.0, key.1).await;
            this.state.lock().downloads.remove(&key);
            outcome
        });
        task.map(|ended| ended.map_err(|_| closed())?).boxed().shared()
    }
}

impl Footers for FooterCache {
    async fn footer(&self, partition: TopicIdPartition, segment: SegmentRef) -> Outcome {
        let download = {
            let (mut state, key) = (self.state.lock(), (partition, segment));
            if let Some(footer) = state.remove(key) {
                state.insert(key, Arc::clone(&footer));
                return Ok(footer);
            }
            if state.downloads.len() >= MAX_DOWNLOADS {
                let text = format!("{MAX_DOWNLOADS} lookups already wait for the bucket");
                return Err(BucketError::new(FailureKind::Unavailable, text));
            }
            state
                .downloads
                .entry(key)
                .or_insert_with(|| self.download(key))
                .clone()
        };
        download.await
    }

    async fn fresh_footer(&self, partition: TopicIdPartition, at: SegmentRef) -> Outcome {
        let path = names::segment(partition, at.name);
        let footer = Arc::new(
            self.store
                .extent(&path, at.footer, segment::decode_footer)
                .await?,
        );
        self.keep((partition, at), Arc::clone(&footer));
        Ok(footer)
    }

    async fn before(
        &self,
        partition: TopicIdPartition,
        lost: SegmentName,
    ) -> Result<Option<SegmentRef>, BucketError> {
        let known = self.state.lock().before_lost.get(&(partition, lost)).copied();
        if let Some(known) = known
            && self.footer(partition, known).await.is_ok()
        {
            return Ok(Some(known));
        }
        let (mut earlier, writers) = (Vec::new(), self.state.lock().earlier_writers.clone());
        let mut folders = writers.map_or_else(Vec::new, |of| of(partition, lost.cluster));
        folders.push((lost.cluster, Offset::MAX));
        for (cluster, until) in folders {
            let mut visit = |item: Item| match names::parse(&item.path) {
                Some(ObjectName::Segment(_, name))
                    if name.generation == lost.generation && name.end < lost.end && name.end <= until =>
                {
                    earlier.push((name, item.size_bytes));
                }
                _ => {}
            };
            let folder = names::folder(Folder::Partition(cluster, partition));
            self.store.list(&folder, &mut visit).await?;
        }
        earlier.sort_unstable_by_key(|(name, _)| (name.cluster == lost.cluster, name.end, *name));
        for (name, size_bytes) in earlier.into_iter().rev().take(MAX_DAMAGED) {
            let footer = match self
                .find_footer(&names::segment(partition, name), size_bytes)
                .await
            {
                Err(error) if error.kind.is_loss() => continue,
                found => found?,
            };
            let (found, known) = (SegmentRef { name, footer }, &mut self.state.lock().before_lost);
            if known.len() >= MAX_LOST {
                known.pop_first();
            }
            known.insert((partition, lost), found);
            return Ok(Some(found));
        }
        Ok(None)
    }
}
