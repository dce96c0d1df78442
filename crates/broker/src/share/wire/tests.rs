use std::time::Duration;

use tidelog_cluster::queue::Filter;
use tidelog_group::holds::{Disk, Needs};
use tidelog_group::progress::FirstRecord;
use tidelog_group::starts::{Jump, Reader, Start};
use tidelog_share::command::{Acknowledgement, Acquire, AcquiredRange, Credit, DeadAction, Handout, Outcome};
use tidelog_share::peek::{Peek, PeekPage, States};
use tidelog_share::record::{DeadCause, Disposition};
use tidelog_share::report::{
    Counts, Density, Flow, Hindrance, PartitionReport, Period, Phase, QueueReport, RecordReport, Totals,
    WorkerReport,
};
use tidelog_share::{DropReason, Drops, Grant, Labels, Reply, Request, SessionId};
use tidelog_types::{ErrorCode, SkipReason, TopicId, TopicIdPartition};

use super::*;

const SPAN: Span = Span::new(Offset(4), Offset(9));
const LABELS: Labels = Labels {
    priority: 1,
    key: Some(0),
    tenant: 3,
    size_bytes: 4,
};
const SECOND: Duration = Duration::from_secs(1);

fn reader() -> std::sync::Arc<Reader> {
    std::sync::Arc::new(Reader {
        user: "ada".parse().ok(),
        client_id: "billing".into(),
        host: "10.0.0.7".to_owned(),
    })
}

fn partition() -> TopicIdPartition {
    TopicIdPartition {
        topic_id: TopicId::from_slice(&[2; 16]).unwrap(),
        partition: PartitionIndex(3),
    }
}

fn requests() -> Vec<Request> {
    let (at, reason) = ((partition(), Offset(5)), Some("why".into()));
    let acquire = |only| {
        Request::Acquire(Acquire {
            actor: Some(std::sync::Arc::new(tidelog_types::Actor {
                user: "ada".parse().unwrap(),
                known_at: 5,
            })),
            keeps_key_together: true,
            credit: Some(Credit {
                records: 9,
                includes_held: true,
                priority: -1,
                is_amqp: true,
            }),
            session: SessionId(1),
            grant: Grant(2),
            max_records: 3,
            lock: Some(Duration::ZERO),
            wait: SECOND,
            worker: "billing".into(),
            only,
            catch_up: Some(vec![at]),
        })
    };
    let outcomes = [
        Outcome::Accept,
        Outcome::Release {
            delay: Some(SECOND),
            reason: reason.clone(),
        },
        Outcome::Reject { reason },
        Outcome::Renew { lock: None },
        Outcome::Unused,
        Outcome::Unread,
        Outcome::Delete,
        Outcome::Missing,
    ];
    let acknowledgement = |outcome| Acknowledgement {
        partition: partition(),
        span: SPAN,
        grant: Grant(2),
        epoch: LeaderEpoch(6),
        outcome,
    };
    vec![
        acquire(None),
        acquire(Some(Vec::new())),
        acquire(Some(vec![(partition(), Span::ALL)])),
        Request::Acknowledge(outcomes.map(acknowledgement).into()),
        Request::Resume {
            old: SessionId(1),
            new: Some(SessionId(0)),
            held: vec![at],
        },
        Request::Trimmed(at.0, at.1),
        Request::Purge(vec![at]),
        Request::PurgeWaiting(vec![at]),
        Request::SetStart(vec![at]),
        Request::Dead(DeadAction::Redrive, None),
        Request::Dead(DeadAction::Discard, Some(vec![(partition(), SPAN)])),
        Request::Reopen(vec![(at.0, at.1, LABELS)]),
        Request::Hold(at.0, at.1),
        Request::Describe,
        Request::History,
        Request::Peek(Peek {
            partition: at.0,
            from: at.1,
            states: States {
                available: true,
                delayed: false,
                acquired: true,
            },
            limit: 7,
        }),
        Request::FreeLocks("billing".into()),
        Request::LogEnds(vec![at]),
        Request::CountRefused(3),
        Request::Inspect(at.0, at.1),
        Request::ListDead { from: None, limit: 7 },
        Request::ListOpen { from: at, limit: 7 },
    ]
}

#[test]
fn calls_round_trip() {
    let queue = QueueId::from_slice(&[1; 16]).unwrap();
    let decide = |request| Call::Decide(PartitionIndex(15), queue, request);
    let starts = [
        ScanStart::Offset(Offset(1), Some(LeaderEpoch(0))),
        ScanStart::Earliest,
        ScanStart::Latest,
        ScanStart::HighWatermark,
        ScanStart::Time(5),
    ];
    let scans = starts.map(|start| {
        Call::Scan(Scan {
            max_runs: 7,
            partition: partition(),
            leader: BrokerId::new(2).unwrap(),
            leader_epoch: LeaderEpoch(3),
            metadata_index: MetadataIndex(4),
            start,
            max_records: 5,
            delay: SECOND,
            time_to_live: Some(2 * SECOND),
            filter: Filter::parse("a.*,#", "b=c").unwrap().into(),
            until: Some(Offset(0)),
            spared: Some(tidelog_share::record::SparedRecords {
                before_ms: 7,
                time_to_live: Some(SECOND),
            }),
            weighs: true,
            ranking: Precedence {
                orders_by_key: true,
                max_priority: 255,
                is_quorum: true,
                tenant: Some(Tenant::Header("shop".into())),
            },
            is_lazy: true,
            is_eager: true,
        })
    });
    let others = [
        Call::Read(Read {
            scan_epoch: Some(LeaderEpoch(4)),
            ..Read::new(partition(), vec![SPAN], 9)
        }),
        Call::Publish(partition(), "batch".into()),
        Call::PublishOnce(partition(), "batch".into()),
        Call::Deliver(Parcel {
            sender: BrokerId::new(1).unwrap(),
            series: 2,
            number: 3,
            owner: BrokerIncarnation {
                broker: BrokerId::new(4).unwrap(),
                epoch: BrokerEpoch(5),
            },
            mail: vec![
                (vec![6, u128::MAX], Some(QueueRecord::default())),
                (vec![7], None),
            ],
        }),
        Call::HasGroup("billing".parse().unwrap()),
        Call::GroupNeeds(vec![partition()], 5),
        Call::Starts([partition()].into()),
        Call::Waiting(vec![(partition(), Offset(6))]),
        Call::Turn(tidelog_group::starts::TurnRequest {
            group: "billing".parse().unwrap(),
            reader: reader(),
            partitions: vec![(partition(), Offset::MAX)],
            may_wait: true,
        }),
        Call::Stale(
            reader(),
            vec![tidelog_group::stale::StalePosition {
                topic: "orders".parse().unwrap(),
                topic_id: partition().topic_id,
                partition: PartitionIndex(3),
                offset: Offset(6),
                kind: tidelog_group::stale::Kind::Deleted(4711),
            }],
        ),
        Call::Disk,
        Call::HasReader(PartitionIndex(3), TopicId::from_slice(&[7; 16]).unwrap()),
    ];
    for call in requests().into_iter().map(decide).chain(scans).chain(others) {
        assert_eq!(call_from(call_to(call.clone())), Some(call));
    }
}

fn replies() -> Vec<Reply> {
    let counts = Counts {
        available: 1,
        acquired: 2,
        delayed: 3,
        dead: 4,
    };
    let record = |phase| RecordReport {
        partition: partition(),
        offset: Offset(1),
        phase,
        deliveries: 2,
        first_delivery_ms: 3,
        time_ms: 4,
        worker: Some("billing".into()),
        reason: None,
    };
    let phases = [
        Phase::Delayed,
        Phase::Behind(Offset(0)),
        Phase::Dead(DeadCause::Rejected),
        Phase::Dead(DeadCause::Overflow),
        Phase::Done(Some(Disposition::Forwarded)),
        Phase::Done(None),
        Phase::Done(Some(Disposition::Accepted)),
    ];
    let flow = Flow {
        incoming: 7,
        deliveries: 1,
        accepted: 2,
        released: 3,
        dead: 8,
        waits: 9,
        wait_ms: 10,
        max_wait_ms: 11,
    };
    let period = Period {
        end_ms: 1,
        length: SECOND,
        flow,
    };
    let mut drops = Drops::default();
    drops[DropReason::NoRoute] = 6;
    let report = QueueReport {
        partitions: vec![PartitionReport {
            partition: partition(),
            offsets: Some((Offset(1), Offset(2))),
            counts,
            start: Offset(1),
            entries: 5,
            hindrance: Some(Hindrance::ListFull(counts)),
            density: Density {
                records: 2,
                offsets: 3,
            },
            is_filter_pending: true,
        }],
        metadata_index: MetadataIndex(9),
        worker_count: 6,
        room: 3,
        expires_soon: true,
        awaits_consumers: true,
        waiting_bytes: 77,
        workers: vec![WorkerReport {
            name: "billing".into(),
            sessions: 7,
            acquired: 8,
            is_drained: true,
        }],
        recent: Some(period),
        totals: Totals {
            flow,
            rejected: 4,
            dead_lettered: 5,
            drops,
        },
    };
    vec![
        Reply::Handout(Handout {
            epoch: LeaderEpoch(1),
            lock: SECOND,
            ranges: vec![AcquiredRange {
                rank: 3,
                first_delivery_ms: 9,
                scan_epoch: Some(LeaderEpoch(0)),
                partition: partition(),
                span: SPAN,
                delivery: 2,
            }],
            hindrance: Some((partition(), Hindrance::NoLeader)),
        }),
        Reply::Acknowledged(vec![(0, Refusal::new(ErrorCode::InvalidRecordState, "stale"))]),
        Reply::Changed(0),
        Reply::Peek(PeekPage {
            records: vec![record(Phase::Acquired)],
            next: Offset(2),
            spared: None,
            unscanned: Some((Filter::parse("a.*", "b=c").unwrap().into(), Some(Offset(3)))),
        }),
        Reply::History(vec![period]),
        Reply::Hold(Offset(1)),
        Reply::Queue(Box::new(report)),
        Reply::Records(phases.map(record).into()),
    ]
}

#[test]
fn answers_round_trip() {
    let scan = ScanResult {
        from: Offset(1),
        next: Offset(10),
        log_start: Offset(2),
        high_watermark: Offset(11),
        leader_epoch: LeaderEpoch(3),
        marks: vec![Mark {
            first: Offset(1),
            since_ms: 2,
        }],
        runs: vec![Run {
            span: SPAN,
            visible_at_ms: 5,
            expires_at_ms: Some(0),
            labels: LABELS,
        }],
    };
    let read = ReadResult {
        records: vec![QueueRecord {
            offset: Offset(4),
            timestamp_ms: Some(5),
            key: None,
            value: Some("".into()),
            headers: vec![("a".into(), None)],
            is_cut: true,
        }],
        coverage: Coverage {
            log_start: Offset(1),
            until: Offset(5),
            is_full: true,
        },
    };
    let needs = Needs {
        recent: Offset(3),
        monthly: Offset(2),
        any: Offset(1),
    };
    let start = Start {
        partition: partition(),
        offset: Offset(9),
        reader: reader(),
        turn: "billing".parse().ok(),
        age: SECOND,
        jump: Some(Jump {
            from: Offset(1),
            log_start: Offset(4),
            reason: SkipReason::Trim,
        }),
    };
    let record = FirstRecord::Record {
        appended_ms: 1,
        timestamp_ms: Some(2),
    };
    let backlogs = [None, Some(FirstRecord::Nothing), Some(record)];
    let others = [
        Answer::GroupNeeds(vec![PartitionIndex(4)], vec![needs]),
        Answer::Starts(vec![start]),
        Answer::HasTurn(true),
        Answer::Waiting(backlogs.map(|waiting| (SkipReason::NoRoom, waiting)).into()),
        Answer::Disk(Disk {
            total_bytes: 9,
            free_bytes: 1,
            is_short: true,
        }),
        Answer::Scan(scan),
        Answer::Read(read),
        Answer::Publish(Offset(0)),
        Answer::PublishOnce(vec![RecordOffset {
            offset: Offset(7),
            is_duplicate: true,
        }]),
        Answer::Deliver(vec![Reception::Gone, Reception::Taken, Reception::Full]),
        Answer::HasGroup(false),
    ];
    for answer in replies().into_iter().map(Answer::Decision).chain(others) {
        assert_eq!(answer_from(Some(answer_to(Ok(answer.clone())))), Ok(answer));
    }
}
