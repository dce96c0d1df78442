//! The cache of footers. It has its own room, so that a long read cannot displace them.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::FutureExt as _;
use futures::future::{BoxFuture, Shared};
use parking_lot::Mutex;
use tidelog_archive::objects::{BucketError, FailureKind};
use tidelog_archive::segment::{Footer, Footers};
use tidelog_types::TopicIdPartition;
use tidelog_types::archive::SegmentRef;

use crate::store::{Store, closed};
use crate::{names, segment};

const MAX_DOWNLOADS: usize = 4096;
/// Allowance for a footer's place in the maps.
const OVERHEAD_BYTES: usize = 512;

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
}
