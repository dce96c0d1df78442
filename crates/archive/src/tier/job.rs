//! The jobs of a partition.

use tidelog_replica::retention::Policy;
use tidelog_types::{LeaderEpoch, Offset};

use super::host::Host;
use super::upload::{Hints, Uploads};
use super::view::{Fault, View, Wake};
use super::{evict, start, tail};

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Job {
    CommitStart,
    Reset,
    Upload,
    Expire,
    Evict,
}

/// The state that a job keeps between its runs.
#[derive(Debug, Clone, Default)]
pub(super) struct Memory {
    /// The leader epoch and the generation in which the rest holds.
    pub(super) scope: Option<(LeaderEpoch, u64)>,
    pub(super) uploads: Uploads,
    /// The start whose position is committed.
    measured_start: Offset,
    /// The fault of the last run, and the number of failed runs in a row.
    pub(super) fault: Option<Fault>,
    pub(super) failures: u32,
}

impl Job {
    pub(super) const ALL: [Self; 5] = [
        Self::CommitStart,
        Self::Reset,
        Self::Upload,
        Self::Expire,
        Self::Evict,
    ];

    /// Returns the number of partitions that may run this job at once.
    pub(super) const fn max_running(self) -> usize {
        match self {
            Self::CommitStart => 1024,
            Self::Upload | Self::Reset => 32,
            Self::Expire | Self::Evict => 16,
        }
    }

    /// Returns the minimum number of ticks between two runs for one partition.
    pub(super) const fn rest_ticks(self) -> u32 {
        match self {
            Self::CommitStart | Self::Reset | Self::Upload => 0,
            Self::Expire => 1,
            Self::Evict => 10,
        }
    }

    pub(super) fn applies(self, view: &View<'_, impl Host>) -> bool {
        let leads_segments = view.is_leader && view.archive.live_segment().is_some();
        match self {
            Self::CommitStart => start::uncommitted(view).is_some(),
            Self::Reset => tail::need(view).is_some(),
            Self::Upload => view.is_leader && view.topic.configs.copies_to_bucket(),
            Self::Expire => leads_segments && view.local_start > Offset::ZERO,
            Self::Evict => leads_segments && evict::policy(view) != Policy::default(),
        }
    }

    pub(super) async fn run(
        self,
        view: &View<'_, impl Host>,
        memory: &mut Memory,
        hints: Hints,
    ) -> Result<Wake, Fault> {
        match self {
            Self::CommitStart => {
                view.commit(start::uncommitted(view).ok_or(Fault::Outdated)?)
                    .await?;
                Ok(Wake::NOW)
            }
            Self::Reset => tail::reset(view, memory.failures).await,
            Self::Upload => memory.uploads.run(view, hints).await,
            Self::Expire => {
                let wake = start::expire(view).await?;
                if memory.measured_start != view.archive.start {
                    start::measure(view).await?;
                    memory.measured_start = view.archive.start;
                }
                Ok(wake)
            }
            Self::Evict => evict::by_policy(view).await,
        }
    }
}

impl Memory {
    /// Forgets everything after a change of the leader epoch or the generation. Returns true then.
    pub(super) fn rescope(&mut self, view: &View<'_, impl Host>) -> bool {
        let scope = Some((view.epoch, view.archive.generation));
        let is_new = self.scope != scope;
        if is_new {
            *self = Self {
                scope,
                ..Self::default()
            };
            self.uploads.backlog.appended_bytes = view.appended_bytes;
        }
        is_new
    }
}
