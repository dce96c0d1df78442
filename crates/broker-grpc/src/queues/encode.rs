//! Encodes the responses of the Queues service.

use tidelog_broker::service::queues::describe::{PartitionDescription, QueueDescription};
use tidelog_broker::service::queues::inspect::{Absence, RecordStatus};
use tidelog_broker::service::queues::parking::{LetterRoute, is_timer};
use tidelog_broker::service::queues::with_topic::Removal;
use tidelog_broker::service::queues::{Failures, Message, kept_topic};
use tidelog_cluster::image::ClusterImage;
use tidelog_cluster::queue::QueueImage;
use tidelog_proto::v1::{self, RecordState};
use tidelog_share::DropReason;
use tidelog_share::record::Disposition;
use tidelog_share::report::{Counts, Hindrance, Period, Phase};
use tidelog_types::Refusal;
use tokio::time::Instant;

use crate::page::Page;

/// Number of failures in one response that have a message. A small request must not make the broker
/// hold a large response.
const MAX_EXPLAINED: usize = 100;
/// Maximum number of partitions in a description.
const MAX_PARTITIONS: usize = 10_000;

pub(super) fn messages(
    all: Vec<Message>,
    image: &ClusterImage,
    locked_until: Instant,
) -> Vec<v1::QueueMessage> {
    let lock_ms = locked_until.saturating_duration_since(Instant::now()).as_millis() as u64;
    let message = |Message {
                       receipt,
                       delivery,
                       record,
                       ..
                   }| {
        let topic = kept_topic(image, receipt.partition.topic_id);
        v1::QueueMessage {
            receipt: receipt.to_string(),
            delivery,
            lock_ms,
            topic: topic.map_or_default(|topic| topic.name.to_string()),
            partition: receipt.partition.partition.0,
            record: Some(record.into()),
        }
    };
    all.into_iter().map(message).collect()
}

pub(super) fn hindrance(hindrance: &Hindrance) -> v1::Hindrance {
    v1::Hindrance {
        kind: hindrance.kind().name().to_owned(),
        message: hindrance.to_string(),
    }
}

pub(super) fn failures(all: Failures) -> Vec<v1::FailedAcknowledgement> {
    let failure = |(number, (index, mut why)): (usize, (u32, Refusal))| {
        if number >= MAX_EXPLAINED {
            why.message = String::new();
            why.advice = Box::default();
        }
        v1::FailedAcknowledgement {
            index,
            error: Some(why.into()),
        }
    };
    all.into_iter().enumerate().map(failure).collect()
}

const fn counts(counts: Counts) -> v1::QueueCounts {
    v1::QueueCounts {
        available: counts.available,
        acquired: counts.acquired,
        delayed: counts.delayed,
        dead: counts.dead,
    }
}

pub(crate) fn rates(period: &Period) -> v1::QueueRates {
    let flow = period.flow;
    let per_second = |records: u64| records as f64 / period.length.as_secs_f64();
    v1::QueueRates {
        end_ms: period.end_ms,
        incoming: per_second(flow.incoming),
        delivered: per_second(flow.deliveries),
        accepted: per_second(flow.accepted),
        released: per_second(flow.released),
        dead: per_second(flow.dead),
        mean_wait_ms: flow.wait_ms.checked_div(flow.waits),
        max_wait_ms: (flow.waits > 0).then_some(flow.max_wait_ms),
    }
}

pub(super) fn summary(one: &QueueDescription) -> v1::QueueSummary {
    let (settings, totals) = (&one.queue.settings, one.totals);
    v1::QueueSummary {
        name: one.queue.name.to_string(),
        queue_id: one.queue.id.as_bytes().to_vec().into(),
        topics: one.topics.iter().map(ToString::to_string).collect(),
        counts: one.counts.map(counts),
        oldest_timestamp_ms: one.oldest_ms,
        worker_count: one.worker_count,
        hindrance: one.hindrance.as_ref().map(hindrance),
        dead_letter_topic: one.dead_letter_topic.as_ref().map_or_default(ToString::to_string),
        dead_letters: one.dead_letters,
        policy: policy_name(&one.queue, false),
        operator_policy: policy_name(&one.queue, true),
        has_own_topic: one.queue.extras.own_topic.is_some(),
        holds_retention: settings.holds_retention,
        totals: Some(v1::QueueTotals {
            deliveries: totals.flow.deliveries,
            accepted: totals.flow.accepted,
            released: totals.flow.released,
            rejected: totals.rejected,
            lost: totals.drops.deleted() + totals.drops[DropReason::ListFull],
            incoming: totals.flow.incoming,
            dead: totals.flow.dead,
        }),
        rates: one.recent.as_ref().map(rates),
        vhost: (one.queue.declaration()).map_or_else(String::new, |own| own.vhost.as_str().to_owned()),
        is_timer: is_timer(&one.queue),
    }
}

fn letter_route(route: &LetterRoute) -> v1::DeadLetterRoute {
    let queues = route.queues.iter().map(|one| v1::ParkingQueue {
        name: one.name.to_string(),
        messages: one.messages,
        worker_count: one.worker_count,
    });
    v1::DeadLetterRoute {
        exchange: route.exchange.as_ref().map_or_default(ToString::to_string),
        queues: queues.collect(),
        others: route.others as u64,
    }
}

pub(crate) fn policy_name(queue: &QueueImage, is_operator: bool) -> String {
    let mut all = queue.extras.governance.iter().flat_map(|own| &own.policies);
    let own = all.find(|policy| policy.is_operator == is_operator);
    own.map_or_default(|policy| policy.name.to_string())
}

pub(super) fn description(one: &QueueDescription) -> v1::DescribeQueueResponse {
    let partition = |one: &PartitionDescription| v1::QueuePartition {
        topic: one.topic.to_string(),
        partition: one.id.partition.0,
        start_offset: one.start.map(|offset| offset.0),
        high_watermark: one.high_watermark.map(|offset| offset.0),
        counts: Some(counts(one.counts)),
        hindrance: one.hindrance.as_ref().map(hindrance),
    };
    let mut partitions = Vec::new();
    Page::of(None).fill(
        &mut partitions,
        one.partitions.iter().take(MAX_PARTITIONS).map(partition),
    );
    let workers = one.workers.iter().map(|worker| v1::QueueWorker {
        name: worker.name.to_string(),
        sessions: worker.sessions,
        acquired: worker.acquired,
        drained: worker.is_drained,
    });
    let configs = one.configs.iter().map(|config| v1::QueueConfig {
        name: config.name.to_owned(),
        value: config.value.clone(),
        is_default: config.is_default,
        policy: one.queue.policy_of(config.name).unwrap_or_default().to_owned(),
    });
    v1::DescribeQueueResponse {
        error: None,
        queue: Some(summary(one)),
        partitions,
        workers: workers.collect(),
        configs: configs.collect(),
        history: one.history.iter().map(rates).collect(),
        has_own_dead_letters: one.has_own_dead_letters,
        has_access_policy: one.queue.extras.has_access_policy(),
        dropped: one
            .totals
            .drops
            .by_reason()
            .map(|(reason, records)| (reason.name().to_owned(), records))
            .collect(),
        dead_lettered: one.totals.dead_lettered,
        dead_letter_route: one.letter_route.as_ref().map(letter_route),
        source_queues: one.sources.iter().map(ToString::to_string).collect(),
        owner: one
            .queue
            .extras
            .owner
            .as_ref()
            .map_or_default(|owner| owner.user.to_string()),
    }
}

pub(super) fn removal(removal: Removal) -> v1::DeleteQueueResponse {
    v1::DeleteQueueResponse {
        error: None,
        deleted_topics: removal.deleted_topics.iter().map(ToString::to_string).collect(),
        kept_topics: removal.kept_topics.iter().map(ToString::to_string).collect(),
        deleted_dead_letter_queue: removal.dead_letter_queue.map_or_default(|name| name.to_string()),
    }
}

pub(super) fn status(status: RecordStatus) -> v1::RecordStatus {
    let report = status.report;
    let state = match (status.absence, report.phase) {
        (Some(Absence::NotWritten), _) => RecordState::NotWritten,
        (Some(Absence::Deleted), _) => RecordState::Deleted,
        (Some(Absence::FilteredOut), _) => RecordState::FilteredOut,
        (None, Phase::Behind(_)) => RecordState::BehindKey,
        (None, Phase::BeforeStart) => RecordState::BeforeStart,
        (None, Phase::NotScanned) => RecordState::NotScanned,
        (None, Phase::Available) => RecordState::Available,
        (None, Phase::Delayed) => RecordState::Delayed,
        (None, Phase::Acquired) => RecordState::Acquired,
        (None, Phase::Dead(_)) => RecordState::Dead,
        (None, Phase::Done(None)) => RecordState::Done,
        (None, Phase::Done(Some(Disposition::Accepted))) => RecordState::Accepted,
        (None, Phase::Done(Some(Disposition::Discarded))) => RecordState::Discarded,
        (None, Phase::Done(Some(Disposition::DeadLetter(..) | Disposition::Forwarded))) => {
            RecordState::DeadLetter
        }
    };
    let dead_letter = match report.phase {
        Phase::Done(Some(Disposition::DeadLetter(partition, offset))) => Some(v1::RecordPosition {
            topic: status.dead_letter_topic.map_or_default(|topic| topic.to_string()),
            partition: partition.0,
            offset: offset.0,
        }),
        _ => None,
    };
    v1::RecordStatus {
        position: Some(v1::RecordPosition {
            topic: status.topic.to_string(),
            partition: report.partition.partition.0,
            offset: report.offset.0,
        }),
        state: state.into(),
        deliveries: report.deliveries,
        first_delivery_ms: Some(report.first_delivery_ms).filter(|at_ms| *at_ms != 0),
        time_ms: Some(report.time_ms).filter(|at_ms| *at_ms != 0),
        worker: report.worker.as_deref().unwrap_or_default().to_owned(),
        reason: report.reason.as_deref().unwrap_or_default().to_owned(),
        dead_letter,
        waits_for: match report.phase {
            Phase::Behind(offset) => Some(offset.0),
            _ => None,
        },
        is_value_cut: status.preview.as_ref().is_some_and(|preview| preview.is_cut),
        record: status.preview.map(Into::into),
    }
}
