//! Message ids (Q10).

use super::*;
use crate::ids::{IdPlan, IdReadResult, IdWindow, LoggedId};

const WINDOW: IdWindow = window(10, 1);

const fn window(seconds: u64, metadata_index: u64) -> IdWindow {
    IdWindow {
        length: at(seconds),
        metadata_index,
    }
}

const fn at(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

/// Checks records with these ids, where 0 is none.
fn check(replica: &mut Replica, ids: &[u64], now: u64) -> Result<Option<IdPlan>, Refusal> {
    let ids: Vec<_> = ids.iter().map(|id| (*id > 0).then_some((*id, 0))).collect();
    replica.check_ids(None, &ids, WINDOW, at(now))
}

/// Appends records with these ids. Returns each one's offset, with `d` before that of a duplicate.
fn send(replica: &mut Replica, ids: &[u64], now: u64) -> String {
    let plan = check(replica, ids, now).unwrap().unwrap();
    if plan.duplicates() < ids.len() {
        append(replica, (ids.len() - plan.duplicates()) as u64);
    }
    replica.remember_ids(&plan, at(now));
    let offsets = plan.records.iter().map(|record| {
        let mark = if record.is_duplicate { "d" } else { "" };
        format!("{mark}{}", record.offset)
    });
    offsets.collect::<Vec<_>>().join(" ")
}

#[test]
fn duplicate_gets_first_offset_until_window_ends() {
    let mut replica = leader(&[1, 2]);
    assert_eq!(send(&mut replica, &[7, 0, 7, 0, 8], 0), "0 1 d0 2 3");
    assert_eq!(send(&mut replica, &[9, 8], 9), "4 d3");
    assert_eq!(send(&mut replica, &[8, 9], 10), "5 d4");
    replica.maintain_ids(WINDOW, at(10));
    assert_eq!(replica.remembered_ids(), 2);
    assert_eq!(send(&mut replica, &[8], 19), "d5");
    replica.maintain_ids(WINDOW, at(20));
    assert_eq!(replica.remembered_ids(), 0);
}

#[test]
fn id_that_was_not_appended_is_no_duplicate() {
    let mut replica = leader(&[1, 2]);
    check(&mut replica, &[7], 0).unwrap();
    assert_eq!(send(&mut replica, &[8, 7], 0), "0 1");
}

#[test]
fn duplicate_waits_until_its_original_is_committed() {
    let mut replica = leader(&[1, 2]);
    send(&mut replica, &[7, 8, 9], 0);
    assert_eq!(check(&mut replica, &[8], 0).unwrap().unwrap().end, Offset(2));
    apply(&mut replica, &registration(1, 5, 2, &[1]));
    assert_eq!(
        code(check(&mut replica, &[8], 0)),
        ErrorCode::NotEnoughReplicasAfterAppend
    );
}

#[test]
fn changed_window_never_prolongs_stored_ids() {
    let mut replica = leader(&[1, 2]);
    send(&mut replica, &[7], 0);
    replica.maintain_ids(window(100, 2), at(1));
    // These requests still carry the first window, from an older image.
    assert_eq!(send(&mut replica, &[7], 10), "1");
    assert_eq!(send(&mut replica, &[7], 50), "d1");
    replica.maintain_ids(window(5, 3), at(50));
    assert_eq!(send(&mut replica, &[7], 54), "d1");
    assert_eq!(send(&mut replica, &[7], 55), "2");
    replica.maintain_ids(window(0, 4), at(55));
    assert_eq!(replica.remembered_ids(), 0);
    assert_eq!(code(check(&mut replica, &[7], 55)), ErrorCode::InvalidConfig);
}

#[test]
fn new_leader_reads_only_the_window() {
    let mut replica = leader(&[1, 2]);
    // Record n has id n, and is appended in second n.
    for number in 0..1000 {
        send(&mut replica, &[number], number);
    }
    apply(&mut replica, &registration(1, 6, 2, &[1, 2]));
    assert_eq!(replica.remembered_ids(), 0);
    assert_eq!(check(&mut replica, &[995], 0), Ok(None));
    let mut reads = 0;
    while let Some(read) = replica.next_id_read() {
        let offset = read.range.from;
        let append_ms = offset.0.cast_signed() * 1000;
        let result = IdReadResult {
            next: offset.next(),
            append_ms: Some(append_ms),
            ids: vec![LoggedId {
                id: (offset.0, 0),
                offset,
                expiry_ms: append_ms + 10_000,
            }],
        };
        replica.ids_read(LeaderEpoch(5), (read, &IdReadResult::default()), 1_000_000, T0);
        replica.ids_read(LeaderEpoch(6), (read, &result), 1_000_000, T0);
        reads += 1;
    }
    assert!(reads <= 20, "{reads}");
    assert_eq!(send(&mut replica, &[990, 991, 999], 0), "1000 d991 d999");
    assert_eq!(send(&mut replica, &[995, 996], 5), "1001 d996");
}
