//! Checks that a long healthy run is accepted, and that the same run with one corrupted event is
//! rejected. This shows that the checks really examine the run.

mod run;

use std::sync::Arc;

use run::{Run, partition};
use tidelog_history::event::{CommitResult, Entry, Value};
use tidelog_history::{Checker, Digest, Event, EventKind, Invariant, check};
use tidelog_types::Offset;

fn events(rounds: u64) -> Vec<Event> {
    let mut run = Run::new(4, 20_261_125);
    for _ in 0..rounds {
        run.step();
    }
    run.end();
    run.events
}

#[test]
fn a_long_healthy_run_is_accepted() {
    let history = events(26_000);
    assert!(history.len() > 200_000, "{} events", history.len());
    let mut checker = Checker::new();
    for event in &history {
        if let Err(violation) = checker.take(event) {
            panic!("{violation}\n{event}");
        }
    }
    checker.finish().unwrap();
    assert_eq!(checker.taken(), history.len());
}

#[test]
fn runs_are_deterministic() {
    assert_eq!(Digest::of(&events(300)), Digest::of(&events(300)));
    assert_ne!(Digest::of(&events(300)), Digest::of(&events(301)));
}

/// Corrupts the event and returns true, or leaves it unchanged and returns false.
type Spoil = fn(&mut EventKind) -> bool;

#[test]
fn healthy_run_with_corrupted_event_is_rejected() {
    let spoils: [(Invariant, Spoil); 15] = [
        (Invariant::C1, lose_the_last_record),
        (Invariant::C2, acknowledge_one_further),
        (Invariant::C3, read_what_was_never_sent),
        (Invariant::C7, skip_a_record),
        (Invariant::C8, return_an_old_end),
        (Invariant::C10, serve_one_too_many),
        (Invariant::G12, return_no_offset),
        (Invariant::P16, copy_another_value),
        (Invariant::P18, forget_to_sync),
        (Invariant::P21, forget_the_epochs),
        (Invariant::P23, truncate_everything),
        (Invariant::P24, acknowledge_another_batch),
        (Invariant::P25, forget_the_producers),
        (Invariant::M26, apply_another_command),
        (Invariant::M28, repeat_a_partition_epoch),
    ];
    let history = events(1_500);
    for (invariant, spoil) in spoils {
        let mut spoiled = history.clone();
        // Pick an event in the second half, so that there are earlier events to contradict.
        let half = spoiled.len() / 2;
        let at = spoiled[half..]
            .iter_mut()
            .position(|event| spoil(&mut event.kind))
            .unwrap_or_else(|| panic!("{invariant}: nothing to spoil"));
        let violation = check(&spoiled).expect_err(&format!("{invariant}: a spoiled run is accepted"));
        assert_eq!(violation.invariant, invariant, "{violation}");
        assert!(violation.position >= half + at, "{violation}");
    }
}

fn lose_the_last_record(kind: &mut EventKind) -> bool {
    match kind {
        EventKind::ReadToEnd { records, end, .. } => {
            records.pop();
            *end = *end - 1;
            true
        }
        _ => false,
    }
}

fn acknowledge_one_further(kind: &mut EventKind) -> bool {
    match kind {
        EventKind::SendAcknowledged { base_offset, .. } => {
            *base_offset = *base_offset - 1;
            true
        }
        _ => false,
    }
}

fn read_what_was_never_sent(kind: &mut EventKind) -> bool {
    match kind {
        EventKind::Read { records, .. } if !records.is_empty() => {
            records[0].value = Value(u64::MAX / 2);
            true
        }
        _ => false,
    }
}

fn skip_a_record(kind: &mut EventKind) -> bool {
    match kind {
        EventKind::Read { records, .. } if records.len() > 1 => {
            records.remove(0);
            true
        }
        _ => false,
    }
}

fn return_an_old_end(kind: &mut EventKind) -> bool {
    match kind {
        EventKind::EndReturned { offset, .. } => {
            *offset = *offset - 1;
            true
        }
        _ => false,
    }
}

fn serve_one_too_many(kind: &mut EventKind) -> bool {
    match kind {
        EventKind::Serves { until, .. } => {
            *until = until.next();
            true
        }
        _ => false,
    }
}

fn return_no_offset(kind: &mut EventKind) -> bool {
    match kind {
        EventKind::OffsetReturned { offset, .. } => offset.take().is_some(),
        EventKind::CommitEnded { result, .. } => {
            assert_eq!(*result, CommitResult::Acknowledged);
            false
        }
        _ => false,
    }
}

fn copy_another_value(kind: &mut EventKind) -> bool {
    match kind {
        EventKind::Appended {
            entry,
            leading: false,
            ..
        } => {
            let mut other = Entry::clone(entry);
            other.values[0] = Value(u64::MAX / 2);
            *entry = Arc::new(other);
            true
        }
        _ => false,
    }
}

fn forget_to_sync(kind: &mut EventKind) -> bool {
    match kind {
        EventKind::Durable { end, .. } => {
            *end = Offset::ZERO;
            true
        }
        _ => false,
    }
}

fn forget_the_epochs(kind: &mut EventKind) -> bool {
    match kind {
        EventKind::Derived { epochs, .. } => epochs.pop().is_some(),
        _ => false,
    }
}

fn truncate_everything(kind: &mut EventKind) -> bool {
    match kind {
        EventKind::Truncated { to, .. } => {
            *to = Offset::ZERO;
            true
        }
        _ => false,
    }
}

fn acknowledge_another_batch(kind: &mut EventKind) -> bool {
    match kind {
        EventKind::Acknowledges { values, .. } => {
            values.push(Value(u64::MAX / 2));
            true
        }
        _ => false,
    }
}

fn forget_the_producers(kind: &mut EventKind) -> bool {
    match kind {
        EventKind::Derived { producers, .. } => !std::mem::take(producers).is_empty(),
        _ => false,
    }
}

fn apply_another_command(kind: &mut EventKind) -> bool {
    match kind {
        EventKind::Applied { command, .. } => {
            *command ^= 1;
            true
        }
        _ => false,
    }
}

fn repeat_a_partition_epoch(kind: &mut EventKind) -> bool {
    match kind {
        EventKind::Registered {
            partition: which,
            registration,
            ..
        } if *which == partition(0) => {
            registration.partition_epoch.0 -= 1;
            true
        }
        _ => false,
    }
}
