//! Packs the records that a leader's partitions have gained since their previous rows.

use std::time::Duration;

use tidelog_cluster::bucket::Lag;
use tidelog_replica::Replica;
use tidelog_types::archive::Archive;
use tidelog_types::{LeaderEpoch, Offset, TopicIdPartition};

use super::calls::Reply;
use super::host::{BatchOf, Logs, RoundError, Store, cluster_of};
use super::point::{Piece, Revision, Row};
use super::writer::PackWriter;
use crate::objects::BucketError;

/// The state of a leader's log.
#[derive(Debug, Clone, Copy)]
pub(super) struct Mark {
    pub(super) epoch: LeaderEpoch,
    start: Offset,
    local_start: Offset,
    stable_offset: Offset,
    high_watermark: Offset,
    archive: Archive,
}

impl Mark {
    /// Returns `None` unless the high watermark covers all acknowledged records (R4), and the log
    /// continues the archive (R35). After an unclean election, a compacted log leads before its
    /// next generation has replaced the segments of the other history.
    pub(super) fn of(replica: &Replica) -> Option<Self> {
        let (high_watermark, epoch) = replica.latest_offset(None).ok()?;
        let log = replica.log();
        let archive = log.archive().unwrap_or_default();
        let first = if archive.is_evictable {
            archive.start
        } else {
            log.local_start()
        };
        (archive.end <= high_watermark && log.continues_archive()).then(|| Self {
            epoch,
            start: log.log_start().max(first),
            local_start: log.local_start(),
            stable_offset: log.stable_offset(),
            high_watermark,
            archive,
        })
    }
}

/// A row that is being filled.
struct Job {
    id: TopicIdPartition,
    row: Row,
    /// True if later segments have the same records as the log had at the cut.
    may_follow: bool,
    /// The stable offset at the cut. A restore may abort the transactions above it, and a segment
    /// has no notes of that, so their records must go to the disk.
    stable_offset: Offset,
    is_internal: bool,
    is_busy: bool,
    was_behind: bool,
}

/// Returns the rows of the cut, given each partition's mark and previous row.
pub(super) async fn pack(
    host: &impl Logs,
    round: u64,
    marks: Vec<(TopicIdPartition, Mark, Row)>,
    until: Duration,
) -> Result<Reply, RoundError> {
    let (settings, cluster) = (host.settings(), cluster_of(&host.image())?);
    let mut jobs: Vec<_> = marks
        .into_iter()
        .map(|(id, mark, previous)| Job::new(host, id, &mark, previous))
        .collect();
    // If time runs out, a flood must not keep out the small logs, or always the same large ones.
    jobs.sort_by_cached_key(|job| {
        (
            !job.is_internal,
            job.waiting_bytes(host) > settings.piece_bytes,
            !job.was_behind,
        )
    });
    let patience = host.now() + settings.interval / 10;
    for job in &mut jobs {
        while job.is_busy && job.follow(host) && job.next().is_some() && host.now() < patience {
            host.sleep(settings.interval / 100).await;
        }
    }
    let mut writer = PackWriter::new(host, cluster, round);
    let mut reply = Reply::default();
    for mut job in jobs {
        let lag = job.fill(host, &mut writer, until).await?;
        reply.rows.insert(job.id, lag.map_or(Ok(job.row), Err));
    }
    reply.packs = writer.finish().await?;
    Ok(reply)
}

fn look<T>(host: &impl Logs, id: TopicIdPartition, read: impl FnOnce(&Replica) -> Option<T>) -> Option<T> {
    let mut found = None;
    host.drive(id, |replica| {
        found = read(replica);
        Vec::new()
    });
    found
}

impl Job {
    fn new(host: &impl Logs, id: TopicIdPartition, mark: &Mark, previous: Row) -> Self {
        let (image, settings) = (host.image(), host.settings());
        let topic = image.topic(id.topic_id);
        let is_internal = topic.is_some_and(|topic| topic.is_internal);
        let is_compacted = mark.archive.was_compacted || topic.is_some_and(|topic| topic.is_compacted());
        let mut row = Row {
            start: mark.start,
            end: mark.high_watermark,
            archive: mark.archive,
            pieces: previous.pieces,
            revision: Revision {
                leader_epoch: mark.epoch,
                rewrites: host.rewrites(id),
            },
            ..Row::default()
        };
        row.drop_dead_pieces();
        // Pieces from before and after a compaction could have a value, but not its tombstone.
        let may_differ = is_compacted || row.revision.rewrites > 0 || previous.revision.rewrites > 0;
        let has_changed =
            row.revision != previous.revision || row.archive.generation != previous.archive.generation;
        if (may_differ && has_changed) || !continues(host, id, &row) {
            row.pieces.clear();
        }
        if previous.end < row.end {
            row.pieces
                .truncate(unmerged_count(&row.pieces, settings.merge_bytes));
        }
        let may_follow = !is_internal && !is_compacted;
        let grown_bytes = mark
            .archive
            .end_position
            .saturating_sub(previous.archive.end_position);
        Self {
            id,
            row,
            may_follow,
            stable_offset: mark.stable_offset,
            is_internal,
            is_busy: may_follow && grown_bytes >= settings.busy_bytes,
            was_behind: previous.lag.is_some(),
        }
    }

    /// Returns the first offset that the row still lacks.
    fn next(&self) -> Option<Offset> {
        let row = &self.row;
        let next = row
            .pieces
            .last()
            .map_or_else(|| row.tail_start(), |last| last.end);
        let next = row.cover.map_or(next, |cover| next.max(cover.end));
        (next < row.end).then_some(next)
    }

    /// Estimates the size of the records that the row still lacks.
    fn waiting_bytes(&self, host: &impl Logs) -> u64 {
        let Some(next) = self.next() else { return 0 };
        let stored = look(host, self.id, |replica| {
            replica
                .log()
                .log_end()
                .0
                .checked_sub(replica.log().local_start().0)
        });
        let bytes = u128::from(host.size_bytes(self.id)) * u128::from(self.row.end.0 - next.0);
        u64::try_from(bytes / u128::from(stored.unwrap_or(0).max(1))).unwrap_or(u64::MAX)
    }

    /// Takes in the uploads and the retention since the cut. Returns false if the leadership ended.
    fn follow(&mut self, host: &impl Logs) -> bool {
        let epoch = self.row.revision.leader_epoch;
        let Some(now) = look(host, self.id, Mark::of).filter(|now| now.epoch == epoch) else {
            return false;
        };
        let Some(next) = self.next().filter(|_| !self.is_internal) else {
            return true;
        };
        let row = &mut self.row;
        let has_uploaded = self.may_follow && now.archive.end > next && now.archive.live_segment().is_some();
        if has_uploaded || now.local_start > next {
            row.start = row.start.max(now.start.min(row.end));
        }
        if has_uploaded && now.archive.end <= self.stable_offset {
            row.archive = now.archive;
        } else if has_uploaded {
            row.cover = Some(now.archive);
            row.pieces.clear();
        }
        row.drop_dead_pieces();
        true
    }

    /// Packs the rest of the row. Returns the reason if the previous row must stay.
    async fn fill<H: Logs>(
        &mut self,
        host: &H,
        writer: &mut PackWriter<'_, H>,
        until: Duration,
    ) -> Result<Option<Lag>, BucketError> {
        let mut failed_at = None;
        // The epoch is also checked after the last read, because a follower's log may be cut.
        while self.follow(host) {
            let Some(next) = self.next() else { return Ok(None) };
            if failed_at == Some(next) {
                return Ok(Some(Lag::Unreadable));
            }
            if !self.is_internal
                && (host.now() >= until || self.waiting_bytes(host) > host.settings().backlog_bytes)
            {
                return Ok(Some(Lag::Backlog));
            }
            let read = host
                .read(self.id, next..self.row.end, host.settings().piece_bytes)
                .await;
            let checked = read.and_then(|read| Some((end_of::<H>(&read.batches, next)?, read)));
            let Some(((end, last_epoch), read)) = checked else {
                failed_at = Some(next);
                continue;
            };
            let append_ms = read.append_ms.min(host.wall_ms());
            let (pack, extent) = writer.add(read.batches).await?;
            self.row.pieces.push(Piece {
                pack,
                extent,
                start: next,
                end,
                last_epoch,
                append_ms,
            });
        }
        Ok(Some(Lag::NoLeader))
    }
}

/// True if the log has the row's pieces, by the test of R35.
fn continues(host: &impl Logs, id: TopicIdPartition, row: &Row) -> bool {
    row.pieces
        .first()
        .zip(row.pieces.last())
        .is_some_and(|(first, last)| {
            let epoch = look(host, id, |replica| {
                replica.log().epochs().at(Offset(last.end.0 - 1))
            });
            first.start <= row.tail_start() && last.end <= row.end && epoch == Some(last.last_epoch)
        })
}

/// Returns the end and the last epoch of batches that go on from `next` without a gap.
fn end_of<H: Logs>(batches: &[BatchOf<H>], next: Offset) -> Option<(Offset, LeaderEpoch)> {
    let mut infos = batches.iter().map(H::Store::info);
    let end = infos.try_fold(next, |end, info| {
        info.continues(next, end).then(|| info.end_offset())
    })?;
    Some((end, H::Store::info(batches.last()?).leader_epoch))
}

/// Returns the number of pieces that stay. Each small one is larger than all later ones together,
/// so a quiet partition has few pieces, and a record is packed only a few times.
fn unmerged_count(pieces: &[Piece], merge_bytes: u64) -> usize {
    let (mut count, mut later_bytes) = (pieces.len(), 0);
    for (index, piece) in pieces.iter().enumerate().rev() {
        let bytes = u64::from(piece.extent.size_bytes);
        if later_bytes + bytes > merge_bytes {
            break;
        }
        if bytes <= later_bytes {
            count = index;
        }
        later_bytes += bytes;
    }
    count
}
