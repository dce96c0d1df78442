use std::fmt::Write as _;

use super::*;

/// Key and value of each of [`records`], as feature level 4 stores them.
const FIXTURE: &str = concat!(
    include_str!("level-4.txt"),
    include_str!("level-6.txt"),
    include_str!("level-7.txt")
);

fn records() -> Vec<Record> {
    let state = State {
        comeback: None,
        duty: Duty::None,
        visible: Visibility {
            at_ms: 1_800_000_030_000,
            wait_ms: 30_000,
            monotonic: Duration::ZERO,
        },
        expires_at_ms: Some(0),
        labels: Labels::default(),
        deliveries: 2,
        releases: 0,
        first_delivery_ms: 1_800_000_000_000,
        grant: Some(Grant(u64::MAX)),
        actor: None,
        holder: Some(SessionId(0)),
        dead: Some(DeadCause::Expired),
        reason: Some("card declined".into()),
    };
    let open = |state| {
        let first = Offset(40);
        Change::Open(Offset(44), Some(Entry { first, state }))
    };
    let finished = |ending| {
        let entry = FinishedEntry {
            first: Offset(0),
            ending,
            deliveries: 5,
            at_ms: 1_800_000_000_000,
            reason: Some("".into()),
        };
        Change::Finished(Offset(0), Some(entry))
    };
    let bounds = |timing| {
        Change::Bounds(Some(Bounds {
            start: Offset(3),
            end: Offset(91),
            leader_epoch: Some(LeaderEpoch(0)),
            known_at: MetadataIndex(12),
            timing,
        }))
    };
    let changes = [
        bounds(None),
        open(State::default()),
        open(state),
        finished(Disposition::Accepted),
        finished(Disposition::Discarded),
        finished(Disposition::DeadLetter(PartitionIndex(0), Offset(0))),
        Change::Bounds(None),
        Change::Open(Offset(0), None),
        Change::Finished(Offset(7), None),
        open(State {
            labels: Labels {
                priority: 9,
                key: Some(0),
                tenant: 2,
                size_bytes: 0,
            },
            ..State::default()
        }),
        Change::Filters(Some(Filters {
            earlier: vec![(Filter::parse("a.#", "b=c").unwrap().into(), Offset(5))],
            current: Arc::default(),
            known_at: MetadataIndex(12),
        })),
        Change::Filters(None),
        bounds(Some(TimeRule {
            delay: Duration::from_millis(1),
            time_to_live: Some(Duration::from_millis(2)),
            known_at: MetadataIndex(13),
            stale_from: Some(Offset(0)),
            shortens: true,
            spared: None,
        })),
        open(State {
            dead: Some(DeadCause::Rejected),
            duty: Duty::Deliver,
            ..State::default()
        }),
        open(State {
            deliveries: 3,
            releases: 2,
            ..State::default()
        }),
    ];
    let place = Place {
        queue: QueueId::from_slice(&[1; 16]).unwrap(),
        partition: TopicIdPartition {
            topic_id: TopicId::from_slice(&[2; 16]).unwrap(),
            partition: PartitionIndex(3),
        },
    };
    changes.map(|change| Record { place, change }).into()
}

#[test]
fn records_round_trip_in_the_stored_format() {
    let mut lines = String::new();
    for record in records() {
        let (key, value) = encode(&record);
        assert_eq!(decode(&key, value.as_deref()), Ok(Some(record)));
        writeln!(
            lines,
            "{} {}",
            hex::encode(key),
            value.map_or("-".into(), hex::encode)
        )
        .unwrap();
    }
    assert!(lines == FIXTURE, "the format has changed to:\n{lines}");
}

#[test]
fn unknown_kind_is_skipped_and_newer_value_is_refused() {
    let unknown = stored::ShareKey::default().encode_to_vec();
    assert_eq!(decode(&unknown, Some(b"anything")), Ok(None));
    let newer = stored::ShareValue {
        version: 2,
        kind: None,
    };
    let (key, _) = encode(&records()[0]);
    assert_eq!(
        decode(&key, Some(&newer.encode_to_vec())),
        Err(CodecError::Newer(2))
    );
}
