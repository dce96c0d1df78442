//! Tests of the changes of archives, and of the configs that affect them.

use tidelog_types::Offset;
use tidelog_types::archive::{Archive, Extent, SegmentName, SegmentRef};

use super::*;
use crate::archives::{AlterArchives, ArchiveEdit, ArchiveEntry, Generation, SegmentRun};
use crate::command::AlterTopicConfigs;

fn tiered() -> Log {
    let mut log = Log::with_brokers(3);
    std::sync::Arc::make_mut(&mut log.image.bucket).has_begun = true;
    log.topic(&[]);
    log
}

fn archive(log: &Log) -> Archive {
    crate::archives::of(&log.image, partition()).unwrap()
}

fn run(generation: u64, from: u64, end: u64) -> SegmentRun {
    let name = SegmentName {
        cluster: ClusterId::from_slice(&uuid(1)).unwrap(),
        generation,
        end: Offset(end),
        random: from,
    };
    SegmentRun {
        from: Offset(from),
        newest: SegmentRef {
            name,
            footer: Extent::default(),
        },
        last_epoch: LeaderEpoch(0),
        end_position: 10 * end,
    }
}

fn entry(log: &Log, edit: ArchiveEdit) -> ArchiveEntry {
    ArchiveEntry {
        partition: partition(),
        leader_epoch: log.partition().leader_epoch,
        generation: archive(log).generation,
        edit,
    }
}

fn send(log: &mut Log, broker: u32, entry: ArchiveEntry) -> bool {
    let alter = AlterArchives {
        broker: log.incarnation(broker),
        entries: vec![entry],
    };
    matches!(log.apply(Command::AlterArchives(alter)), Ok(CommandOutput::ArchivesAltered(outcome)) if outcome.accepted == [true])
}

fn edit(log: &mut Log, broker: u32, edit: ArchiveEdit) -> bool {
    send(log, broker, entry(log, edit))
}

fn set(log: &mut Log, key: &str, value: &str) -> Result<CommandOutput, Refusal> {
    log.apply(Command::AlterTopicConfigs(AlterTopicConfigs {
        topic_id: topic_id(1),
        set: [(key.to_owned(), value.to_owned())].into(),
        remove: [].into(),
    }))
}

#[test]
fn only_current_leader_extends_and_only_at_end() {
    let mut log = tiered();
    assert!(!edit(&mut log, 2, ArchiveEdit::Extend(run(0, 0, 5))));
    for (from, end, is_accepted) in [(0, 5, true), (0, 5, true), (6, 9, false), (4, 9, false)] {
        assert_eq!(
            edit(&mut log, 1, ArchiveEdit::Extend(run(0, from, end))),
            is_accepted
        );
    }
    let late = entry(&log, ArchiveEdit::Extend(run(0, 5, 9)));
    log.fence(1);
    assert!(!send(&mut log, 1, late) && !send(&mut log, 2, late));
    assert!(edit(&mut log, 2, late.edit));
    assert_eq!((archive(&log).end, archive(&log).size_bytes()), (Offset(9), 90));
}

#[test]
fn r31_local_start_is_no_deletion_once_evictable() {
    let mut log = tiered();
    assert!(edit(&mut log, 2, ArchiveEdit::AdoptStart(Offset(3))));
    assert!(edit(&mut log, 2, ArchiveEdit::AllowEviction));
    assert!(!edit(&mut log, 1, ArchiveEdit::AdoptStart(Offset(7))));
    assert_eq!((archive(&log).start, archive(&log).end), (Offset(3), Offset(3)));
}

#[test]
fn evicted_topic_is_not_compacted_and_leaves_only_with_consent() {
    let mut log = tiered();
    assert!(edit(&mut log, 1, ArchiveEdit::AllowEviction));
    let late = entry(&log, ArchiveEdit::Extend(run(0, 0, 5)));
    for (key, value) in [("cleanup.policy", "compact"), ("remote.storage.enable", "false")] {
        assert!(
            set(&mut log, key, value)
                .unwrap_err()
                .to_string()
                .contains("only in the bucket")
        );
    }
    set(&mut log, "remote.log.delete.on.disable", "true").unwrap();
    set(&mut log, "remote.storage.enable", "false").unwrap();
    assert_eq!(crate::archives::of(&log.image, partition()), None);
    set(&mut log, "remote.storage.enable", "true").unwrap();
    assert!(!send(&mut log, 1, late));
}

#[test]
fn formerly_compacted_topic_is_evicted_after_last_generation() {
    let mut log = tiered();
    let swap = |log: &Log| {
        let number = archive(log).next_generation.unwrap();
        ArchiveEdit::SwapGeneration(Generation {
            number,
            segments: Some(run(number, 0, 5)),
            clean_end: Offset(8),
        })
    };
    set(&mut log, "cleanup.policy", "compact").unwrap();
    assert!(!edit(&mut log, 1, ArchiveEdit::AllowEviction));
    assert!(edit(&mut log, 1, ArchiveEdit::BeginGeneration));
    let early = swap(&log);
    set(&mut log, "cleanup.policy", "delete").unwrap();
    assert!(!edit(&mut log, 1, early) && !edit(&mut log, 1, ArchiveEdit::AllowEviction));
    let last = swap(&log);
    assert!(edit(&mut log, 1, last) && edit(&mut log, 1, ArchiveEdit::AllowEviction));
    assert_eq!(archive(&log).clean_end, Offset(5), "packs may have older values");
}
