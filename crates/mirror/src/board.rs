//! The progress of each partition. The rounds tell the lanes what the source has, and the lanes
//! tell the rounds what is copied.

use std::collections::BTreeMap;
use std::time::Duration;

use tidelog_types::{TopicId, TopicPartition};
use tokio::time::Instant;

use crate::source::{Leader, Place};

/// Time after which a failure that retries have not cured is reported.
const GRACE: Duration = Duration::from_secs(10);
const MAX_PAUSE: Duration = Duration::from_secs(5);

pub(crate) type Board = BTreeMap<TopicPartition, Progress>;

pub(crate) struct Progress {
    pub(crate) topic_id: TopicId,
    pub(crate) source_id: TopicId,
    pub(crate) leader: Option<Leader>,
    /// The source's first offset, once it is known.
    pub(crate) start: Option<u64>,
    pub(crate) end: u64,
    /// Batches from here on wait, because their schemas may be missing.
    pub(crate) limit: u64,
    /// The replicated end of the copy, as it was last seen.
    pub(crate) copied: u64,
    pub(crate) phase: Phase,
    /// The start of the last stored round, and the start that the copy has.
    pub(crate) trim: (u64, u64),
    /// The source's end at some time, which the copy has not reached.
    pub(crate) aim: Option<(u64, Instant)>,
    /// The time of the last aim that it has reached.
    pub(crate) caught_up: Instant,
    /// True if a group reads the topic at Tidelog. Also true until that is known.
    pub(crate) has_readers: bool,
    /// Also true until that is known.
    pub(crate) is_compacted: bool,
    /// True if it is further behind than the source keeps tombstones.
    pub(crate) may_miss_tombstones: bool,
    /// The offsets that the source deleted before they were copied.
    pub(crate) skipped: u64,
    trouble: Option<Trouble>,
}

#[derive(Clone, PartialEq, Eq)]
pub(crate) enum Phase {
    /// The end of the copy must be read.
    Probe,
    /// The records from this offset on must be compared. It has the copy's offsets and digests.
    Compare(u64, Vec<(u64, u64)>),
    Copy,
    /// Stopped with this cause, until the command runs again.
    Stop(String),
}

struct Trouble {
    text: String,
    since: Instant,
    retry: Instant,
}

impl Progress {
    pub(crate) const fn new(topic_id: TopicId, source_id: TopicId, caught_up: Instant) -> Self {
        Self {
            topic_id,
            source_id,
            leader: None,
            start: None,
            end: 0,
            limit: 0,
            copied: 0,
            phase: Phase::Probe,
            trim: (0, 0),
            aim: None,
            caught_up,
            has_readers: true,
            is_compacted: true,
            may_miss_tombstones: false,
            skipped: 0,
            trouble: None,
        }
    }

    pub(crate) fn place(&self, partition: &TopicPartition) -> Option<Place> {
        Some(Place {
            partition: partition.clone(),
            topic_id: self.source_id,
            leader: self.leader.clone()?,
        })
    }

    /// A new leader may lack records, so the last ones are compared again.
    pub(crate) fn set_leader(&mut self, leader: Option<Leader>) {
        if self.leader != leader {
            self.leader = leader;
            self.enter(Phase::Probe);
        }
    }

    pub(crate) fn enter(&mut self, phase: Phase) {
        if !matches!(self.phase, Phase::Stop(_)) {
            self.phase = phase;
        }
    }

    pub(crate) fn has_reached(&self, end: u64) -> bool {
        self.phase == Phase::Copy && self.copied >= end
    }

    pub(crate) fn is_due(&self, now: Instant) -> bool {
        self.start.is_some() && self.trouble.as_ref().is_none_or(|trouble| trouble.retry <= now)
    }

    /// Retries slow down as a failure lasts.
    pub(crate) fn fail(&mut self, text: String) {
        let now = Instant::now();
        let since = self.trouble.as_ref().map_or(now, |trouble| trouble.since);
        let retry = now + (now - since).clamp(MAX_PAUSE / 25, MAX_PAUSE);
        self.trouble = Some(Trouble { text, since, retry });
    }

    pub(crate) fn succeed(&mut self) {
        self.trouble = None;
    }

    pub(crate) fn problem(&self) -> Option<&str> {
        match (&self.phase, &self.trouble) {
            (Phase::Stop(text), _) => Some(text),
            (_, Some(trouble)) if trouble.since.elapsed() >= GRACE => Some(&trouble.text),
            _ => None,
        }
    }
}
