//! The cache of blocks.
//!
//! A block holds a reservation from before its download until its first read. Blocks that were read
//! fill the room that is not reserved, and give way in the order of their use.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Excluded, Included};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::channel::oneshot;
use futures::future::Shared;
use tidelog_archive::segment::{Block, Footer};
use tidelog_fair::{Lease, Limit, Party, Pool, Resources};
use tidelog_types::{Abort, Offset, TopicIdPartition};

/// Time for which an unread block keeps its reservation.
pub(crate) const RESERVED_FOR: Duration = Duration::from_secs(10);
/// Time after which an unused block frees its memory.
const KEPT_FOR: Duration = Duration::from_mins(1);
/// Allowance for a block's place in the maps.
const OVERHEAD_BYTES: usize = 512;

/// Resolves when a download has ended, with any outcome. Dropping it does not end the download.
pub type Download = Shared<oneshot::Receiver<()>>;

/// A partition and a generation. Its offsets never change their contents.
pub(crate) type Log = (TopicIdPartition, u64);
/// A log and the end of a block.
type Key = (Log, Offset);

pub(crate) struct Contents {
    pub(crate) bytes: Bytes,
    pub(crate) aborts: Vec<Abort>,
}

pub(crate) struct Slot {
    pub(crate) block: Block,
    pub(crate) contents: Result<Arc<Contents>, Download>,
    /// Size of the adjacent blocks that were read up to this one, or 0 before its first read.
    run_bytes: usize,
    cost_bytes: usize,
    reservation: Option<Lease>,
    used: Instant,
}

pub(crate) struct BlockCache {
    capacity_bytes: usize,
    pub(crate) room: Pool,
    slots: BTreeMap<Key, Slot>,
    /// The downloaded blocks that have a reservation.
    unread: BTreeSet<(Instant, Key)>,
    evictable: BTreeSet<(Instant, Key)>,
    pub(crate) size_bytes: usize,
}

impl BlockCache {
    pub(crate) fn new(capacity_bytes: usize, resources: &Resources) -> Self {
        Self {
            capacity_bytes,
            room: resources.pool(Limit {
                name: "bucket_bytes",
                unit: "bytes of unread downloads from the bucket",
                capacity: capacity_bytes,
            }),
            slots: BTreeMap::new(),
            unread: BTreeSet::new(),
            evictable: BTreeSet::new(),
            size_bytes: 0,
        }
    }

    /// Returns the room for blocks that no reader has asked for yet.
    pub(crate) const fn ahead_bytes(&self) -> usize {
        self.capacity_bytes / 2
    }

    /// Returns the room to reserve.
    pub(crate) fn cost_bytes(footer: &Footer, block: Block) -> usize {
        block.extent.size_bytes as usize
            + footer.aborts_in(block).count() * size_of::<Abort>()
            + OVERHEAD_BYTES
    }

    pub(crate) fn reserve_ahead(&self, party: &Party, bytes: usize) -> Option<Lease> {
        if self.room.used() + bytes > self.ahead_bytes() {
            return None;
        }
        self.room.try_take(party, bytes)
    }

    /// Returns the block that holds an offset.
    pub(crate) fn get(&self, log: Log, offset: Offset) -> Option<&Slot> {
        let mut later = self
            .slots
            .range((Excluded((log, offset)), Included((log, Offset(u64::MAX)))));
        later
            .next()
            .map(|(_, slot)| slot)
            .filter(|slot| slot.block.start <= offset)
    }

    /// Returns the size of the adjacent blocks that were read up to `end`.
    pub(crate) fn run_bytes(&self, log: Log, end: Offset) -> usize {
        self.slots.get(&(log, end)).map_or(0, |slot| slot.run_bytes)
    }

    /// Enters a block whose download begins, and frees its room.
    pub(crate) fn begin(&mut self, log: Log, block: Block, reservation: Lease, download: Download) {
        let cost_bytes = reservation.amount().max(block.extent.size_bytes as usize);
        self.size_bytes += cost_bytes;
        while self.size_bytes > self.capacity_bytes
            && let Some((_, oldest)) = self.evictable.pop_first()
        {
            self.remove(oldest);
        }
        let slot = Slot {
            block,
            contents: Err(download),
            run_bytes: 0,
            cost_bytes,
            reservation: Some(reservation),
            used: Instant::now(),
        };
        self.slots.insert((log, block.end), slot);
    }

    /// Ends a block's download. A failed one has no contents.
    pub(crate) fn finish(&mut self, key: Key, contents: Option<Contents>) {
        let Some((slot, contents)) = self.slots.get_mut(&key).zip(contents) else {
            return self.remove(key);
        };
        (slot.contents, slot.used) = (Ok(Arc::new(contents)), Instant::now());
        self.unread.insert((slot.used, key));
    }

    /// Notes a read. Returns true if it was the block's first.
    pub(crate) fn touch(&mut self, log: Log, block: Block) -> bool {
        let (key, before_bytes) = ((log, block.end), self.run_bytes(log, block.start));
        let Some(slot) = self.slots.get_mut(&key).filter(|slot| slot.contents.is_ok()) else {
            return false;
        };
        self.unread.remove(&(slot.used, key));
        self.evictable.remove(&(slot.used, key));
        (slot.reservation, slot.used) = (None, Instant::now());
        self.evictable.insert((slot.used, key));
        let is_first = slot.run_bytes == 0;
        slot.run_bytes = slot
            .run_bytes
            .max(before_bytes + block.extent.size_bytes as usize);
        is_first
    }

    pub(crate) fn expire(&mut self, now: Instant) {
        while let Some(&(used, key)) = self.unread.first()
            && used + RESERVED_FOR <= now
        {
            self.evictable.extend(self.unread.pop_first());
            self.slots.entry(key).and_modify(|slot| slot.reservation = None);
        }
        while let Some(&(used, key)) = self.evictable.first()
            && used + KEPT_FOR <= now
        {
            self.evictable.pop_first();
            self.remove(key);
        }
    }

    fn remove(&mut self, key: Key) {
        self.size_bytes -= self.slots.remove(&key).map_or(0, |slot| slot.cost_bytes);
    }
}
