//! Moves an archive's start (R32).
//!
//! The usual retention checks cover the local log: whatever they delete takes all evicted records
//! with it. So they delete by age only once the evicted records have expired here, by the footers.

use tidelog_cluster::archives::ArchiveEdit;
use tidelog_replica::retention::{self, Moment, Policy};
use tidelog_replica::{LeaderProgress, Progress};
use tidelog_types::{LogInterval, LogIntervals, Offset};

use super::host::Host;
use super::view::{Fault, View, Wake};
use crate::list::{self, Walk};
use crate::segment::Footers;

/// Maximum number of segments whose blocks one check examines.
const SEGMENTS_PER_CHECK: usize = 64;

/// Returns the edit for a log start that the metadata lacks.
pub(super) fn uncommitted(view: &View<'_, impl Host>) -> Option<ArchiveEdit> {
    let edit = view.inspect(|replica| {
        let inherited = replica.inherited_start().map(ArchiveEdit::AdoptStart);
        inherited.or(replica.raised_start().map(ArchiveEdit::Trim))
    });
    edit.ok()?
}

/// Commits the start's position, from which the archive's size follows.
pub(super) async fn measure(view: &View<'_, impl Host>) -> Result<(), Fault> {
    let archive = &view.archive;
    let first = list::find(view.store()?, view.id, archive, archive.start).await;
    let first = first.map_err(Fault::reading(archive.start))?;
    let position = first.map_or(0, |first| first.footer.position_of(archive.start));
    if position > archive.start_position {
        view.commit(ArchiveEdit::StartPosition(position)).await?;
    }
    Ok(())
}

/// Applies retention to the evicted records.
pub(super) async fn expire(view: &View<'_, impl Host>) -> Result<Wake, Fault> {
    let policy = policy(view);
    if policy == Policy::default() || view.log_start >= view.local_start.min(view.archive.end) {
        return Ok(Wake::NEVER);
    }
    let offsets = LeaderProgress {
        high_watermark: view.high_watermark,
        log_start: view.log_start,
        delete_horizon: Offset::ZERO,
    };
    let moment = view.moment()?;
    let log = oldest_blocks(view, offsets, policy, moment).await?;
    // The configs may have changed during the reads.
    let current = View::of(view.host, view.id).ok_or(Fault::Outdated)?;
    if self::policy(&current) != policy {
        return Ok(Wake::NOW);
    }
    let bounds = Progress {
        leader_epoch: view.epoch,
        offsets,
    };
    let plan = view
        .host
        .expire(view.id, bounds, &log, (policy, moment))
        .ok_or(Fault::Outdated)?;
    Ok(view.wake_for(plan.next, log.size_bytes, moment))
}

fn policy(view: &View<'_, impl Host>) -> Policy {
    let configs = &view.topic.configs;
    Policy {
        ms: configs.kept_ms(),
        bytes: configs.retention_bytes(),
    }
}

/// Returns evicted blocks as intervals, up to the first segment that does not wholly expire.
async fn oldest_blocks(
    view: &View<'_, impl Host>,
    offsets: LeaderProgress,
    policy: Policy,
    moment: Moment,
) -> Result<LogIntervals, Fault> {
    let (store, archive) = (view.store()?, &view.archive);
    let mut log = LogIntervals::default();
    if policy.bytes.is_some() {
        // Too large a size would delete too much. It may be off by an interval at each end.
        log.size_bytes = view
            .bytes_from(archive.end)
            .await?
            .saturating_sub(2 * view.host.settings().block_bytes);
    }
    let (mut walk, mut next) = (Walk::new(view.id, archive, view.log_start), view.log_start);
    let mut is_measured = false;
    for _ in 0..SEGMENTS_PER_CHECK {
        let Some(segment) = walk.next(store).await? else {
            break;
        };
        let footer = match store.footer(view.id, segment).await {
            Ok(footer) => footer,
            Err(_) if is_measured => break,
            Err(error) if !error.kind.is_loss() => return Err(error.into()),
            Err(_) => {
                // The age of a lost segment is unknown, like that of a block from the future.
                next = segment.name.end.min(view.local_start);
                log.intervals.push(LogInterval {
                    last_batch: next,
                    append_ms: moment.now_ms.saturating_add(1),
                    max_timestamp_ms: i64::MAX,
                    size_bytes: 0,
                });
                if next >= view.local_start {
                    break;
                }
                continue;
            }
        };
        if !std::mem::replace(&mut is_measured, true) {
            log.size_bytes += archive.end_position.saturating_sub(footer.position_of(next));
        }
        let evicted = footer
            .blocks
            .iter()
            .filter(|block| block.end > next && block.start < view.local_start);
        log.intervals.extend(evicted.map(|block| LogInterval {
            // The plan keeps an interval's last batch, which a block does not need.
            last_batch: block.end.min(view.local_start),
            append_ms: block.append_ms,
            max_timestamp_ms: block.max_timestamp_ms,
            size_bytes: block.extent.size_bytes.into(),
        }));
        next = segment.name.end;
        let expired = retention::plan(&log, offsets, policy, moment).expired;
        if next >= view.local_start
            || (expired.is_none_or(|expired| expired.log_start < next) && !is_ahead(&log, moment))
        {
            break;
        }
    }
    if next >= view.local_start && is_ahead(&log, moment) {
        let local = view
            .host
            .intervals(view.id, retention::INTERVALS_PER_CHECK)
            .await?;
        if view.inspect(|replica| replica.log().local_start())? != view.local_start {
            return Err(Fault::Outdated);
        }
        log.intervals.extend(local.intervals);
        log.tail = local.tail;
    }
    Ok(log)
}

/// True if the last block is from a clock that was ahead. It expires with the next old one.
fn is_ahead(log: &LogIntervals, moment: Moment) -> bool {
    log.intervals
        .last()
        .is_some_and(|last| last.append_ms > moment.now_ms)
}
