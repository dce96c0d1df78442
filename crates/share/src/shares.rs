//! Divides a coordinator's entries between the creators of its queues, and each creator's part
//! between its queues. All queues without a known creator count as one user's.
//!
//! A queue can exceed its share, by running scans, by workers that split its entries, or by what an
//! older version stored. It then scans no further, and loses nothing. The part above the largest
//! possible share is not counted, so that it takes no room from others.

use std::collections::BTreeMap;
use std::sync::Arc;

use tidelog_cluster::holdings::Holdings;
use tidelog_cluster::queue::QueueImage;
use tidelog_types::fair;
use tidelog_types::{GroupId, QueueId, UserName};

/// The open entries of one coordinator's queues.
#[derive(Debug, Default)]
pub struct Shares {
    pub capacity: usize,
    /// Number of times that a queue has grown to its share.
    pub shortages: u64,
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
    pub(crate) fn new(capacity: usize) -> Self {
        Self {
            capacity,
            ..Self::default()
        }
    }

    /// Iterates over the queues that have entries, each with their number.
    pub fn holders(&self) -> impl Iterator<Item = (&GroupId, usize)> {
        self.queues.values().map(|(queue, held)| (&queue.name, *held))
    }

    /// Records how many entries a queue has now. A deleted queue has no image, and does not count.
    pub(crate) fn set(&mut self, id: QueueId, image: Option<&Arc<QueueImage>>, entries: usize) {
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

    /// True if the queue is below its share. An empty one always is.
    pub(crate) fn has_room(&self, id: QueueId) -> bool {
        let Some((queue, held)) = self.queues.get(&id) else {
            return true;
        };
        let of_user = self.creators.held(creator(queue));
        let part = of_user + fair::room(self.capacity, self.used, of_user);
        // Other users can shrink a creator's part below what it has. Its small queues then go on.
        let is_small = fair::reserved_room(fair::most(self.capacity), of_user, *held) > 0;
        fair::room(part, of_user, *held) > 0 || (is_small && self.used < self.capacity)
    }

    /// Says which user holds the most, or which queue if that user is the creator of `id`.
    pub(crate) fn largest(&self, id: QueueId) -> Option<String> {
        let own = creator(&self.queues.get(&id)?.0);
        if let Some((user, held)) = self.creators.largest()
            && own != Some(user)
            && held > self.creators.held(None)
        {
            return Some(format!("the queues of user {user} hold {held}"));
        }
        let (name, held) = self.holders().max_by_key(|(_, held)| *held)?;
        Some(format!("queue \"{name}\" holds {held}"))
    }
}
