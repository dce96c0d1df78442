//! Encodes and decodes `__share_group_state` records as `storage/v1` protobuf.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use prost::Message as _;
use thiserror::Error;
use tidelog_cluster::image::MetadataIndex;
use tidelog_cluster::queue::Filter;
use tidelog_proto::storage::v1 as stored;
use tidelog_proto::storage::v1::share_key::Kind as Key;
use tidelog_proto::storage::v1::share_value::Kind as Value;
use tidelog_share::record::{
    Bounds, Change, DeadCause, Disposition, Duty, Entry, FinishedEntry, SparedRecords, State, TimeRule,
    Visibility,
};
use tidelog_share::{Filters, Grant, Labels, Place, Record, SessionId};
use tidelog_types::{LeaderEpoch, Offset, PartitionIndex, QueueId, TopicId, TopicIdPartition};

use crate::coordinator::actors;

#[cfg(test)]
mod tests;

/// Format version written into every value.
const VERSION: u32 = 1;

#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub(crate) enum CodecError {
    #[error("a record of __share_group_state is damaged: {0}")]
    Damaged(String),
    /// Such a record must not be skipped.
    #[error(
        "a record of __share_group_state has format version {0}, but this broker supports only up to \
         {VERSION}; upgrade this broker"
    )]
    Newer(u32),
}

fn damaged(why: &(impl ToString + ?Sized)) -> CodecError {
    CodecError::Damaged(why.to_string())
}

/// Encodes a record as key and value.
pub(super) fn encode(Record { place, change }: &Record) -> (Bytes, Option<Bytes>) {
    let (kind, value) = match change {
        Change::Bounds(bounds) => (Key::Bounds(stored::ShareBoundsKey {}), bounds.map(bounds_to)),
        Change::Filters(filters) => (
            Key::Filters(stored::ShareFiltersKey {}),
            filters.as_ref().map(filters_to),
        ),
        Change::Open(last, entry) => (Key::Open(last.0), entry.as_ref().map(|one| open_to(*last, one))),
        Change::Finished(last, entry) => (
            Key::Finished(last.0),
            entry.as_ref().map(|one| finished_to(*last, one)),
        ),
    };
    let key = stored::ShareKey {
        queue_id: Bytes::copy_from_slice(place.queue.as_bytes()),
        topic_id: Bytes::copy_from_slice(place.partition.topic_id.as_bytes()),
        partition: place.partition.partition.0,
        kind: Some(kind),
    };
    let value = value.map(|kind| stored::ShareValue {
        version: VERSION,
        kind: Some(kind),
    });
    (
        key.encode_to_vec().into(),
        value.map(|value| value.encode_to_vec().into()),
    )
}

/// Decodes a record. Returns `None` for a kind that only newer Tidelog versions know.
pub(crate) fn decode(key: &[u8], value: Option<&[u8]>) -> Result<Option<Record>, CodecError> {
    let key = stored::ShareKey::decode(key).map_err(|error| damaged(&error))?;
    let Some(kind) = key.kind else { return Ok(None) };
    let ids = QueueId::from_slice(&key.queue_id).zip(TopicId::from_slice(&key.topic_id));
    let (queue, topic_id) = ids.ok_or_else(|| damaged("its key has a malformed id"))?;
    let value = value.map(|value| {
        let value = stored::ShareValue::decode(value).map_err(|error| damaged(&error))?;
        if value.version > VERSION {
            return Err(CodecError::Newer(value.version));
        }
        value.kind.ok_or_else(|| damaged("its value has no type"))
    });
    let change = match (kind, value.transpose()?) {
        (Key::Bounds(_), None) => Change::Bounds(None),
        (Key::Filters(_), None) => Change::Filters(None),
        (Key::Filters(_), Some(Value::Filters(filters))) => {
            let filters = filters_from(&filters).ok_or_else(|| damaged("its filter is malformed"))?;
            Change::Filters(Some(filters))
        }
        (Key::Open(last), None) => Change::Open(Offset(last), None),
        (Key::Finished(last), None) => Change::Finished(Offset(last), None),
        (Key::Bounds(_), Some(Value::Bounds(bounds))) => Change::Bounds(Some(Bounds {
            start: Offset(bounds.start),
            end: Offset(bounds.end),
            leader_epoch: bounds.leader_epoch.map(LeaderEpoch),
            known_at: MetadataIndex(bounds.known_at),
            timing: bounds.timing.map(|timing| TimeRule {
                delay: Duration::from_millis(timing.delay_ms),
                time_to_live: timing.time_to_live_ms.map(Duration::from_millis),
                known_at: MetadataIndex(timing.known_at),
                stale_from: timing.stale_from.map(Offset),
                shortens: timing.shortens,
                spared: timing.spared.map(spared_from),
            }),
        })),
        (Key::Open(last), Some(Value::Open(open))) => {
            Change::Open(Offset(last), Some(open_from(last, open)?))
        }
        (Key::Finished(last), Some(Value::Finished(finished))) => {
            let entry = FinishedEntry {
                first: first(last, finished.further)?,
                ending: disposition_from(finished.fate.unwrap_or_default()),
                deliveries: finished.deliveries,
                at_ms: finished.at_ms,
                reason: finished.reason.map(Into::into),
            };
            Change::Finished(Offset(last), Some(entry))
        }
        _ => return Err(damaged("its key and its value are of different types")),
    };
    let partition = TopicIdPartition {
        topic_id,
        partition: PartitionIndex(key.partition),
    };
    let place = Place { queue, partition };
    Ok(Some(Record { place, change }))
}

fn first(last: u64, further: u64) -> Result<Offset, CodecError> {
    let first = last.checked_sub(further);
    first
        .map(Offset)
        .ok_or_else(|| damaged("its range begins below offset 0"))
}

fn bounds_to(bounds: Bounds) -> Value {
    Value::Bounds(stored::ShareBounds {
        start: bounds.start.0,
        end: bounds.end.0,
        leader_epoch: bounds.leader_epoch.map(|epoch| epoch.0),
        known_at: bounds.known_at.0,
        timing: bounds.timing.map(|timing| stored::ShareTimeRule {
            delay_ms: timing.delay.as_millis() as u64,
            time_to_live_ms: timing.time_to_live.map(|time| time.as_millis() as u64),
            known_at: timing.known_at.0,
            stale_from: timing.stale_from.map(|offset| offset.0),
            shortens: timing.shortens,
            spared: timing.spared.map(spared_to),
        }),
    })
}

pub(in crate::share) fn spared_to(spared: SparedRecords) -> stored::ShareSpared {
    stored::ShareSpared {
        before_ms: spared.before_ms,
        time_to_live_ms: spared.time_to_live.map(|time| time.as_millis() as u64),
    }
}

pub(in crate::share) fn spared_from(spared: stored::ShareSpared) -> SparedRecords {
    SparedRecords {
        before_ms: spared.before_ms,
        time_to_live: spared.time_to_live_ms.map(Duration::from_millis),
    }
}

fn filters_to(filters: &Filters) -> Value {
    let earlier = filters.earlier.iter();
    Value::Filters(stored::ShareFilters {
        earlier: earlier
            .map(|(filter, until)| filter_to(filter, Some(*until)))
            .collect(),
        current: Some(filter_to(&filters.current, None)),
        known_at: filters.known_at.0,
    })
}

fn filters_from(filters: &stored::ShareFilters) -> Option<Filters> {
    let earlier = filters.earlier.iter();
    let earlier = earlier.map(|one| Some((filter_from(one)?, Offset(one.until?))));
    Some(Filters {
        earlier: earlier.collect::<Option<_>>()?,
        current: filter_from(filters.current.as_ref()?)?,
        known_at: MetadataIndex(filters.known_at),
    })
}

pub(super) fn filter_to(filter: &Filter, until: Option<Offset>) -> stored::ShareFilter {
    let ((subjects, headers), until) = (filter.texts(), until.map(|until| until.0));
    stored::ShareFilter {
        subjects,
        headers,
        until,
    }
}

pub(super) fn filter_from(filter: &stored::ShareFilter) -> Option<Arc<Filter>> {
    Filter::parse(&filter.subjects, &filter.headers)
        .ok()
        .map(Arc::new)
}

pub(super) fn labels_to(labels: Labels) -> Option<stored::ShareLabels> {
    (labels != Labels::default()).then_some(stored::ShareLabels {
        priority: labels.priority.into(),
        key: labels.key,
        tenant: labels.tenant,
        size_bytes: labels.size_bytes,
    })
}

pub(super) fn labels_from(labels: Option<stored::ShareLabels>) -> Labels {
    let labels = labels.unwrap_or_default();
    Labels {
        priority: labels.priority.try_into().unwrap_or(u8::MAX),
        key: labels.key,
        tenant: labels.tenant,
        size_bytes: labels.size_bytes,
    }
}

fn open_to(last: Offset, Entry { first, state }: &Entry) -> Value {
    Value::Open(stored::ShareOpen {
        further: last.0 - first.0,
        visible_at_ms: state.visible.at_ms,
        wait_ms: state.visible.wait_ms,
        expires_at_ms: state.expires_at_ms,
        labels: labels_to(state.labels),
        deliveries: state.deliveries,
        releases: state.releases,
        first_delivery_ms: state.first_delivery_ms,
        grant: state.grant.map(|grant| grant.0),
        holder: state.holder.map(|session| session.0),
        actor: state.actor.as_deref().map(actors::encode),
        dead: cause_to(state.dead).into(),
        duty: match state.duty {
            Duty::None => stored::ShareDuty::Unspecified,
            Duty::Send => stored::ShareDuty::Send,
            Duty::Deliver => stored::ShareDuty::Deliver,
            Duty::Keep => stored::ShareDuty::Keep,
        }
        .into(),
        reason: state.reason.as_deref().map(Into::into),
    })
}

fn open_from(last: u64, open: stored::ShareOpen) -> Result<Entry, CodecError> {
    let dead = stored::ShareDeadCause::try_from(open.dead).map_err(|error| damaged(&error))?;
    let state = State {
        comeback: None,
        visible: Visibility {
            at_ms: open.visible_at_ms,
            wait_ms: open.wait_ms,
            monotonic: Duration::ZERO,
        },
        expires_at_ms: open.expires_at_ms,
        labels: labels_from(open.labels),
        deliveries: open.deliveries,
        releases: open.releases,
        first_delivery_ms: open.first_delivery_ms,
        grant: open.grant.map(Grant),
        holder: open.holder.map(SessionId),
        actor: actors::decode(open.actor).map_err(CodecError::Damaged)?,
        dead: cause_from(dead),
        duty: match stored::ShareDuty::try_from(open.duty).map_err(|error| damaged(&error))? {
            stored::ShareDuty::Unspecified => Duty::None,
            stored::ShareDuty::Send => Duty::Send,
            stored::ShareDuty::Deliver => Duty::Deliver,
            stored::ShareDuty::Keep => Duty::Keep,
        },
        reason: open.reason.map(Into::into),
    };
    let first = first(last, open.further)?;
    Ok(Entry { first, state })
}

fn finished_to(last: Offset, entry: &FinishedEntry) -> Value {
    Value::Finished(stored::ShareFinished {
        further: last.0 - entry.first.0,
        fate: Some(disposition_to(entry.ending)),
        deliveries: entry.deliveries,
        at_ms: entry.at_ms,
        reason: entry.reason.as_deref().map(Into::into),
    })
}

pub(super) const fn cause_to(cause: Option<DeadCause>) -> stored::ShareDeadCause {
    match cause {
        None => stored::ShareDeadCause::Unspecified,
        Some(DeadCause::Rejected) => stored::ShareDeadCause::Rejected,
        Some(DeadCause::DeliveryLimit) => stored::ShareDeadCause::DeliveryLimit,
        Some(DeadCause::Expired) => stored::ShareDeadCause::Expired,
        Some(DeadCause::Overflow) => stored::ShareDeadCause::Overflow,
    }
}

pub(super) const fn cause_from(cause: stored::ShareDeadCause) -> Option<DeadCause> {
    match cause {
        stored::ShareDeadCause::Unspecified => None,
        stored::ShareDeadCause::Rejected => Some(DeadCause::Rejected),
        stored::ShareDeadCause::DeliveryLimit => Some(DeadCause::DeliveryLimit),
        stored::ShareDeadCause::Expired => Some(DeadCause::Expired),
        stored::ShareDeadCause::Overflow => Some(DeadCause::Overflow),
    }
}

pub(super) fn disposition_to(fate: Disposition) -> stored::ShareFate {
    stored::ShareFate {
        is_discarded: fate == Disposition::Discarded,
        is_forwarded: fate == Disposition::Forwarded,
        dead_letter: match fate {
            Disposition::DeadLetter(partition, offset) => Some(stored::ShareCopy {
                partition: partition.0,
                offset: offset.0,
            }),
            Disposition::Accepted | Disposition::Forwarded | Disposition::Discarded => None,
        },
    }
}

pub(super) const fn disposition_from(fate: stored::ShareFate) -> Disposition {
    match fate.dead_letter {
        Some(copy) => Disposition::DeadLetter(PartitionIndex(copy.partition), Offset(copy.offset)),
        None if fate.is_discarded => Disposition::Discarded,
        None if fate.is_forwarded => Disposition::Forwarded,
        None => Disposition::Accepted,
    }
}

/// The fuzz target. Its input is the key's length, the key and the value.
#[cfg(any(test, feature = "fuzzing"))]
pub(crate) fn fuzz_target(data: &[u8]) {
    let parts = data.split_first();
    let Some((key, value)) = parts.and_then(|(length, rest)| rest.split_at_checked((*length).into())) else {
        return;
    };
    if let Ok(Some(record)) = decode(key, (!value.is_empty()).then_some(value)) {
        let (key, value) = encode(&record);
        assert_eq!(decode(&key, value.as_deref()), Ok(Some(record)));
    }
}
