//! Chooses between the disk and the bucket for a client's read (R33).

use std::ops::Range;

use tidelog_replica::ReplicaLog;
use tidelog_types::archive::Archive;
use tidelog_types::mutant::{self, Mutant};
use tidelog_types::{LeaderEpoch, Offset, TopicIdPartition};

use crate::list::{self, Segment};
use crate::objects::{BucketError, FailureKind};
use crate::segment::Footers;

/// The places of a replica's records at one moment.
#[derive(Debug, Clone, Copy)]
pub struct Tiers {
    pub archive: Option<Archive>,
    pub log_start: Offset,
    pub local_start: Offset,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Source {
    Local,
    /// Only the bucket has these offsets. The read begins at the first.
    Bucket(Archive, Range<Offset>),
    /// These offsets are neither deleted nor stored. No reader may skip them.
    Hole(Range<Offset>),
}

impl Tiers {
    pub fn of(log: &ReplicaLog) -> Self {
        Self {
            archive: log.archive(),
            log_start: log.log_start(),
            local_start: log.local_start(),
        }
    }

    /// Returns the place of the first undeleted offset from `from` on.
    pub fn source(&self, from: Offset) -> Source {
        let from = from.max(self.log_start);
        match self.archive {
            _ if from >= self.local_start => Source::Local,
            Some(archive) if from < archive.end => {
                Source::Bucket(archive, from..archive.end.min(self.local_start))
            }
            _ => Source::Hole(from..self.local_start),
        }
    }

    /// R33: true if a local read from `from` counts. `self` is the state after the batches and
    /// their abort notes were read, because a store silently leaves out what is evicted.
    pub fn confirms_local_read(&self, from: Offset) -> bool {
        self.source(from) == Source::Local || mutant::is_on(Mutant::SkipLocalStartCheck)
    }
}

/// Finds the end of a leader epoch among evicted records.
///
/// A replica knows only the epochs on its disk, and reports its local start for an older one. A
/// queue that had scanned ahead would then take a later leader's records for those that it knows.
#[derive(Debug, Clone)]
pub struct EpochSearch {
    epoch: LeaderEpoch,
    end: Offset,
    /// The offsets that may still belong to a later epoch.
    rest: Range<Offset>,
}

impl EpochSearch {
    /// `reported` is the replica's answer, from before `tiers`. Only an end below `until` is found,
    /// so the search usually reads one batch, and at most those that the queue scanned ahead.
    pub fn new(tiers: &Tiers, epoch: LeaderEpoch, reported: Offset, until: Offset) -> Self {
        let has_later = tiers
            .archive
            .is_some_and(|archive| archive.last_epoch > Some(epoch));
        let doubtful_end = if has_later && reported <= tiers.local_start {
            reported.min(until)
        } else {
            Offset::ZERO
        };
        Self {
            epoch,
            end: reported,
            rest: tiers.log_start..doubtful_end,
        }
    }

    /// Returns the offset whose batch is needed next, or `None` once [`Self::end`] is known.
    pub fn wanted(&self) -> Option<Offset> {
        (!self.rest.is_empty()).then(|| self.rest.end - 1)
    }

    /// Takes the base offset and the epoch of that batch, or `None` if it is deleted by now.
    pub fn take(&mut self, batch: Option<(Offset, LeaderEpoch)>) {
        match batch {
            Some((base, epoch)) if epoch > self.epoch && base < self.rest.end => {
                (self.end, self.rest.end) = (base.max(self.rest.start), base);
            }
            _ => self.rest.end = Offset::ZERO,
        }
    }

    pub const fn end(&self) -> Offset {
        self.end
    }
}

/// Returns the segment and the index of the block that hold `offset`. It never returns a later one.
pub async fn block_of(
    store: &impl Footers,
    partition: TopicIdPartition,
    archive: &Archive,
    offset: Offset,
) -> Result<(Segment, usize), BucketError> {
    let Some(segment) = list::find(store, partition, archive, offset).await? else {
        return Err(hole(offset..archive.end));
    };
    let index = segment.footer.block_index(offset);
    match segment.footer.blocks.get(index) {
        Some(block) if block.start <= offset => Ok((segment, index)),
        later => Err(hole(offset..later.map_or(archive.end, |block| block.start))),
    }
}

/// Returns the error for a [`Source::Hole`].
pub fn hole(Range { start, end }: Range<Offset>) -> BucketError {
    let text = format!(
        "the records from offset {start} until offset {end} are neither in the bucket nor on the disk"
    );
    BucketError::new(FailureKind::Missing, text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn evicted_end_of_an_epoch_is_found_below_the_readers_position() {
        let archive = Archive {
            end: Offset(30),
            last_epoch: Some(LeaderEpoch(2)),
            ..Archive::default()
        };
        let tiers = Tiers {
            archive: Some(archive),
            log_start: Offset(5),
            local_start: Offset(20),
        };
        // Epoch 2 begins at offset 12.
        for (epoch, until, end, reads) in [
            (1, 14, 12, 3),
            (1, 25, 12, 9),
            (1, 12, 20, 1),
            (2, 14, 20, 0),
            (0, 7, 5, 2),
        ] {
            let (mut search, mut count) = (
                EpochSearch::new(&tiers, LeaderEpoch(epoch), Offset(20), Offset(until)),
                0,
            );
            while let Some(at) = search.wanted() {
                search.take(Some((at, LeaderEpoch(1 + u32::from(at.0 >= 12)))));
                count += 1;
            }
            assert_eq!((search.end(), count), (Offset(end), reads));
        }
    }

    #[test]
    fn r33_read_below_the_local_start_never_counts_as_local() {
        let archive = Archive {
            start: Offset(10),
            end: Offset(30),
            ..Archive::default()
        };
        let at = |local_start| Tiers {
            archive: Some(archive),
            log_start: archive.start,
            local_start: Offset(local_start),
        };
        assert_eq!(at(10).source(Offset(5)), Source::Local);
        assert_eq!(
            at(20).source(Offset(5)),
            Source::Bucket(archive, Offset(10)..Offset(20))
        );
        assert_eq!(
            at(40).source(Offset(29)),
            Source::Bucket(archive, Offset(29)..Offset(30))
        );
        assert_eq!(at(40).source(Offset(30)), Source::Hole(Offset(30)..Offset(40)));
        assert!(at(20).confirms_local_read(Offset(20)) && !at(21).confirms_local_read(Offset(20)));
    }
}
