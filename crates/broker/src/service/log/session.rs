//! Fetch sessions. The broker keeps a reader's partitions, so that a fetch costs only what changed.
//!
//! 1. A partition is *noted* when the reader names it, its replica changes, or the metadata does.
//! 2. A noted partition is *due* if it has records, an error, or offsets that the reader lacks.
//! 3. An ordinary fetch reads the due partitions, so rights, quotas and limits act as they always
//!    do. It starts again if more become due while it waits.

use std::collections::{HashMap, VecDeque};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tidelog_cluster::MetadataIndex;
use tidelog_fair::{Lease, Pacer};
use tidelog_types::limits::MAX_PARTITIONS_PER_REQUEST;
use tidelog_types::{Isolation, LeaderEpoch, Offset, Refusal};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, sleep_until};
use tokio_util::sync::CancellationToken;

use super::LogService;
use super::fetch::{MAX_WAIT, PartitionRef};
use crate::partition::{FetchRequest, FetchResponse, Partition, PartitionData, PartitionFetch, Reader};
use crate::service::access::Operation;
use crate::service::{Caller, DecodeResult, TopicRef};

/// The memory of a partition in a session without its topic's name, in bytes.
const ENTRY_BYTES: usize = 768;
/// Maximum number of partitions in a response beyond those that its request names.
const MAX_UNNAMED: usize = 1024;

/// The partitions of one reader, under the names by which responses refer to them.
pub struct FetchSession {
    service: LogService,
    entries: HashMap<PartitionRef, Box<Entry>>,
    news: Arc<News>,
    /// In the order of their turns.
    due: VecDeque<PartitionRef>,
    /// The metadata and the isolation under which the entries were examined.
    examined: Option<(MetadataIndex, Isolation)>,
    /// Number of partitions that the current request names.
    named: usize,
    memory: Lease,
}

struct Entry {
    fetch: DecodeResult<PartitionFetch<PartitionRef>>,
    watch: Arc<Watch>,
    /// The replica that wakes `watch`.
    replica: Weak<Partition>,
    reported: Option<Position>,
    is_due: bool,
}

/// The part of a partition's result that remains without its records.
#[derive(PartialEq, Eq)]
struct Position([Offset; 4], LeaderEpoch);

#[derive(Default)]
struct News {
    noted: Mutex<VecDeque<PartitionRef>>,
    arrived: Notify,
}

struct Watch {
    key: PartitionRef,
    is_noted: AtomicBool,
    news: Arc<News>,
}

impl Reader for Watch {
    fn wake(&self) {
        if !self.is_noted.swap(true, Ordering::AcqRel) {
            self.news.noted.lock().push_back(self.key.clone());
            self.news.arrived.notify_one();
        }
    }
}

impl Position {
    const fn of(data: &PartitionData) -> Self {
        Self(
            [
                data.next_offset,
                data.high_watermark,
                data.stable_offset,
                data.log_start,
            ],
            data.leader_epoch,
        )
    }
}

impl FetchSession {
    pub fn new(service: &LogService, caller: &Caller) -> Self {
        Self {
            service: service.clone(),
            entries: HashMap::new(),
            news: Arc::default(),
            due: VecDeque::new(),
            examined: None,
            named: 0,
            memory: service
                .shared
                .replicas
                .fetch_budget()
                .sessions
                .take_up_to(&caller.party(), 0),
        }
    }

    /// Adds partitions, or replaces their offsets and limits. Returns false if there is no room for
    /// all of them. The session must then be dropped.
    #[must_use]
    pub fn keep(
        &mut self,
        partitions: impl IntoIterator<Item = (PartitionRef, DecodeResult<PartitionFetch<PartitionRef>>)>,
    ) -> bool {
        self.named = 0;
        for (key, fetch) in partitions {
            self.named += 1;
            if let Some(entry) = self.entries.get_mut(&key) {
                entry.fetch = fetch;
                entry.watch.wake();
                continue;
            }
            let bytes = self.memory.amount() + size_bytes(&key);
            // A lease stops growing at the largest share, without an error.
            let fits = self.memory.try_resize(bytes) && self.memory.amount() == bytes;
            if !fits || self.entries.len() >= MAX_PARTITIONS_PER_REQUEST {
                return false;
            }
            let watch = Arc::new(Watch {
                key: key.clone(),
                is_noted: AtomicBool::new(false),
                news: Arc::clone(&self.news),
            });
            watch.wake();
            let entry = Entry {
                fetch,
                watch,
                replica: Weak::new(),
                reported: None,
                is_due: false,
            };
            self.entries.insert(key, Box::new(entry));
        }
        true
    }

    pub fn fetch_offset(&self, key: &PartitionRef) -> Option<Offset> {
        Some(self.entries.get(key)?.fetch.as_ref().ok()?.fetch_offset)
    }

    /// Moves a partition on to `offset`, past batches that have no record for the reader.
    pub fn skip_to(&mut self, key: &PartitionRef, offset: Offset) {
        if let Some(Ok(fetch)) = self.entries.get_mut(key).map(|entry| &mut entry.fetch) {
            fetch.fetch_offset = offset;
        }
    }

    pub fn forget(&mut self, keys: impl IntoIterator<Item = PartitionRef>) {
        let (mut was_due, mut bytes) = (false, self.memory.amount());
        for key in keys {
            if let Some(entry) = self.entries.remove(&key) {
                was_due |= entry.is_due;
                bytes -= size_bytes(&key);
            }
        }
        if was_due {
            self.due.retain(|key| self.entries.contains_key(key));
        }
        self.memory.shrink_to(bytes);
        let room = 2 * self.entries.len();
        if self.entries.capacity() > 2 * room {
            self.entries.shrink_to(room);
            self.due.shrink_to(room);
            let mut noted = self.news.noted.lock();
            noted.retain(|key| self.entries.contains_key(key));
            noted.shrink_to(room);
        }
    }

    /// Reads the partitions that have changed, within the limits of `request`, whose own partitions
    /// are ignored. Returns their keys in the order of the results. `hurry` ends the wait.
    /// Cancel-safe.
    pub async fn fetch(
        &mut self,
        caller: &Caller,
        request: &FetchRequest<PartitionRef>,
        hurry: &CancellationToken,
    ) -> (Vec<PartitionRef>, FetchResponse) {
        let (service, began) = (self.service.clone(), Instant::now());
        let deadline = began + request.max_wait.min(MAX_WAIT);
        loop {
            self.examine(caller, request.isolation).await;
            let count = self.due.len().min(self.named + MAX_UNNAMED);
            let is_hurried = hurry.is_cancelled();
            let waits = !is_hurried && count == self.due.len();
            let max_wait = deadline.saturating_duration_since(if waits { Instant::now() } else { deadline });
            let partitions = self.due.range(..count).map(|key| self.entries[key].fetch.clone());
            let due = FetchRequest {
                partitions: partitions.collect(),
                max_wait,
                ..*request
            };
            let more = async {
                hurry
                    .run_until_cancelled(self.until_more(caller, request, began))
                    .await;
            };
            if count > 0 {
                let response = service.fetch_until(caller, due, Box::pin(more)).await;
                if is_hurried || !response.partitions.is_empty() {
                    return (self.report(&response), response);
                }
            } else if max_wait.is_zero() || request.min_bytes == 0 {
                return (Vec::new(), FetchResponse::default());
            } else {
                tokio::select! {
                    () = more => {}
                    () = sleep_until(deadline) => {}
                }
            }
        }
    }

    /// Waits until a further partition is due.
    async fn until_more(&mut self, caller: &Caller, request: &FetchRequest<PartitionRef>, began: Instant) {
        let count = self.due.len();
        if request.min_bytes > 1 && count > 0 {
            // The next attempt reads the same records again.
            sleep(began.elapsed() / 10).await;
        }
        while self.due.len() == count {
            self.news.arrived.notified().await;
            self.examine(caller, request.isolation).await;
        }
    }

    async fn examine(&mut self, caller: &Caller, isolation: Isolation) {
        let now = (self.service.image().index, isolation);
        if self.examined.replace(now).is_some_and(|before| before != now) {
            self.entries.values().for_each(|entry| entry.watch.wake());
        }
        let (count, mut pacer) = (self.news.noted.lock().len(), Pacer::start());
        for _ in 0..count {
            pacer.pause().await;
            let key = self.news.noted.lock().pop_front();
            let Some(entry) = key.and_then(|key| self.entries.get_mut(&key)) else {
                continue;
            };
            // A change after this line notes the partition again.
            entry.watch.is_noted.store(false, Ordering::Release);
            if !entry.is_due
                && entry
                    .has_changed(&self.service, caller, isolation)
                    .unwrap_or(true)
            {
                entry.is_due = true;
                self.due.push_back(entry.watch.key.clone());
            }
        }
    }

    /// Ends the turns of a response's partitions. Those that got records take their next one last,
    /// and those that got no room keep their places.
    fn report(&mut self, response: &FetchResponse) -> Vec<PartitionRef> {
        let keys: Vec<_> = self.due.drain(..response.partitions.len()).collect();
        let later = self.due.len();
        for (key, result) in keys.iter().zip(&response.partitions) {
            let Some(entry) = self.entries.get_mut(key) else {
                continue;
            };
            let data = result.as_ref().ok();
            entry.reported = data.map(Position::of);
            entry.is_due =
                data.is_some_and(|data| data.batches.is_empty() && data.next_offset < data.readable_end);
            if entry.is_due {
                self.due.push_back(key.clone());
            } else {
                entry.watch.wake();
            }
        }
        self.due.rotate_left(later);
        keys
    }
}

impl Entry {
    /// True if the reader lacks records or offsets. Also makes the replica report its changes.
    fn has_changed(
        &mut self,
        service: &LogService,
        caller: &Caller,
        isolation: Isolation,
    ) -> Result<bool, Refusal> {
        let fetch = self.fetch.clone()?;
        let (topic, index) = &fetch.partition;
        let id = service.resolve(caller, Operation::Read, topic, *index)?.id;
        let replica = service.shared.replicas.target(id)?;
        if self.replica.as_ptr() != Arc::as_ptr(&replica) {
            self.leave();
            replica.add_reader(&self.watch);
            self.replica = Arc::downgrade(&replica);
        }
        let data =
            PartitionData::empty(replica.readable_from(fetch.leader_epoch, fetch.fetch_offset, isolation)?);
        Ok(data.next_offset < data.readable_end || self.reported != Some(Position::of(&data)))
    }

    fn leave(&self) {
        if let Some(replica) = self.replica.upgrade() {
            replica.remove_reader(&self.watch);
        }
    }
}

impl Drop for Entry {
    fn drop(&mut self) {
        self.leave();
    }
}

fn size_bytes((topic, _): &PartitionRef) -> usize {
    match topic {
        TopicRef::Named { name, .. } => ENTRY_BYTES + 2 * name.len(),
        TopicRef::Id(_) => ENTRY_BYTES,
    }
}
