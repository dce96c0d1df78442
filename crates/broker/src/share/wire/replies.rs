//! Converts the replies of a coordinator.

use tidelog_cluster::image::MetadataIndex;
use tidelog_proto::internal::v1::share_answer::Answer as Wire;
use tidelog_proto::internal::v1::share_hindrance::Kind;
use tidelog_proto::internal::v1::{self as peer, SharePhase};
use tidelog_share::command::{AcquiredRange, Handout};
use tidelog_share::peek::PeekPage;
use tidelog_share::report::{
    Counts, Density, Flow, Hindrance, PartitionReport, Period, Phase, QueueReport, RecordReport, Totals,
    WorkerReport,
};
use tidelog_share::{DropReason, Drops, Reply};
use tidelog_types::{LeaderEpoch, Offset};

use super::parts::{
    duration, ms, partition_from, partition_to, position_from, position_to, range_from, range_to,
};
use crate::share::codec::{
    cause_from, cause_to, disposition_from, disposition_to, filter_from, filter_to, spared_from, spared_to,
};

pub(super) fn to(reply: Reply) -> Wire {
    match reply {
        Reply::Handout(handout) => Wire::Handout(handout_to(handout)),
        Reply::Acknowledged(failures) => Wire::Acknowledged(peer::ShareFailures {
            by_index: failures
                .into_iter()
                .map(|(index, why)| (index, why.into()))
                .collect(),
        }),
        Reply::Changed(records) => Wire::Changed(records),
        Reply::Hold(offset) => Wire::Hold(offset.0),
        Reply::Queue(report) => Wire::Queue(queue_to(*report)),
        Reply::History(all) => Wire::History(peer::SharePeriods {
            periods: all.into_iter().map(period_to).collect(),
        }),
        Reply::Peek(page) => Wire::Peek(peer::SharePeekPage {
            records: page.records.iter().map(record_to).collect(),
            next: page.next.0,
            unscanned: page.unscanned.map(|(filter, until)| filter_to(&filter, until)),
            spared: page.spared.map(spared_to),
        }),
        Reply::Records(records) => Wire::Records(peer::ShareRecordReports {
            records: records.iter().map(record_to).collect(),
        }),
    }
}

pub(super) fn from(reply: Wire) -> Option<Reply> {
    Some(match reply {
        Wire::Handout(handout) => Reply::Handout(handout_from(handout)?),
        Wire::Acknowledged(failures) => {
            let failures = failures.by_index.into_iter();
            Reply::Acknowledged(failures.map(|(index, why)| (index, why.into())).collect())
        }
        Wire::Changed(records) => Reply::Changed(records),
        Wire::Hold(offset) => Reply::Hold(Offset(offset)),
        Wire::Queue(report) => Reply::Queue(Box::new(queue_from(report)?)),
        Wire::History(list) => Reply::History(list.periods.into_iter().map(period_from).collect()),
        Wire::Peek(page) => Reply::Peek(PeekPage {
            records: page.records.into_iter().map(record_from).collect::<Option<_>>()?,
            next: Offset(page.next),
            spared: page.spared.map(spared_from),
            unscanned: match page.unscanned {
                Some(filter) => Some((filter_from(&filter)?, filter.until.map(Offset))),
                None => None,
            },
        }),
        Wire::Records(list) => {
            Reply::Records(list.records.into_iter().map(record_from).collect::<Option<_>>()?)
        }
        Wire::Error(_)
        | Wire::Scanned(_)
        | Wire::Read(_)
        | Wire::Published(_)
        | Wire::PublishedOnce(_)
        | Wire::Delivered(_)
        | Wire::HasGroup(_)
        | Wire::GroupNeeds(_)
        | Wire::Starts(_)
        | Wire::HasTurn(_)
        | Wire::Waiting(_)
        | Wire::Disk(_)
        | Wire::Offset(_)
        | Wire::StoredBytes(_) => {
            return None;
        }
    })
}

fn handout_to(handout: Handout) -> peer::ShareHandout {
    let range = |one: AcquiredRange| peer::ShareAcquired {
        range: Some(range_to((one.partition, one.span))),
        delivery: one.delivery,
        first_delivery_ms: one.first_delivery_ms,
        rank: one.rank,
        scan_epoch: one.scan_epoch.map(|epoch| epoch.0),
    };
    let (hindered, hindrance) = handout.hindrance.unzip();
    peer::ShareHandout {
        epoch: handout.epoch.0,
        lock_ms: ms(handout.lock),
        ranges: handout.ranges.into_iter().map(range).collect(),
        hindered: hindered.map(partition_to),
        hindrance: hindrance.and_then(hindrance_to),
    }
}

fn handout_from(handout: peer::ShareHandout) -> Option<Handout> {
    let range = |one: peer::ShareAcquired| {
        let (partition, span) = range_from(&one.range?)?;
        let delivery = one.delivery;
        Some(AcquiredRange {
            partition,
            span,
            delivery,
            first_delivery_ms: one.first_delivery_ms,
            rank: one.rank,
            scan_epoch: one.scan_epoch.map(LeaderEpoch),
        })
    };
    let hindered = handout.hindered.as_ref().and_then(partition_from);
    Some(Handout {
        epoch: LeaderEpoch(handout.epoch),
        lock: duration(handout.lock_ms),
        ranges: handout.ranges.into_iter().map(range).collect::<Option<_>>()?,
        hindrance: hindered.zip(handout.hindrance.and_then(hindrance_from)),
    })
}

/// Returns `None` for a hindrance that no coordinator reports.
fn hindrance_to(hindrance: Hindrance) -> Option<peer::ShareHindrance> {
    let mut largest_holder = None;
    let kind = match hindrance {
        Hindrance::TopicDeleted => Kind::TopicDeleted(true),
        Hindrance::NoLeader => Kind::NoLeader(true),
        Hindrance::Unreadable(why) => Kind::Unreadable(why.to_string()),
        Hindrance::LockLimit(limit) => Kind::LockLimit(limit),
        Hindrance::ListFull(counts) => Kind::ListFull(counts_to(counts)),
        Hindrance::Crowded(counts, largest) => {
            largest_holder = Some(largest.to_string());
            Kind::ListFull(counts_to(counts))
        }
        Hindrance::DeadLettersStuck(why) => Kind::DeadLettersStuck(why.to_string()),
        Hindrance::TopicLost
        | Hindrance::SilentLeader(_)
        | Hindrance::OpenTransaction
        | Hindrance::Throttled
        | Hindrance::Unavailable(_)
        | Hindrance::DeadLettersUnread(..)
        | Hindrance::Ending(_)
        | Hindrance::NoOwner(_)
        | Hindrance::ExchangeStuck(_)
        | Hindrance::NoLetterTarget
        | Hindrance::ExchangeWithoutOwner
        | Hindrance::InPartition(..) => return None,
    };
    Some(peer::ShareHindrance {
        largest_holder,
        kind: Some(kind),
    })
}

fn hindrance_from(hindrance: peer::ShareHindrance) -> Option<Hindrance> {
    Some(match hindrance.kind? {
        Kind::TopicDeleted(_) => Hindrance::TopicDeleted,
        Kind::NoLeader(_) => Hindrance::NoLeader,
        Kind::Unreadable(why) => Hindrance::Unreadable(why.into()),
        Kind::LockLimit(limit) => Hindrance::LockLimit(limit),
        Kind::ListFull(counts) => match hindrance.largest_holder {
            Some(largest) => Hindrance::Crowded(counts_from(counts), largest.into()),
            None => Hindrance::ListFull(counts_from(counts)),
        },
        Kind::DeadLettersStuck(why) => Hindrance::DeadLettersStuck(why.into()),
    })
}

const fn counts_to(counts: Counts) -> peer::ShareCounts {
    peer::ShareCounts {
        available: counts.available,
        acquired: counts.acquired,
        delayed: counts.delayed,
        dead: counts.dead,
    }
}

const fn counts_from(counts: peer::ShareCounts) -> Counts {
    Counts {
        available: counts.available,
        acquired: counts.acquired,
        delayed: counts.delayed,
        dead: counts.dead,
    }
}

const fn flow_to(flow: Flow) -> peer::ShareFlow {
    peer::ShareFlow {
        incoming: flow.incoming,
        deliveries: flow.deliveries,
        accepted: flow.accepted,
        released: flow.released,
        dead: flow.dead,
        waits: flow.waits,
        wait_ms: flow.wait_ms,
        max_wait_ms: flow.max_wait_ms,
    }
}

const fn flow_from(flow: peer::ShareFlow) -> Flow {
    Flow {
        incoming: flow.incoming,
        deliveries: flow.deliveries,
        accepted: flow.accepted,
        released: flow.released,
        dead: flow.dead,
        waits: flow.waits,
        wait_ms: flow.wait_ms,
        max_wait_ms: flow.max_wait_ms,
    }
}

fn period_to(period: Period) -> peer::SharePeriod {
    peer::SharePeriod {
        end_ms: period.end_ms,
        length_ms: ms(period.length),
        flow: Some(flow_to(period.flow)),
    }
}

fn period_from(period: peer::SharePeriod) -> Period {
    Period {
        end_ms: period.end_ms,
        length: duration(period.length_ms),
        flow: flow_from(period.flow.unwrap_or_default()),
    }
}

fn queue_to(report: QueueReport) -> peer::ShareQueueReport {
    let partition = |one: PartitionReport| {
        let (first, end) = one.offsets.unzip();
        peer::SharePartitionReport {
            partition: Some(position_to((one.partition, first.unwrap_or_default()))),
            end: end.map(|end| end.0),
            start: one.start.0,
            counts: Some(counts_to(one.counts)),
            entries: one.entries,
            hindrance: one.hindrance.and_then(hindrance_to),
            density_records: one.density.records,
            density_offsets: one.density.offsets,
            is_filter_pending: one.is_filter_pending,
        }
    };
    let worker = |one: WorkerReport| peer::ShareWorkerReport {
        name: one.name.to_string(),
        sessions: one.sessions,
        acquired: one.acquired,
        drained: one.is_drained,
    };
    let drops = report.totals.drops;
    peer::ShareQueueReport {
        partitions: report.partitions.into_iter().map(partition).collect(),
        worker_count: report.worker_count,
        room: report.room,
        awaits_consumers: report.awaits_consumers,
        waiting_bytes: report.waiting_bytes,
        expires_soon: report.expires_soon,
        workers: report.workers.into_iter().map(worker).collect(),
        deliveries: report.totals.flow.deliveries,
        accepted: report.totals.flow.accepted,
        released: report.totals.flow.released,
        rejected: report.totals.rejected,
        lost_to_deletion: drops.deleted(),
        lost_to_full_list: drops[DropReason::ListFull],
        dropped: drops.dead(),
        drops: drops
            .by_reason()
            .map(|(reason, records)| (reason.name().to_owned(), records))
            .collect(),
        dead_lettered: report.totals.dead_lettered,
        metadata_index: report.metadata_index.0,
        flow: Some(flow_to(report.totals.flow)),
        recent: report.recent.map(period_to),
    }
}

fn queue_from(report: peer::ShareQueueReport) -> Option<QueueReport> {
    let partition = |one: peer::SharePartitionReport| {
        let (partition, first) = position_from(&one.partition?)?;
        Some(PartitionReport {
            partition,
            offsets: one.end.map(|end| (first, Offset(end))),
            start: Offset(one.start),
            counts: counts_from(one.counts?),
            entries: one.entries,
            hindrance: one.hindrance.and_then(hindrance_from),
            density: Density {
                records: one.density_records,
                offsets: one.density_offsets,
            },
            is_filter_pending: one.is_filter_pending,
        })
    };
    let worker = |one: peer::ShareWorkerReport| WorkerReport {
        name: one.name.into(),
        sessions: one.sessions,
        acquired: one.acquired,
        is_drained: one.drained,
    };
    let mut drops = Drops::default();
    for reason in DropReason::ALL {
        drops[reason] = report.drops.get(reason.name()).copied().unwrap_or(0);
    }
    if report.drops.is_empty() {
        drops[DropReason::Deleted] = report.lost_to_deletion;
        drops[DropReason::ListFull] = report.lost_to_full_list;
    }
    Some(QueueReport {
        partitions: report
            .partitions
            .into_iter()
            .map(partition)
            .collect::<Option<_>>()?,
        worker_count: report.worker_count,
        room: report.room,
        awaits_consumers: report.awaits_consumers,
        waiting_bytes: report.waiting_bytes,
        expires_soon: report.expires_soon,
        workers: report.workers.into_iter().map(worker).collect(),
        metadata_index: MetadataIndex(report.metadata_index),
        recent: report.recent.map(period_from),
        totals: Totals {
            flow: Flow {
                deliveries: report.deliveries,
                accepted: report.accepted,
                released: report.released,
                ..flow_from(report.flow.unwrap_or_default())
            },
            rejected: report.rejected,
            dead_lettered: report.dead_lettered,
            drops,
        },
    })
}

fn record_to(report: &RecordReport) -> peer::ShareRecordReport {
    let (phase, dead, fate) = match report.phase {
        Phase::BeforeStart => (SharePhase::BeforeStart, None, None),
        Phase::NotScanned => (SharePhase::NotScanned, None, None),
        Phase::Available | Phase::Behind(_) => (SharePhase::Available, None, None),
        Phase::Delayed => (SharePhase::Delayed, None, None),
        Phase::Acquired => (SharePhase::Acquired, None, None),
        Phase::Dead(cause) => (SharePhase::Dead, Some(cause), None),
        Phase::Done(fate) => (SharePhase::Done, None, fate),
    };
    peer::ShareRecordReport {
        position: Some(position_to((report.partition, report.offset))),
        phase: phase.into(),
        behind: match report.phase {
            Phase::Behind(offset) => Some(offset.0),
            _ => None,
        },
        dead: cause_to(dead).into(),
        fate: fate.map(disposition_to),
        deliveries: report.deliveries,
        first_delivery_ms: report.first_delivery_ms,
        time_ms: report.time_ms,
        worker: report.worker.as_deref().map(Into::into),
        reason: report.reason.as_deref().map(Into::into),
    }
}

fn record_from(report: peer::ShareRecordReport) -> Option<RecordReport> {
    let phase = match report.phase() {
        SharePhase::Unspecified => return None,
        SharePhase::BeforeStart => Phase::BeforeStart,
        SharePhase::NotScanned => Phase::NotScanned,
        SharePhase::Available => report.behind.map(Offset).map_or(Phase::Available, Phase::Behind),
        SharePhase::Delayed => Phase::Delayed,
        SharePhase::Acquired => Phase::Acquired,
        SharePhase::Dead => Phase::Dead(cause_from(report.dead())?),
        SharePhase::Done => Phase::Done(report.fate.map(disposition_from)),
    };
    let (partition, offset) = position_from(&report.position?)?;
    Some(RecordReport {
        partition,
        offset,
        phase,
        deliveries: report.deliveries,
        first_delivery_ms: report.first_delivery_ms,
        time_ms: report.time_ms,
        worker: report.worker.map(Into::into),
        reason: report.reason.map(Into::into),
    })
}
