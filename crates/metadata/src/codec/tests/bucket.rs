//! The stored forms of archives and restore points.

use std::assert_matches;
use std::sync::Arc;

use tidelog_cluster::Change;
use tidelog_cluster::archives::{AlterArchives, ArchiveEdit, ArchiveEntry, Generation, SegmentRun};
use tidelog_cluster::bucket::commands::{BucketCommand, RefillStep, RoundStep};
use tidelog_cluster::bucket::state::{BucketImage, Lag, PointName, PointSummary, Stop, SweepReport};
use tidelog_types::Offset;
use tidelog_types::archive::{Archive, Extent, SegmentName, SegmentRef};

use super::*;

const FIXTURE: &str = include_str!("../../../fixtures/bucket-v1.hex");

fn point(round: u64) -> PointName {
    PointName {
        cluster: ClusterId::from_slice(&[1; 16]).unwrap(),
        round,
        random: 2,
    }
}

fn segment() -> SegmentRef {
    SegmentRef {
        name: SegmentName {
            cluster: point(0).cluster,
            generation: 3,
            end: Offset(40),
            random: 5,
        },
        footer: Extent {
            at: 6,
            size_bytes: 7,
            crc: 8,
        },
    }
}

fn state() -> BucketImage {
    let error = Some("down".to_owned());
    BucketImage {
        has_begun: true,
        round: 9,
        names: vec![point(8), point(9)],
        complete: Some(PointSummary {
            name: point(8),
            cut_ms: 10,
            pack_bytes: 11,
            behind: [(partition(1), Lag::Backlog)].into_iter().collect(),
            oldest_ms: None,
            neighbour: None,
        }),
        origin: Some(point(1)),
        notices: vec![point(2)],
        is_trial: true,
        stop: Some(Stop::Successor),
        awaited: vec![broker(2)],
        error: error.clone(),
        purged_partitions: 13,
        sweep: SweepReport {
            erased_partitions: 12,
            erased_before: MetadataIndex(14),
            missing: [partition(2)].into_iter().collect(),
            unknown: [topic_id()].into_iter().collect(),
            error,
            ..SweepReport::default()
        },
        ..BucketImage::default()
    }
}

fn all_commands() -> Vec<Command> {
    let run = SegmentRun {
        from: Offset(20),
        newest: segment(),
        last_epoch: LeaderEpoch(2),
        end_position: 900,
    };
    let edits = [
        ArchiveEdit::Extend(run),
        ArchiveEdit::Trim(Offset(21)),
        ArchiveEdit::AdoptStart(Offset(22)),
        ArchiveEdit::StartPosition(23),
        ArchiveEdit::AllowEviction,
        ArchiveEdit::BeginGeneration,
        ArchiveEdit::AbandonGeneration,
        ArchiveEdit::SwapGeneration(Generation {
            number: 3,
            segments: Some(run),
            clean_end: Offset(24),
        }),
    ];
    let entries = edits.map(|edit| ArchiveEntry {
        partition: partition(1),
        leader_epoch: LeaderEpoch(4),
        generation: 3,
        edit,
    });
    let state = state();
    let steps = [
        RoundStep::Next,
        RoundStep::Barrier,
        RoundStep::Name {
            name: point(9),
            newest: Some(point(8)),
        },
        RoundStep::Complete(state.complete.unwrap()),
        RoundStep::Readers(state.awaited),
        RoundStep::Stop(state.stop),
        RoundStep::Stop(None),
        RoundStep::Error(state.error),
        RoundStep::Error(None),
        RoundStep::Sweep(state.sweep),
    ];
    let mut all = vec![
        Command::AlterArchives(AlterArchives {
            broker: incarnation(1),
            entries: entries.into(),
        }),
        Command::Bucket(BucketCommand::Claim {
            newest: Some(point(9)),
            notices: state.notices,
        }),
    ];
    all.extend(steps.map(|step| Command::Bucket(BucketCommand::Step { round: 9, step })));
    all
}

#[test]
fn commands_and_records_keep_their_stored_form() {
    let archive = Some(Archive {
        generation: 3,
        next_generation: Some(4),
        start: Offset(5),
        end: Offset(40),
        clean_end: Offset(30),
        newest: Some(segment()),
        last_epoch: Some(LeaderEpoch(0)),
        start_position: 6,
        end_position: 900,
        is_evictable: true,
        was_compacted: true,
    });
    let mut lines = Vec::new();
    for command in all_commands() {
        let bytes = command::to_bytes(&command);
        assert_eq!(command::from_bytes(&bytes).unwrap(), command);
        lines.push(hex::encode(bytes));
    }
    for change in [
        Change::Archive {
            partition: partition(1),
            archive,
        },
        Change::Bucket(Arc::new(state())),
    ] {
        let message = record::to_message(&change);
        lines.push(hex::encode(encode(Value::Record(message.clone()))));
        assert_matches!(record::from_message(message), Ok(record::StoredRecord::Change(read)) if read == change);
    }
    assert_eq!(lines, FIXTURE.lines().collect::<Vec<_>>());
}

#[test]
fn later_fields_and_commands_round_trip() {
    let (epoch, Command::AlterArchives(mut alter)) = (LeaderEpoch(7), all_commands().remove(0)) else {
        unreachable!()
    };
    let ArchiveEdit::Extend(run) = alter.entries[0].edit else {
        unreachable!()
    };
    alter.entries[0].edit = ArchiveEdit::Mend(8, run);
    let archive = Archive {
        end: Offset(40),
        newest: Some(segment()),
        ..Archive::default()
    };
    let refills = [RefillStep::Archive(archive), RefillStep::Lead(incarnation(1))];
    let refills = refills.map(|step| Command::Bucket(BucketCommand::Refill(partition(1), epoch, step)));
    for one in refills.into_iter().chain([
        Command::AlterArchives(alter),
        Command::Bucket(BucketCommand::ResumeRetention),
    ]) {
        assert_eq!(command::from_bytes(&command::to_bytes(&one)).unwrap(), one);
    }
    let mut state = BucketImage {
        purged_topics: vec![topic_id()],
        spared_topics: vec![topic_id()],
        claimed_round: 15,
        retention_rests: true,
        ..state()
    };
    (state.sweep.scrubbed_round, state.sweep.audited_claim) = (16, 17);
    let complete = state.complete.as_mut().unwrap();
    (complete.oldest_ms, complete.neighbour) = (Some(18), Some(point(1).cluster));
    let change = Change::Bucket(Arc::new(state));
    let read = record::from_message(record::to_message(&change));
    assert_matches!(read, Ok(record::StoredRecord::Change(read)) if read == change);
}
