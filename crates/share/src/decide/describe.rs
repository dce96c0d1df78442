//! Reports on a queue and its records. They change nothing.

use std::collections::BTreeMap;
use std::sync::Arc;

use tidelog_cluster::queue::QueueSettings;
use tidelog_types::{Offset, Refusal, TopicIdPartition};

use super::decision::Context;
use super::grant::draining;
use crate::ids::{SessionId, Span};
use crate::partition::{Partition, Source};
use crate::peek::{Peek, PeekPage};
use crate::refusals;
use crate::report::{PartitionReport, Phase, QueueReport, RecordReport, WorkerReport};

const SOON_MS: i64 = 30_000;

/// Maximum number of workers' names in a report.
const MAX_WORKERS: usize = 100;
/// Maximum number of entries that one peek looks at.
const PEEK_ENTRIES: usize = 10_000;

pub(super) fn queue(context: &Context<'_>, settings: &QueueSettings) -> QueueReport {
    let queue = context.queue;
    let report = |(id, partition): (&TopicIdPartition, &Partition)| PartitionReport {
        partition: *id,
        offsets: partition.bounds.map(|bounds| {
            let first = partition.list.first_alive().unwrap_or(bounds.end);
            (first.clamp(bounds.start, bounds.end), bounds.end)
        }),
        start: partition.bounds.map_or(Offset::ZERO, |bounds| bounds.start),
        counts: partition.list.index().counts,
        entries: partition.list.entries().len() as u32,
        hindrance: context.hindrance(partition, settings),
        density: partition.density(),
        is_filter_pending: partition
            .filters
            .is_outdated(&settings.filter, context.at.metadata_index),
    };
    let partitions = queue
        .partitions
        .iter()
        .filter(|(_, partition)| partition.source != Source::Absent);
    let waiting = queue.waiters.iter().map(|waiter| &waiter.acquire);
    let waiting = waiting.filter(|acquire| acquire.only.as_ref().is_none_or(|only| !only.is_empty()));
    let waiting = waiting.map(|acquire| (acquire.session, 0));
    let locks = queue
        .partitions
        .values()
        .flat_map(|partition| partition.list.locks());
    let mut sessions: BTreeMap<SessionId, u64> = BTreeMap::new();
    for (session, records) in waiting.chain(locks) {
        *sessions.entry(session).or_default() += records;
    }
    let mut workers: BTreeMap<Arc<str>, WorkerReport> = BTreeMap::new();
    let draining = draining(context, settings);
    let is_alone = |session| {
        let asks = queue
            .waiters
            .get(session)
            .is_some_and(|waiter| !waiter.acquire.is_amqp());
        let mut lists = queue.partitions.values().map(|partition| &partition.list);
        asks && lists.any(|list| list.holds_last_chance(session))
    };
    for (session, acquired) in &sessions {
        let name = queue.names.get(session).cloned().unwrap_or_default();
        let worker = workers.entry(Arc::clone(&name)).or_insert(WorkerReport {
            name,
            sessions: 0,
            acquired: 0,
            is_drained: false,
        });
        worker.sessions += 1;
        worker.acquired += acquired;
        worker.is_drained |= draining == Some(*session) || is_alone(*session);
    }
    QueueReport {
        partitions: partitions.map(report).collect(),
        worker_count: sessions.len() as u32,
        workers: workers.into_values().take(MAX_WORKERS).collect(),
        room: queue.room(),
        waiting_bytes: queue.waiting_bytes(),
        awaits_consumers: queue.consumers.are_missing(),
        expires_soon: queue.partitions.values().any(|own| {
            let first = own.list.index().expiries.first();
            first.is_some_and(|(at_ms, _)| *at_ms < context.at.now.wall_ms + SOON_MS)
        }),
        totals: queue.totals,
        recent: Some(queue.meter.recent(context.at.now)),
        metadata_index: context.at.metadata_index,
    }
}

pub(super) fn record(context: &Context<'_>, id: TopicIdPartition, offset: Offset) -> RecordReport {
    let bare = |phase| RecordReport::bare(id, offset, phase);
    let partition = context.queue.partitions.get(&id);
    let started = partition.and_then(|partition| Some((partition, partition.bounds?)));
    let Some((partition, bounds)) = started.filter(|(_, bounds)| offset < bounds.end) else {
        return bare(Phase::NotScanned);
    };
    let open = partition.list.within(Span::of(offset)).next();
    if let Some((_, state)) = open.filter(|_| offset >= bounds.start) {
        let now = context.at.now;
        let left = partition
            .list
            .index()
            .hidden_until(state)
            .saturating_sub(now.monotonic);
        let phase = match state.dead {
            Some(cause) => Phase::Dead(cause),
            None if left.is_zero() => partition
                .list
                .blocker(offset)
                .map_or(Phase::Available, Phase::Behind),
            None if state.is_acquired(now.monotonic) => Phase::Acquired,
            None => Phase::Delayed,
        };
        let holder = state.holder.filter(|_| phase == Phase::Acquired);
        return RecordReport {
            deliveries: state.deliveries,
            first_delivery_ms: state.first_delivery_ms,
            time_ms: match left.as_millis() {
                _ if state.dead.is_some() => state.visible.at_ms,
                0 => 0,
                left_ms => now.wall_ms.saturating_add(left_ms as i64),
            },
            worker: holder.and_then(|session| context.queue.names.get(&session).cloned()),
            reason: state.dead_reason().or_else(|| state.reason.clone()),
            ..bare(phase)
        };
    }
    match partition.endings(offset).max_by_key(|finished| finished.at_ms) {
        Some(finished) => RecordReport {
            deliveries: finished.deliveries,
            time_ms: finished.at_ms,
            reason: finished.reason.clone(),
            ..bare(Phase::Done(Some(finished.ending)))
        },
        None if offset < bounds.start => bare(Phase::BeforeStart),
        None => bare(Phase::Done(None)),
    }
}

pub(super) fn dead(
    context: &Context<'_>,
    from: Option<(TopicIdPartition, Offset)>,
    limit: u32,
) -> Vec<RecordReport> {
    let partitions = context.queue.partitions.iter();
    let partitions = partitions.filter(|(id, _)| from.is_none_or(|(first, _)| **id >= first));
    let dead = partitions.flat_map(|(id, partition)| {
        let first = from
            .filter(|(first, _)| first == id)
            .map_or(Offset::ZERO, |(_, offset)| offset);
        let spans = partition
            .list
            .index()
            .dead
            .range(first..)
            .map(|last| partition.list.get(*last).0);
        let offsets = spans.flat_map(move |span| Span::new(span.first.max(first), span.last).offsets());
        offsets.map(|offset| record(context, *id, offset))
    });
    dead.take(limit as usize).collect()
}

pub(super) fn open(
    context: &Context<'_>,
    (id, from): (TopicIdPartition, Offset),
    limit: u32,
) -> Result<Vec<RecordReport>, Refusal> {
    let partition = context.queue.partitions.get(&id);
    let started = partition.and_then(|partition| Some((partition, partition.bounds?)));
    let (partition, bounds) = started.ok_or_else(refusals::not_started)?;
    let first = from.max(bounds.start);
    let scanned = (first < bounds.end).then(|| Span::new(first, bounds.end - 1));
    let entries = scanned.into_iter().flat_map(|span| partition.list.within(span));
    let alive = entries.filter_map(|(span, state)| state.dead.is_none().then_some(span));
    let spans = alive.chain([Span::new(first.max(bounds.end), Offset::MAX)]);
    let offsets = spans.flat_map(Span::offsets).take(limit as usize);
    Ok(offsets.map(|offset| record(context, id, offset)).collect())
}

pub(super) fn peek(context: &Context<'_>, peek: Peek) -> Result<PeekPage, Refusal> {
    let partition = context.queue.partitions.get(&peek.partition);
    let started = partition.and_then(|partition| Some((partition, partition.bounds?)));
    let (partition, bounds) = started.ok_or_else(refusals::not_started)?;
    let (first, now) = (peek.from.max(bounds.start), context.at.now.monotonic);
    let scanned = (first < bounds.end).then(|| Span::new(first, bounds.end - 1));
    let entries = scanned.into_iter().flat_map(|span| partition.list.within(span));
    let mut records = Vec::new();
    let ended = |records, next| PeekPage {
        records,
        next,
        unscanned: None,
        spared: None,
    };
    for (seen, (span, state)) in entries.enumerate() {
        if seen == PEEK_ENTRIES {
            return Ok(ended(records, span.first));
        }
        let is_selected = match state.dead {
            Some(_) => false,
            None if state.is_acquired(now) => peek.states.acquired,
            None if partition.list.index().hidden_until(state) > now => peek.states.delayed,
            None => peek.states.available,
        };
        for offset in span.offsets().take_while(|_| is_selected) {
            if records.len() >= peek.limit as usize {
                return Ok(ended(records, offset));
            }
            records.push(record(context, peek.partition, offset));
        }
    }
    let next = first.max(bounds.end);
    let (filter, until) = partition.filters.at(next);
    Ok(PeekPage {
        records,
        next,
        unscanned: Some((Arc::clone(filter), until)),
        spared: partition.timing().and_then(|timing| timing.spared),
    })
}
