//! Divides the entries of a broker's coordinators between the creators of their queues, and each
//! creator's part between its queues. All queues without a known creator count as one user's. Each
//! coordinator brings its part of the capacity, so a broker has room for those that it inherits.
//!
//! A queue can exceed its share, by its last scan, by workers that split its entries, or by what an
//! older version stored. It then scans no further, and loses nothing. The part above the largest
//! possible share is not counted, so that it takes no room from others.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tidelog_cluster::holdings::Holdings;
use tidelog_cluster::queue::QueueImage;
use tidelog_types::fair;
use tidelog_types::{GroupId, QueueId, UserName};

/// The open entries of one broker's queues. Its clones count together.
#[derive(Debug, Clone, Default)]
pub struct Shares(Arc<Mutex<Ledger>>);

#[derive(Debug, Default)]
struct Ledger {
    capacity: usize,
    /// Number of times that a queue has grown to its share.
    shortages: u64,
    /// The queues that have entries, with their number.
    queues: BTreeMap<QueueId, (Arc<QueueImage>, usize)>,
    /// The counted entries of each creator's queues.
    creators: Holdings,
    /// The counted entries of all creators.
    used: usize,
}

fn creator(queue: &QueueImage) -> Option<&UserName> {
    queue.extras.creator.as_ref()
}

impl Shares {
    fn ledger(&self) -> MutexGuard<'_, Ledger> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn capacity(&self) -> usize {
        self.ledger().capacity
    }

    pub fn shortages(&self) -> u64 {
        self.ledger().shortages
    }

    /// Returns the queues that have entries, each with their number.
    pub fn holders(&self) -> Vec<(GroupId, usize)> {
        let ledger = self.ledger();
        ledger
            .queues
            .values()
            .map(|(queue, held)| (queue.name.clone(), *held))
            .collect()
    }

    /// Adds the capacity of a coordinator that starts.
    pub(crate) fn join(&self, capacity: usize) {
        let mut ledger = self.ledger();
        ledger.capacity += capacity;
        ledger.count_all();
    }

    pub(crate) fn leave<'a>(&self, capacity: usize, queues: impl Iterator<Item = &'a QueueId>) {
        let mut ledger = self.ledger();
        for id in queues {
            ledger.queues.remove(id);
        }
        ledger.capacity = ledger.capacity.saturating_sub(capacity);
        ledger.count_all();
    }

    /// Records how many entries a queue has now. A deleted queue has no image, and does not count.
    pub(crate) fn set(&self, id: QueueId, image: Option<&Arc<QueueImage>>, entries: usize) {
        self.ledger().set(id, image, entries);
    }

    /// True if the queue is below its share. An empty one always is.
    pub(crate) fn has_room(&self, id: QueueId) -> bool {
        self.ledger().has_room(id)
    }

    /// True if a large queue's creator has used two thirds of its part. The rest is for the queues
    /// that would stand without it.
    pub(crate) fn is_tight(&self, id: QueueId) -> bool {
        let ledger = self.ledger();
        ledger.queues.get(&id).is_some_and(|(queue, held)| {
            let of_user = ledger.creators.held(creator(queue));
            *held > ledger.capacity / 1024 && of_user > 2 * fair::room(ledger.capacity, ledger.used, of_user)
        })
    }

    /// Says which user holds the most, or which queue if that user is the creator of `id`.
    pub(crate) fn largest(&self, id: QueueId) -> Option<String> {
        self.ledger().largest(id)
    }
}

impl Ledger {
    fn count_all(&mut self) {
        let queues = std::mem::take(&mut self.queues);
        (self.creators, self.used) = (Holdings::default(), 0);
        for (queue, held) in queues.values() {
            self.count(creator(queue), (0, *held));
        }
        self.queues = queues;
    }

    fn set(&mut self, id: QueueId, image: Option<&Arc<QueueImage>>, entries: usize) {
        let had_room = self.has_room(id);
        if let Some((queue, held)) = self.queues.remove(&id) {
            self.count(creator(&queue), (held, 0));
        }
        if let Some(queue) = image.filter(|_| entries > 0) {
            self.count(creator(queue), (0, entries));
            self.queues.insert(id, (Arc::clone(queue), entries));
        }
        self.shortages += u64::from(had_room && !self.has_room(id));
    }

    fn count(&mut self, user: Option<&UserName>, (before, after): (usize, usize)) {
        let of_user = fair::most(self.capacity);
        let of_queue = fair::most(of_user);
        self.used -= self.creators.held(user).min(of_user);
        self.creators
            .change(user, before.min(of_queue), after.min(of_queue));
        self.used += self.creators.held(user).min(of_user);
    }

    fn has_room(&self, id: QueueId) -> bool {
        let Some((queue, held)) = self.queues.get(&id) else {
            return true;
        };
        let of_user = self.creators.held(creator(queue));
        let part = of_user + fair::room(self.capacity, self.used, of_user);
        // Other users can shrink a creator's part below what it has. Its small queues then go on.
        let is_small = fair::reserved_room(fair::most(self.capacity), of_user, *held) > 0;
        fair::room(part, of_user, *held) > 0 || (is_small && self.used < self.capacity)
    }

    fn largest(&self, id: QueueId) -> Option<String> {
        let own = creator(&self.queues.get(&id)?.0);
        if let Some((user, held)) = self.creators.largest()
            && own != Some(user)
            && held > self.creators.held(None)
        {
            return Some(format!("the queues of user {user} hold {held}"));
        }
        let (queue, held) = self.queues.values().max_by_key(|(_, held)| *held)?;
        Some(format!("queue \"{}\" holds {held}", queue.name))
    }
}
