//! `fixtures/offsets-v1.txt` holds every record type as version 1 wrote it, one per line: name,
//! then key and value in hex. Never edit it; add a file for a new version or record type.

use tidelog_group::{ClassicMember, ClassicProtocol, ClassicValue};
use tidelog_types::TopicId;

use super::*;

const FIXTURE: &str = include_str!("../fixtures/offsets-v1.txt");
const CLASSIC: &str = include_str!("../fixtures/offsets-v1-classic.txt");
const CORRUPT: &str = include_str!("../fixtures/offsets-v1-corrupt.txt");

fn topic(n: u8) -> TopicId {
    TopicId::from_slice(&[n; 16]).unwrap()
}

fn set(of: &[(u8, u32)]) -> Partitions {
    let partition = |(t, p): &(u8, u32)| TopicIdPartition {
        topic_id: topic(*t),
        partition: PartitionIndex(*p),
    };
    Arc::new(of.iter().map(partition).collect())
}

fn samples() -> Vec<(&'static str, Record)> {
    let group: GroupId = "inventory".parse().unwrap();
    let member: MemberId = "m-1".parse().unwrap();
    let subscription = Subscription::restored(
        ["orders".parse().unwrap()].into(),
        Some("eu-.*".to_owned()),
        tidelog_group::AssignorName::Range,
    );
    let value = MemberValue {
        instance_id: Some("till-7".parse().unwrap()),
        subscription,
        client_id: "billing".to_owned(),
        client_host: "10.0.0.7".to_owned(),
        max_poll_interval: Duration::from_mins(5),
        uses_lease: false,
    };
    let current = CurrentAssignment {
        epoch: MemberEpoch(3),
        previous_epoch: MemberEpoch(2),
        assigned: set(&[(1, 0), (1, 2), (2, 300)]),
        revoking: set(&[(1, 1)]),
    };
    let committed = CommittedOffset {
        offset: Offset(1_234_567_890_123),
        is_beginning: false,
        is_copy: false,
        is_observed: false,
        moved_ms: None,
        leader_epoch: Some(LeaderEpoch(4)),
        metadata: "note".to_owned(),
        committed_ms: 1_700_000_000_000,
    };
    let empty = GroupValue {
        epoch: GroupEpoch(9),
        assignor: tidelog_group::AssignorName::Uniform,
        empty_since_ms: Some(5),
        is_assignment_due: false,
        created_ms: 0,
    };
    let partition = TopicIdPartition {
        topic_id: topic(1),
        partition: PartitionIndex(7),
    };
    vec![
        (
            "group",
            Record::Group {
                group: group.clone(),
                value: Some(empty),
            },
        ),
        (
            "group-gone",
            Record::Group {
                group: group.clone(),
                value: None,
            },
        ),
        (
            "member",
            Record::Member {
                group: group.clone(),
                member: member.clone(),
                value: Some(Arc::new(value)),
            },
        ),
        (
            "target",
            Record::Target {
                group: group.clone(),
                member: member.clone(),
                value: Some(set(&[(1, 0)])),
            },
        ),
        (
            "current",
            Record::Current {
                group: group.clone(),
                member,
                value: Some(Arc::new(current)),
            },
        ),
        (
            "offset",
            Record::Offset {
                group: group.clone(),
                partition,
                value: Some(committed),
            },
        ),
        (
            "offset-gone",
            Record::Offset {
                group,
                partition,
                value: None,
            },
        ),
    ]
}

fn classic_samples() -> Vec<(&'static str, Record)> {
    let group: GroupId = "inventory".parse().unwrap();
    let member: MemberId = "m-1".parse().unwrap();
    let value = ClassicMember {
        instance_id: Some("till-7".parse().unwrap()),
        client_id: "billing".to_owned(),
        client_host: "10.0.0.7".to_owned(),
        session_timeout: Duration::from_secs(45),
        rebalance_timeout: Duration::from_mins(5),
        protocols: vec![ClassicProtocol {
            name: "range".into(),
            metadata: Arc::from(&b"wants orders"[..]),
        }],
    };
    let classic = ClassicValue {
        generation: 7,
        protocol_type: "consumer".into(),
        protocol: Some("range".into()),
        leader: Some(member.clone()),
        members: [(member, (Arc::new(value), Arc::from(&b"has orders"[..])))].into(),
        topic_ids: Arc::default(),
    };
    vec![
        (
            "classic",
            Record::Classic {
                group: group.clone(),
                value: Some(Arc::new(classic)),
            },
        ),
        ("classic-gone", Record::Classic { group, value: None }),
    ]
}

fn lines(fixture: &str) -> impl Iterator<Item = (&str, Vec<u8>, Option<Vec<u8>>)> {
    fixture.lines().filter(|line| !line.is_empty()).map(|line| {
        let fields: Vec<&str> = line.split(' ').collect();
        let value = (fields[2] != "-").then(|| hex::decode(fields[2]).unwrap());
        (fields[0], hex::decode(fields[1]).unwrap(), value)
    })
}

/// Asserts that each sample encodes to its fixture line and decodes from it.
fn assert_matches_fixture(samples: &[(&str, Record)], fixture: &str) {
    let rendered: Vec<String> = samples
        .iter()
        .map(|(name, record)| {
            let (key, value) = encode(record);
            format!(
                "{name} {} {}",
                hex::encode(&key),
                value.map_or("-".to_owned(), hex::encode)
            )
        })
        .collect();
    assert_eq!(rendered.join("\n") + "\n", fixture);
    for ((name, record), (line, key, value)) in samples.iter().zip(lines(fixture)) {
        assert_eq!(*name, line);
        assert_eq!(decode(&key, value.as_deref()), Ok(Some(record.clone())), "{name}");
    }
}

#[test]
fn version_1_records_match_fixture() {
    assert_matches_fixture(&samples(), FIXTURE);
}

#[test]
fn classic_group_records_match_fixture() {
    assert_matches_fixture(&classic_samples(), CLASSIC);
}

#[test]
fn assignment_due_flag_round_trips() {
    let record = Record::Group {
        group: "inventory".parse().unwrap(),
        value: Some(GroupValue {
            epoch: GroupEpoch(9),
            assignor: tidelog_group::AssignorName::Uniform,
            empty_since_ms: None,
            is_assignment_due: true,
            created_ms: 7,
        }),
    };
    let (key, value) = encode(&record);
    assert_eq!(decode(&key, value.as_deref()), Ok(Some(record)));
}

#[test]
fn lease_flag_round_trips() {
    let with_lease = |(_, mut record)| {
        let Record::Member {
            value: Some(value), ..
        } = &mut record
        else {
            return None;
        };
        Arc::make_mut(value).uses_lease = true;
        Some(record)
    };
    let record = samples().into_iter().find_map(with_lease).unwrap();
    let (key, value) = encode(&record);
    assert!(value.as_ref().unwrap().ends_with(&[8 << 3, 1]), "field 8");
    assert_eq!(decode(&key, value.as_deref()), Ok(Some(record)));
}

#[test]
fn marks_of_a_commit_round_trip() {
    let record = Record::Offset {
        group: "inventory".parse().unwrap(),
        partition: TopicIdPartition {
            topic_id: topic(1),
            partition: PartitionIndex(7),
        },
        value: Some(CommittedOffset {
            offset: Offset::ZERO,
            is_beginning: true,
            is_copy: false,
            is_observed: true,
            moved_ms: Some(3),
            leader_epoch: None,
            metadata: String::new(),
            committed_ms: 5,
        }),
    };
    let (key, value) = encode(&record);
    assert_eq!(decode(&key, value.as_deref()), Ok(Some(record)));
}

#[test]
fn corrupt_records_fail_to_decode() {
    let mut count = 0;
    for (name, key, value) in lines(CORRUPT) {
        let error = decode(&key, value.as_deref()).expect_err(name);
        assert_eq!(
            matches!(error, CodecError::Newer(_)),
            name == "newer-version",
            "{name}: {error}"
        );
        count += 1;
    }
    assert!(count >= 4);
}

#[test]
fn unknown_record_type_is_skipped() {
    let key = stored::OffsetsKey {
        group_id: "g".to_owned(),
        kind: None,
    }
    .encode_to_vec();
    let unknown: Vec<u8> = key.iter().copied().chain([0x7a, 0x00]).collect();
    assert_eq!(decode(&unknown, Some(&[])), Ok(None));
}

#[test]
fn pending_offset_keeps_its_stored_form() {
    const KEY: &str = "0a016742160a100101010101010101010101010101010110021807";
    const VALUE: &str = "080142080a02080510031804";
    let record = |value| Record::Pending {
        group: "g".parse().unwrap(),
        partition: TopicIdPartition {
            topic_id: TopicId::from_slice(&[1; 16]).unwrap(),
            partition: PartitionIndex(2),
        },
        producer: ProducerId(7),
        value,
    };
    let pending = record(Some(PendingOffset {
        number: TransactionNumber(3),
        order: 4,
        offset: CommittedOffset {
            offset: Offset(5),
            is_beginning: false,
            is_copy: false,
            is_observed: false,
            moved_ms: None,
            leader_epoch: None,
            metadata: String::new(),
            committed_ms: 0,
        },
    }));
    let (key, value) = encode(&pending);
    assert_eq!(
        (hex::encode(&key), value.as_ref().map(hex::encode)),
        (KEY.to_owned(), Some(VALUE.to_owned()))
    );
    assert_eq!(decode(&key, value.as_deref()), Ok(Some(pending)));
    assert_eq!(decode(&key, None), Ok(Some(record(None))));
}

#[test]
fn creator_keeps_its_stored_form() {
    let record = Record::Creator {
        group: "g".parse().unwrap(),
        value: "ada".parse().ok(),
    };
    let (key, value) = (&b"\x0a\x01g\x4a\x00"[..], &b"\x08\x01\x4a\x03ada"[..]);
    assert_eq!(
        encode(&record),
        (Bytes::from_static(key), Some(Bytes::from_static(value)))
    );
    assert_eq!(decode(key, Some(value)), Ok(Some(record)));
}

#[test]
fn topic_use_keeps_its_stored_form() {
    const KEY: &str = "0a0167520174";
    const VALUE: &str = "0801523a0a1001010101010101010101010101010101100218012001280532080a047472696d1003\
                         38064210020202020202020202020202020202024807";
    let record = |value| Record::Topic {
        group: "g".parse().unwrap(),
        topic: "t".parse().unwrap(),
        value,
    };
    let used = record(Some(Arc::new(TopicUse {
        topic_id: topic(1),
        older_partitions: 2,
        is_subscribed: true,
        has_committed: true,
        used_ms: 5,
        skipped: [("trim".to_owned(), 3)].into_iter().collect(),
        lost_ms: Some(6),
        deleted: Some((topic(2), 7)),
    })));
    let samples = [("used", used), ("gone", record(None))];
    assert_matches_fixture(&samples, &format!("used {KEY} {VALUE}\ngone {KEY} -\n"));
}

#[test]
fn topic_ids_of_a_classic_group_round_trip() {
    let (_, mut record) = classic_samples().remove(0);
    if let Record::Classic {
        value: Some(value), ..
    } = &mut record
    {
        let ids = [("orders", Some(topic(1))), ("deleted", None)];
        Arc::make_mut(value).topic_ids = Arc::new(ids.map(|(name, id)| (name.parse().unwrap(), id)).into());
    }
    let (key, value) = encode(&record);
    assert_eq!(decode(&key, value.as_deref()), Ok(Some(record)));
}
