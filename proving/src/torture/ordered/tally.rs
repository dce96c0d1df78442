//! Checks a queue with order per key, whose senders give each message an id.
//!
//! Each key has one sender, which sends a message only after the one before was acknowledged. So a
//! message's number gives its place in the order of its key.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use anyhow::{Context, Error, Result, ensure};

/// A message. Its text is both its value and its id.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Job {
    pub(super) key: usize,
    /// Counts the messages of the key, from 0.
    pub(super) number: usize,
}

impl fmt::Display for Job {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.key, self.number)
    }
}

impl FromStr for Job {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        let parts = text.split_once('-');
        let parts = parts.and_then(|(key, number)| key.parse().ok().zip(number.parse().ok()));
        let (key, number) = parts.with_context(|| format!("message {text:?} was never sent"))?;
        Ok(Self { key, number })
    }
}

/// The numbers of one queue in a run.
#[derive(Debug, Clone, Copy, Default)]
pub struct OrderedCounts {
    pub stored: usize,
    /// Sends of an id that was sent before, after an error or on purpose.
    pub repeated_sends: usize,
    pub deliveries: usize,
}

/// The observations of one queue's senders and workers.
#[derive(Default)]
pub(super) struct Tally {
    keys: BTreeMap<usize, Vec<Entry>>,
    /// For each key, the number below which the queue has shown all messages to be finished.
    floors: Floors,
    counts: OrderedCounts,
}

#[derive(Clone, Default)]
pub(super) struct Floors(BTreeMap<usize, usize>);

struct Entry {
    /// False if the queue's filter leaves the message out.
    is_wanted: bool,
    offset: Option<u64>,
    /// True once a worker has begun to accept the message.
    may_be_finished: bool,
}

impl Entry {
    const fn is_open(&self) -> bool {
        self.is_wanted && !self.may_be_finished
    }
}

impl Tally {
    /// Notes the start of an attempt to send a key's next message, or an earlier one.
    pub(super) fn sending(&mut self, job: Job, is_wanted: bool) {
        let entries = self.keys.entry(job.key).or_default();
        if job.number < entries.len() {
            self.counts.repeated_sends += 1;
        } else {
            entries.push(Entry {
                is_wanted,
                offset: None,
                may_be_finished: false,
            });
        }
    }

    /// Notes a message's offset. Fails if the message was seen at another.
    pub(super) fn placed(&mut self, job: Job, offset: u64) -> Result<()> {
        let first = *self.entry(job)?.offset.get_or_insert(offset);
        ensure!(
            first == offset,
            "message {job} is at offset {first}, and also at {offset}"
        );
        Ok(())
    }

    /// Returns the argument for [`Self::received`]. Call it before a worker asks for messages,
    /// because a response may arrive long after its messages went to another worker.
    pub(super) fn floors(&self) -> Floors {
        self.floors.clone()
    }

    /// Checks the messages of one response, each with its offset.
    pub(super) fn received(&mut self, before: &Floors, messages: &[(Job, u64)]) -> Result<()> {
        // The lowest number that each key may still have in this response.
        let mut next = BTreeMap::new();
        for &(job, offset) in messages {
            self.placed(job, offset)?;
            ensure!(
                self.entry(job)?.is_wanted,
                "message {job} is delivered, although the filter leaves it out"
            );
            let in_response = next.insert(job.key, job.number + 1);
            let floor = in_response.or_else(|| before.0.get(&job.key).copied());
            let floor = floor.unwrap_or_default();
            ensure!(
                job.number >= floor,
                "message {job} is delivered after a later one of its key"
            );
            if let Some(open) = (floor..job.number).find(|older| self.keys[&job.key][*older].is_open()) {
                anyhow::bail!("message {job} is delivered while number {open} of its key is open");
            }
            if in_response.is_none() {
                let floor = self.floors.0.entry(job.key).or_default();
                *floor = job.number.max(*floor);
            }
            self.counts.deliveries += 1;
        }
        Ok(())
    }

    /// Notes that a worker is about to accept a message.
    pub(super) fn accepting(&mut self, job: Job) -> Result<()> {
        self.entry(job)?.may_be_finished = true;
        Ok(())
    }

    /// Returns the number of a key's messages from the oldest that may be unfinished.
    pub(super) fn backlog(&self, key: usize) -> usize {
        self.keys.get(&key).map_or(0, Vec::len) - self.floors.0.get(&key).unwrap_or(&0)
    }

    /// Checks the whole topic, in the order of its partitions' logs. All sends must have been
    /// acknowledged, and the queue must be empty.
    pub(super) fn settled(&mut self, log: &[(Job, u64)]) -> Result<OrderedCounts> {
        let mut found = BTreeMap::<usize, usize>::new();
        for &(job, offset) in log {
            self.placed(job, offset)?;
            let next = found.entry(job.key).or_default();
            ensure!(
                job.number == *next,
                "the log has message {job} in the place of number {next}"
            );
            *next += 1;
        }
        for (key, entries) in &self.keys {
            let stored = found.get(key).copied().unwrap_or_default();
            ensure!(
                stored == entries.len(),
                "message {key}-{stored} was acknowledged, and the log lacks it"
            );
            if let Some(number) = entries.iter().position(Entry::is_open) {
                anyhow::bail!("the queue is empty, and no worker has accepted message {key}-{number}");
            }
        }
        ensure!(self.counts.deliveries > 0, "no message was delivered");
        Ok(OrderedCounts {
            stored: log.len(),
            ..self.counts
        })
    }

    fn entry(&mut self, job: Job) -> Result<&mut Entry> {
        let entries = self.keys.get_mut(&job.key);
        let entry = entries.and_then(|entries| entries.get_mut(job.number));
        entry.with_context(|| format!("message {job} was never sent"))
    }
}
