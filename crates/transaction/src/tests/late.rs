//! Late requests of the old dialect.

use super::*;

const KINDS: [RequestKind; 3] = [
    RequestKind::AddPartitions,
    RequestKind::AddOffsets,
    RequestKind::End,
];

/// Sends a request of this kind, and returns true if it is late. A late one must store nothing.
fn is_late(rig: &mut Rig, producer: ProducerIdentity, kind: RequestKind, connection: u64) -> bool {
    let request = match kind {
        RequestKind::End => Request::End(End {
            producer,
            outcome: Commit,
            raises: false,
            connection,
            fresh: None,
        }),
        _ => Request::Join(Join {
            producer,
            partitions: vec![partition(1)],
            adds: true,
            actor: None,
            origin: Some(Origin { kind, connection }),
        }),
    };
    let stored = rig.log.len();
    let is_late = rig.ask(request) == Some(Ok(Reply::Late));
    assert!(!is_late || rig.log.len() == stored);
    is_late
}

#[test]
fn late_request_does_not_count_for_the_next_transaction() {
    for kind in KINDS {
        let (mut rig, producer) = Rig::open();
        assert!(!is_late(&mut rig, producer, kind, 2));
        assert!(!is_late(&mut rig, producer, RequestKind::End, 2));
        assert_eq!(rig.join(producer, &[0]), Ok(2));
        assert!(is_late(&mut rig, producer, kind, 1), "{kind:?}");
        assert_eq!(rig.phase(), Some(Phase::Ongoing));
    }
}

#[test]
fn each_kind_of_request_may_have_its_own_connection() {
    let (mut rig, producer) = Rig::open();
    for _transaction in 0..3 {
        for (kind, connection) in KINDS.into_iter().zip([3, 2, 1]) {
            assert!(!is_late(&mut rig, producer, kind, connection));
        }
    }
}

#[test]
fn connection_from_before_a_failover_is_late() {
    for kind in KINDS {
        let (mut rig, producer) = Rig::open();
        rig.first_connection = 5;
        rig.fail_over();
        assert!(is_late(&mut rig, producer, kind, 4), "{kind:?}");
        assert!(!is_late(&mut rig, producer, kind, 5), "{kind:?}");
    }
}

#[test]
fn new_producer_may_use_any_connection() {
    let (mut rig, first) = Rig::open();
    rig.first_connection = 5;
    rig.fail_over();
    assert!(!is_late(&mut rig, first, RequestKind::End, 9));
    let second = rig.init(None).unwrap();
    assert!(!is_late(&mut rig, first, RequestKind::End, 10), "it is fenced");
    for kind in KINDS {
        assert!(!is_late(&mut rig, second, kind, 1), "{kind:?}");
    }
}
