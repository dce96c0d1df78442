//! The calls and answers that serve consumer groups.

use std::sync::Arc;

use tidelog_group::holds::{Disk, Needs};
use tidelog_group::progress::FirstRecord;
use tidelog_group::stale::{Kind, StalePosition};
use tidelog_group::starts::{Jump, Reader, Start, TurnRequest};
use tidelog_proto::internal::v1 as peer;
use tidelog_types::{Offset, PartitionIndex, SkipReason, TopicIdPartition};

use super::parts::{duration, ms, partition_from, partition_to};
use crate::share::calls::{Answer, Backlog, Call};

/// The kinds of a stale position that have no port.
const VALID: u64 = 1 << 16;
const STARTED: u64 = VALID + 1;
const OVER: u64 = VALID + 2;

pub(super) fn position_to((partition, offset): (TopicIdPartition, Offset)) -> peer::ShareRange {
    peer::ShareRange {
        first: offset.0,
        ..partition_to(partition)
    }
}

pub(super) fn position_from(range: &peer::ShareRange) -> Option<(TopicIdPartition, Offset)> {
    Some((partition_from(range)?, Offset(range.first)))
}

pub(super) fn needs_to(coordinators: &[PartitionIndex], needs: &[Needs]) -> peer::ShareGroupNeeds {
    let offsets = needs
        .iter()
        .flat_map(|one| [one.recent.0, one.monthly.0, one.any.0]);
    peer::ShareGroupNeeds {
        coordinators: coordinators.iter().map(|index| index.0).collect(),
        offsets: offsets.collect(),
    }
}

pub(super) fn needs_from(answer: peer::ShareGroupNeeds) -> Option<Answer> {
    let (offsets, []) = answer.offsets.as_chunks::<3>() else {
        return None;
    };
    let needs = offsets.iter().map(|three| {
        let [recent, monthly, any] = three.map(Offset);
        Needs { recent, monthly, any }
    });
    let coordinators = answer.coordinators.into_iter().map(PartitionIndex);
    Some(Answer::GroupNeeds(coordinators.collect(), needs.collect()))
}

pub(super) fn start_to(start: &Start) -> peer::ShareStart {
    peer::ShareStart {
        partition: Some(position_to((start.partition, start.offset))),
        user: start.reader.user.as_ref().map(ToString::to_string),
        client_id: start.reader.client_id.to_string(),
        host: start.reader.host.clone(),
        age_ms: ms(start.age),
        jumped_from: start.jump.map(|jump| jump.from.0),
        log_start: start.jump.map_or(0, |jump| jump.log_start.0),
        reason: start.jump.map_or("", |jump| jump.reason.name()).to_owned(),
        turn: start.turn.as_ref().map(ToString::to_string),
    }
}

pub(super) fn start_from(start: peer::ShareStart) -> Option<Start> {
    let (partition, offset) = position_from(&start.partition?)?;
    Some(Start {
        partition,
        offset,
        reader: reader_from(start.user, start.client_id, start.host)?,
        age: duration(start.age_ms),
        jump: start.jumped_from.map(|from| Jump {
            from: Offset(from),
            log_start: Offset(start.log_start),
            reason: SkipReason::named(&start.reason),
        }),
        turn: start.turn.map(|group| group.parse()).transpose().ok()?,
    })
}

fn reader_from(user: Option<String>, client_id: String, host: String) -> Option<Arc<Reader>> {
    Some(Arc::new(Reader {
        user: user.map(|user| user.parse()).transpose().ok()?,
        client_id: client_id.into(),
        host,
    }))
}

pub(super) fn turn_to(request: TurnRequest) -> peer::ShareTurn {
    peer::ShareTurn {
        group: request.group.to_string(),
        user: request.reader.user.as_ref().map(ToString::to_string),
        client_id: request.reader.client_id.to_string(),
        host: request.reader.host.clone(),
        partitions: request.partitions.into_iter().map(position_to).collect(),
        may_wait: request.may_wait,
    }
}

pub(super) fn turn_from(request: peer::ShareTurn) -> Option<TurnRequest> {
    Some(TurnRequest {
        group: request.group.parse().ok()?,
        reader: reader_from(request.user, request.client_id, request.host)?,
        partitions: request
            .partitions
            .iter()
            .map(position_from)
            .collect::<Option<_>>()?,
        may_wait: request.may_wait,
    })
}

pub(super) fn stale_to(reader: &Reader, positions: &[StalePosition]) -> peer::ShareStale {
    let position = |one: &StalePosition| {
        let (topic_id, partition) = (one.topic_id, one.partition);
        let range = position_to((TopicIdPartition { topic_id, partition }, one.offset));
        peer::ShareRange {
            last: match one.kind {
                Kind::Deleted(port) => port.into(),
                Kind::Valid => VALID,
                Kind::Started => STARTED,
                Kind::Over => OVER,
            },
            ..range
        }
    };
    peer::ShareStale {
        user: reader.user.as_ref().map(ToString::to_string),
        client_id: reader.client_id.to_string(),
        host: reader.host.clone(),
        positions: positions.iter().map(position).collect(),
        topics: positions.iter().map(|one| one.topic.to_string()).collect(),
    }
}

pub(super) fn stale_from(call: peer::ShareStale) -> Option<Call> {
    let positions = call.positions.iter().zip(&call.topics).map(|(range, topic)| {
        let (id, offset) = position_from(range)?;
        Some(StalePosition {
            topic: topic.parse().ok()?,
            topic_id: id.topic_id,
            partition: id.partition,
            offset,
            kind: match range.last {
                VALID => Kind::Valid,
                STARTED => Kind::Started,
                OVER => Kind::Over,
                port => Kind::Deleted(port.try_into().ok()?),
            },
        })
    });
    let positions = positions.collect::<Option<_>>()?;
    Some(Call::Stale(
        reader_from(call.user, call.client_id, call.host)?,
        positions,
    ))
}

pub(super) fn backlog_to((reason, waiting): Backlog) -> peer::ShareWaiting {
    let (appended_ms, timestamp_ms) = match waiting {
        Some(FirstRecord::Record {
            appended_ms,
            timestamp_ms,
        }) => (Some(appended_ms), timestamp_ms),
        _ => (None, None),
    };
    peer::ShareWaiting {
        reason: reason.name().to_owned(),
        is_known: waiting.is_some(),
        appended_ms,
        timestamp_ms,
    }
}

pub(super) fn backlog_from(answer: peer::ShareWaiting) -> Backlog {
    let record = answer.appended_ms.map(|appended_ms| FirstRecord::Record {
        appended_ms,
        timestamp_ms: answer.timestamp_ms,
    });
    let waiting = answer.is_known.then(|| record.unwrap_or(FirstRecord::Nothing));
    (SkipReason::named(&answer.reason), waiting)
}

pub(super) const fn disk_to(disk: Disk) -> peer::ShareDisk {
    peer::ShareDisk {
        total_bytes: disk.total_bytes,
        free_bytes: disk.free_bytes,
        is_short: disk.is_short,
    }
}

pub(super) const fn disk_from(disk: peer::ShareDisk) -> Disk {
    Disk {
        total_bytes: disk.total_bytes,
        free_bytes: disk.free_bytes,
        is_short: disk.is_short,
    }
}
