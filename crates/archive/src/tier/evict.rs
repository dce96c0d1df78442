//! Removes archived records from the disk (R31).

use tidelog_replica::retention::{self, Policy};
use tidelog_replica::{LeaderProgress, Replica};
use tidelog_types::Offset;

use super::host::Host;
use super::view::{Fault, View, Wake};
use crate::list;
use crate::segment::Footers;

/// Number of a log's intervals that one check examines.
const INTERVALS_PER_CHECK: usize = 4096;

/// The records that one step has evicted.
#[derive(Debug, Clone, Copy)]
pub(super) struct Eviction {
    pub(super) local_start: Offset,
    pub(super) size_bytes: u64,
    /// Append time of their segment's last batch.
    pub(super) append_ms: i64,
}

pub(super) fn policy(view: &View<'_, impl Host>) -> Policy {
    let configs = &view.topic.configs;
    Policy {
        ms: configs.local_retention_ms(),
        bytes: configs.local_retention_bytes(),
    }
}

/// Applies `local.retention.ms` and `local.retention.bytes` on a leader.
pub(super) async fn by_policy(view: &View<'_, impl Host>) -> Result<Wake, Fault> {
    let Some(end) = view.inspect(Replica::evictable_end)? else {
        return Ok(Wake::NEVER);
    };
    let (moment, log) = (
        view.moment()?,
        view.host.intervals(view.id, INTERVALS_PER_CHECK).await?,
    );
    let bounds = LeaderProgress {
        high_watermark: view.high_watermark,
        log_start: view.local_start,
        delete_horizon: Offset::ZERO,
    };
    let plan = retention::plan(&log, bounds, policy(view), moment);
    let Some(expired) = plan.expired else {
        return Ok(view.wake_for(plan.next, log.size_bytes, moment));
    };
    let (mut next, until) = (view.local_start, expired.log_start.min(end));
    while next < until {
        let current = View::of(view.host, view.id).ok_or(Fault::Outdated)?;
        next = oldest_segment(&current, until).await?.local_start;
    }
    Ok(Wake::NOW)
}

/// Evicts the records below `until` of the oldest segment on the disk, once the bucket has shown
/// that it still has that segment.
pub(super) async fn oldest_segment(view: &View<'_, impl Host>, until: Offset) -> Result<Eviction, Fault> {
    let (store, from) = (view.own_store()?, view.local_start.max(view.archive.start));
    let until = until.min(view.inspect(Replica::evictable_end)?.ok_or(Fault::Outdated)?);
    let segment = list::locate(store, view.id, &view.archive, from)
        .await
        .map_err(Fault::reading(from))?;
    let segment = segment.ok_or(Fault::Outdated)?;
    let footer = store
        .fresh_footer(view.id, segment)
        .await
        .map_err(Fault::reading(from))?;
    view.allow_eviction().await?;
    view.own_store()?;
    let until = until.min(segment.name.end);
    view.host
        .drive(view.id, |replica| replica.evict(view.archive.generation, until));
    let local_start = view.inspect(|replica| replica.log().local_start())?;
    if local_start < until {
        return Err(Fault::Outdated);
    }
    Ok(Eviction {
        local_start,
        size_bytes: footer.position_of(until).saturating_sub(footer.position_of(from)),
        append_ms: footer.blocks.last().map_or(i64::MAX, |last| last.append_ms),
    })
}
