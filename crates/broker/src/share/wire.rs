//! Converts calls and answers to and from the messages of `internal/v1/shares.proto`. Decoding
//! returns `None` for a malformed message.
//!
//! - `requests`, `replies`: those of a coordinator
//! - `groups`: those that serve consumer groups
//! - `parts`: the values that all of them use

mod groups;
mod parts;
mod replies;
mod requests;
#[cfg(test)]
mod tests;

use bytes::Bytes;
use tidelog_cluster::ids::BrokerIncarnation;
use tidelog_cluster::image::MetadataIndex;
use tidelog_cluster::queue::{Precedence, Tenant};
use tidelog_proto::internal::v1 as peer;
use tidelog_proto::internal::v1::share_answer::Answer as WireAnswer;
use tidelog_proto::internal::v1::share_call::Call as WireCall;
use tidelog_proto::internal::v1::share_scan::{Start, Tenant as WireTenant};
use tidelog_proto::v1;
use tidelog_share::dispatch::Coverage;
use tidelog_share::scan::{Run, Scan, ScanResult, ScanStart};
use tidelog_share::{Mark, Span};
use tidelog_types::{
    BrokerEpoch, BrokerId, LeaderEpoch, Offset, PartitionIndex, QueueId, RecordOffset, Refusal,
    TopicIdPartition,
};

use self::parts::{duration, ms, partition_from, partition_to, span};
use super::calls::{Answer, Call, Content, Parcel, QueueRecord, Read, ReadResult, Reception, unexpected};
use super::codec::{filter_from, filter_to, labels_from, labels_to, spared_from, spared_to};

pub(super) fn call_to(call: Call) -> WireCall {
    match call {
        Call::Decide(partition, queue, request) => WireCall::Decide(peer::ShareDecide {
            partition: partition.0,
            queue_id: queue.as_bytes().to_vec().into(),
            request: Some(requests::to(request)),
        }),
        Call::Scan(scan) => WireCall::Scan(scan_to(scan)),
        Call::Read(read) => WireCall::Read(read_to(&read)),
        Call::Publish(partition, batch) => WireCall::Publish(peer::SharePublish {
            partition: Some(partition_to(partition)),
            batch,
        }),
        Call::PublishOnce(partition, batch) => WireCall::PublishOnce(peer::SharePublish {
            partition: Some(partition_to(partition)),
            batch,
        }),
        Call::Deliver(parcel) => WireCall::Deliver(parcel_to(parcel)),
        Call::GroupNeeds(partitions, now_ms) => WireCall::GroupNeeds(peer::ShareGroupQuestion {
            partitions: partitions.into_iter().map(partition_to).collect(),
            now_ms,
        }),
        Call::Starts(partitions) => WireCall::Starts(peer::ShareRanges {
            ranges: partitions.into_iter().map(partition_to).collect(),
        }),
        Call::Waiting(positions) => WireCall::Waiting(peer::ShareRanges {
            ranges: positions.into_iter().map(groups::position_to).collect(),
        }),
        Call::Turn(request) => WireCall::Turn(groups::turn_to(request)),
        Call::Stale(reader, positions) => WireCall::Stale(groups::stale_to(&reader, &positions)),
        Call::Disk => WireCall::Disk(true),
        Call::TrimFinished(partition) => WireCall::TrimFinished(partition_to(partition)),
        Call::StoredBytes => WireCall::StoredBytes(true),
        Call::HasGroup(group) => WireCall::HasGroup(group.to_string()),
        Call::HasReader(partition, topic_id) => {
            WireCall::HasReader(partition_to(TopicIdPartition { topic_id, partition }))
        }
    }
}

pub(super) fn call_from(call: WireCall) -> Option<Call> {
    Some(match call {
        WireCall::Decide(decide) => Call::Decide(
            PartitionIndex(decide.partition),
            QueueId::from_slice(&decide.queue_id)?,
            requests::from(decide.request?)?,
        ),
        WireCall::Scan(scan) => Call::Scan(scan_from(scan)?),
        WireCall::Read(read) => Call::Read(read_from(read)?),
        WireCall::Publish(publish) => Call::Publish(partition_from(&publish.partition?)?, publish.batch),
        WireCall::PublishOnce(once) => Call::PublishOnce(partition_from(&once.partition?)?, once.batch),
        WireCall::Deliver(parcel) => Call::Deliver(parcel_from(parcel)?),
        WireCall::GroupNeeds(call) => Call::GroupNeeds(
            call.partitions
                .iter()
                .map(partition_from)
                .collect::<Option<_>>()?,
            call.now_ms,
        ),
        WireCall::Starts(call) => {
            Call::Starts(call.ranges.iter().map(partition_from).collect::<Option<_>>()?)
        }
        WireCall::Waiting(call) => Call::Waiting(
            call.ranges
                .iter()
                .map(groups::position_from)
                .collect::<Option<_>>()?,
        ),
        WireCall::Turn(request) => Call::Turn(groups::turn_from(request)?),
        WireCall::Stale(call) => groups::stale_from(call)?,
        WireCall::Disk(_) => Call::Disk,
        WireCall::TrimFinished(partition) => Call::TrimFinished(partition_from(&partition)?),
        WireCall::StoredBytes(_) => Call::StoredBytes,
        WireCall::HasGroup(group) => Call::HasGroup(group.parse().ok()?),
        WireCall::HasReader(range) => {
            let TopicIdPartition { topic_id, partition } = partition_from(&range)?;
            Call::HasReader(partition, topic_id)
        }
    })
}

pub(super) fn answer_to(answer: Result<Answer, Refusal>) -> WireAnswer {
    match answer {
        Err(error) => WireAnswer::Error(error.into()),
        Ok(Answer::Decision(reply)) => replies::to(reply),
        Ok(Answer::Scan(found)) => WireAnswer::Scanned(scan_result_to(found)),
        Ok(Answer::Read(found)) => WireAnswer::Read(peer::ShareReadResult {
            records: found.records.into_iter().map(record_to).collect(),
            log_start: found.coverage.log_start.0,
            until: found.coverage.until.0,
            is_full: found.coverage.is_full,
        }),
        Ok(Answer::Publish(offset)) => WireAnswer::Published(offset.0),
        Ok(Answer::PublishOnce(records)) => {
            let records = records.iter().map(|record| peer::ShareRecordOffset {
                offset: record.offset.0,
                is_duplicate: record.is_duplicate,
            });
            WireAnswer::PublishedOnce(peer::ShareRecordOffsets {
                records: records.collect(),
            })
        }
        Ok(Answer::Deliver(all)) => WireAnswer::Delivered(peer::ShareReceptions {
            receptions: all.into_iter().map(|one| reception_to(one).into()).collect(),
        }),
        Ok(Answer::Offset(offset)) => WireAnswer::Offset(offset.0),
        Ok(Answer::StoredBytes(users)) => WireAnswer::StoredBytes(peer::ShareStoredBytes {
            users: users
                .into_iter()
                .map(|(user, bytes)| (user.to_string(), bytes))
                .collect(),
        }),
        Ok(Answer::HasGroup(exists)) => WireAnswer::HasGroup(exists),
        Ok(Answer::GroupNeeds(coordinators, needs)) => {
            WireAnswer::GroupNeeds(groups::needs_to(&coordinators, &needs))
        }
        Ok(Answer::Starts(starts)) => WireAnswer::Starts(peer::ShareStarts {
            starts: starts.iter().map(groups::start_to).collect(),
        }),
        Ok(Answer::Waiting(all)) => WireAnswer::Waiting(peer::ShareWaitingList {
            partitions: all.into_iter().map(groups::backlog_to).collect(),
        }),
        Ok(Answer::HasTurn(has_turn)) => WireAnswer::HasTurn(has_turn),
        Ok(Answer::Disk(disk)) => WireAnswer::Disk(groups::disk_to(disk)),
    }
}

pub(super) fn answer_from(answer: Option<WireAnswer>) -> Result<Answer, Refusal> {
    let answer = match answer.ok_or_else(unexpected)? {
        WireAnswer::Error(error) => return Err(error.into()),
        WireAnswer::Scanned(found) => scan_result_from(found).map(Answer::Scan),
        WireAnswer::Read(found) => read_result_from(found).map(Answer::Read),
        WireAnswer::Published(offset) => Some(Answer::Publish(Offset(offset))),
        WireAnswer::PublishedOnce(list) => {
            let records = list.records.iter().map(|record| RecordOffset {
                offset: Offset(record.offset),
                is_duplicate: record.is_duplicate,
            });
            Some(Answer::PublishOnce(records.collect()))
        }
        WireAnswer::Delivered(list) => {
            let all = list.receptions.into_iter().map(reception_from);
            all.collect::<Option<_>>().map(Answer::Deliver)
        }
        WireAnswer::Offset(offset) => Some(Answer::Offset(Offset(offset))),
        WireAnswer::StoredBytes(count) => {
            let all = count
                .users
                .into_iter()
                .map(|(user, bytes)| Some((user.parse().ok()?, bytes)));
            all.collect::<Option<_>>().map(Answer::StoredBytes)
        }
        WireAnswer::HasGroup(exists) => Some(Answer::HasGroup(exists)),
        WireAnswer::GroupNeeds(needs) => groups::needs_from(needs),
        WireAnswer::Starts(list) => {
            let all = list.starts.into_iter().map(groups::start_from);
            all.collect::<Option<_>>().map(Answer::Starts)
        }
        WireAnswer::Waiting(list) => Some(Answer::Waiting(
            list.partitions.into_iter().map(groups::backlog_from).collect(),
        )),
        WireAnswer::HasTurn(has_turn) => Some(Answer::HasTurn(has_turn)),
        WireAnswer::Disk(disk) => Some(Answer::Disk(groups::disk_from(disk))),
        reply => replies::from(reply).map(Answer::Decision),
    };
    answer.ok_or_else(unexpected)
}

fn scan_to(scan: Scan) -> peer::ShareScan {
    let (start, offset_epoch) = match scan.start {
        ScanStart::Offset(offset, epoch) => (Start::Offset(offset.0), epoch.map(|epoch| epoch.0)),
        ScanStart::Earliest => (Start::Earliest(true), None),
        ScanStart::Latest => (Start::Latest(true), None),
        ScanStart::HighWatermark => (Start::Latest(false), None),
        ScanStart::Time(at_ms) => (Start::TimeMs(at_ms), None),
    };
    peer::ShareScan {
        partition: Some(partition_to(scan.partition)),
        leader: scan.leader.get(),
        leader_epoch: scan.leader_epoch.0,
        metadata_index: scan.metadata_index.0,
        start: Some(start),
        offset_epoch,
        max_records: scan.max_records,
        max_runs: Some(scan.max_runs),
        delay_ms: ms(scan.delay),
        time_to_live_ms: scan.time_to_live.map(ms),
        spared: scan.spared.map(spared_to),
        filter: Some(filter_to(&scan.filter, scan.until)),
        weighs: scan.weighs,
        is_lazy: scan.is_lazy,
        is_eager: scan.is_eager,
        orders_by_key: scan.ranking.orders_by_key,
        is_quorum: scan.ranking.is_quorum,
        max_priority: scan.ranking.max_priority.into(),
        tenant: scan.ranking.tenant.map(|tenant| match tenant {
            Tenant::Key => WireTenant::TenantIsKey(true),
            Tenant::Header(name) => WireTenant::TenantHeader(name.to_string()),
        }),
    }
}

fn scan_from(scan: peer::ShareScan) -> Option<Scan> {
    let filter = scan.filter?;
    Some(Scan {
        partition: partition_from(&scan.partition?)?,
        leader: BrokerId::new(scan.leader)?,
        leader_epoch: LeaderEpoch(scan.leader_epoch),
        metadata_index: MetadataIndex(scan.metadata_index),
        start: match scan.start? {
            Start::Offset(offset) => ScanStart::Offset(Offset(offset), scan.offset_epoch.map(LeaderEpoch)),
            Start::Earliest(_) => ScanStart::Earliest,
            Start::Latest(true) => ScanStart::Latest,
            Start::Latest(false) => ScanStart::HighWatermark,
            Start::TimeMs(at_ms) => ScanStart::Time(at_ms),
        },
        max_records: scan.max_records,
        max_runs: scan.max_runs.unwrap_or(u32::MAX),
        delay: duration(scan.delay_ms),
        time_to_live: scan.time_to_live_ms.map(duration),
        spared: scan.spared.map(spared_from),
        filter: filter_from(&filter)?,
        until: filter.until.map(Offset),
        ranking: Precedence {
            orders_by_key: scan.orders_by_key,
            is_quorum: scan.is_quorum,
            max_priority: scan.max_priority.try_into().ok()?,
            tenant: scan.tenant.map(|tenant| match tenant {
                WireTenant::TenantIsKey(_) => Tenant::Key,
                WireTenant::TenantHeader(name) => Tenant::Header(name.into()),
            }),
        },
        weighs: scan.weighs,
        is_lazy: scan.is_lazy,
        is_eager: scan.is_eager,
    })
}

fn scan_result_to(found: ScanResult) -> peer::ShareScanResult {
    let run = |run: Run| peer::ShareRun {
        first: run.span.first.0,
        last: run.span.last.0,
        visible_at_ms: run.visible_at_ms,
        expires_at_ms: run.expires_at_ms,
        labels: labels_to(run.labels),
    };
    let mark = |mark: Mark| peer::ShareMark {
        first: mark.first.0,
        since_ms: mark.since_ms,
    };
    peer::ShareScanResult {
        from: found.from.0,
        next: found.next.0,
        log_start: found.log_start.0,
        high_watermark: found.high_watermark.0,
        leader_epoch: found.leader_epoch.0,
        runs: found.runs.into_iter().map(run).collect(),
        marks: found.marks.into_iter().map(mark).collect(),
    }
}

fn scan_result_from(found: peer::ShareScanResult) -> Option<ScanResult> {
    let run = |run: peer::ShareRun| {
        Some(Run {
            span: span(run.first, run.last)?,
            visible_at_ms: run.visible_at_ms,
            expires_at_ms: run.expires_at_ms,
            labels: labels_from(run.labels),
        })
    };
    let mark = |mark: peer::ShareMark| Mark {
        first: Offset(mark.first),
        since_ms: mark.since_ms,
    };
    Some(ScanResult {
        from: Offset(found.from),
        next: Offset(found.next),
        log_start: Offset(found.log_start),
        high_watermark: Offset(found.high_watermark),
        leader_epoch: LeaderEpoch(found.leader_epoch),
        runs: found.runs.into_iter().map(run).collect::<Option<_>>()?,
        marks: found.marks.into_iter().map(mark).collect(),
    })
}

fn read_to(read: &Read) -> peer::ShareRead {
    let offsets = |span: &Span| peer::ShareRange {
        first: span.first.0,
        last: span.last.0,
        ..Default::default()
    };
    let content = match read.content {
        Content::Whole => peer::ShareContent::Whole,
        Content::Preview => peer::ShareContent::Preview,
        Content::Nothing => peer::ShareContent::Nothing,
    };
    peer::ShareRead {
        partition: Some(partition_to(read.partition)),
        leader_epoch: read.leader_epoch.0,
        spans: read.spans.iter().map(offsets).collect(),
        max_bytes: read.max_bytes as u64,
        at_least_one: read.at_least_one,
        max_first_bytes: read.max_first_bytes.map(|bytes| bytes as _),
        content: content.into(),
        discards_holds: read.discards_holds,
        seeks_committed: read.seeks_committed,
        scan_epoch: read.scan_epoch.map(|epoch| epoch.0),
    }
}

fn read_from(read: peer::ShareRead) -> Option<Read> {
    let spans = read.spans.iter().map(|range| span(range.first, range.last));
    Some(Read {
        content: match read.content() {
            peer::ShareContent::Unspecified => return None,
            peer::ShareContent::Whole => Content::Whole,
            peer::ShareContent::Preview => Content::Preview,
            peer::ShareContent::Nothing => Content::Nothing,
        },
        spans: spans.collect::<Option<_>>()?,
        partition: partition_from(&read.partition?)?,
        leader_epoch: LeaderEpoch(read.leader_epoch),
        max_bytes: read.max_bytes.try_into().ok()?,
        at_least_one: read.at_least_one,
        max_first_bytes: read.max_first_bytes.map(|bytes| bytes as _),
        discards_holds: read.discards_holds,
        seeks_committed: read.seeks_committed,
        scan_epoch: read.scan_epoch.map(LeaderEpoch),
    })
}

fn record_to(record: QueueRecord) -> peer::ShareRecord {
    peer::ShareRecord {
        is_cut: record.is_cut,
        record: Some(record.into()),
    }
}

impl From<QueueRecord> for v1::Record {
    fn from(record: QueueRecord) -> Self {
        let headers = record.headers.into_iter();
        Self {
            key: record.key,
            value: record.value,
            headers: headers.map(|(key, value)| v1::Header { key, value }).collect(),
            timestamp_ms: record.timestamp_ms,
            offset: record.offset.0,
        }
    }
}

fn record_from(peer::ShareRecord { record, is_cut }: peer::ShareRecord) -> Option<QueueRecord> {
    let record = record?;
    // A slice would keep the whole buffer alive in which the record came.
    let copy = |bytes: Option<Bytes>| bytes.as_deref().map(Bytes::copy_from_slice);
    let headers = record.headers.into_iter();
    Some(QueueRecord {
        offset: Offset(record.offset),
        timestamp_ms: record.timestamp_ms,
        key: copy(record.key),
        value: copy(record.value),
        headers: headers.map(|header| (header.key, copy(header.value))).collect(),
        is_cut,
    })
}

fn parcel_to(parcel: Parcel) -> peer::ShareDeliver {
    let mail = parcel.mail.into_iter().map(|(tokens, record)| peer::ShareMail {
        tokens: tokens.into_iter().flat_map(u128::to_be_bytes).collect(),
        record: record.map(record_to),
    });
    peer::ShareDeliver {
        sender: parcel.sender.get(),
        series: parcel.series,
        number: parcel.number,
        owner: parcel.owner.broker.get(),
        owner_epoch: parcel.owner.epoch.0,
        mail: mail.collect(),
    }
}

fn parcel_from(parcel: peer::ShareDeliver) -> Option<Parcel> {
    let mail = parcel.mail.into_iter().map(|one| {
        let (tokens, []) = one.tokens.as_chunks::<16>() else {
            return None;
        };
        let tokens: Vec<_> = tokens.iter().copied().map(u128::from_be_bytes).collect();
        match one.record {
            Some(record) => Some((tokens, Some(record_from(record)?))),
            None => Some((tokens, None)),
        }
    });
    Some(Parcel {
        sender: BrokerId::new(parcel.sender)?,
        series: parcel.series,
        number: parcel.number,
        owner: BrokerIncarnation {
            broker: BrokerId::new(parcel.owner)?,
            epoch: BrokerEpoch(parcel.owner_epoch),
        },
        mail: mail.collect::<Option<_>>()?,
    })
}

const fn reception_to(reception: Reception) -> peer::ShareReception {
    match reception {
        Reception::Gone => peer::ShareReception::Gone,
        Reception::Taken => peer::ShareReception::Taken,
        Reception::Full => peer::ShareReception::Full,
    }
}

fn reception_from(number: i32) -> Option<Reception> {
    match peer::ShareReception::try_from(number).ok()? {
        peer::ShareReception::Unspecified => None,
        peer::ShareReception::Gone => Some(Reception::Gone),
        peer::ShareReception::Taken => Some(Reception::Taken),
        peer::ShareReception::Full => Some(Reception::Full),
    }
}

fn read_result_from(found: peer::ShareReadResult) -> Option<ReadResult> {
    Some(ReadResult {
        records: found
            .records
            .into_iter()
            .map(record_from)
            .collect::<Option<_>>()?,
        coverage: Coverage {
            log_start: Offset(found.log_start),
            until: Offset(found.until),
            is_full: found.is_full,
        },
    })
}

/// The fuzz target. It decodes its input as a call and as an answer.
#[cfg(any(test, feature = "fuzzing"))]
pub(crate) fn fuzz_target(data: &[u8]) {
    use prost::Message as _;
    let call = peer::ShareCall::decode(data).ok();
    if let Some(call) = call.and_then(|message| call_from(message.call?)) {
        assert_eq!(call_from(call_to(call.clone())), Some(call));
    }
    if let Ok(message) = peer::ShareAnswer::decode(data) {
        let answer = answer_from(message.answer);
        assert_eq!(answer_from(Some(answer_to(answer.clone()))), answer);
    }
}
