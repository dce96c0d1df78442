use tidelog_archive::list;
use tidelog_archive::objects::FailureKind;
use tidelog_types::{
    Abort, BrokerId, ProducerEpoch, ProducerId, ProducerState, RememberedBatch, Sequence, TransactionNumber,
    TransactionTrace,
};

use super::*;
use crate::keys::Keys;
use crate::{fuzz, names, segment};

fn fixture(name: &str) -> Bytes {
    let mut lines = include_str!("../../fixtures/objects-v1.hex").lines();
    let found = lines.find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
    hex::decode(found.unwrap()).unwrap().into()
}

fn example() -> NewSegment<Bytes> {
    let (_, at, earlier) = segment::encode(new_segment(0, 1, 1)).unwrap();
    let mut new = new_segment(4, 1, 1);
    new.footer.levels = list::levels_after(at, &earlier, Offset::ZERO, list::GROUP_SIZE);
    new.footer.position = earlier.size_bytes();
    new.footer.aborts = vec![Abort {
        producer: ProducerId(1),
        from: Offset(5),
        marker: Offset(9),
        later_from: Offset(10),
    }];
    let batch = RememberedBatch {
        base_sequence: Sequence::from_wire(3).unwrap(),
        base_offset: Offset(5),
        last_offset: Offset(6),
        timestamp_ms: 7,
    };
    new.producers = vec![ProducerState {
        id: ProducerId(1),
        epoch: ProducerEpoch(2),
        batches: [batch].into(),
        last_timestamp_ms: 8,
        transaction: TransactionTrace {
            ended: TransactionNumber(4),
            from: Some(Offset(5)),
            marker: Some(Offset(0)),
        },
    }];
    new
}

#[test]
fn segment_equals_its_fixture_and_damage_is_refused() {
    let (parts, at, footer) = segment::encode(example()).unwrap();
    assert_eq!(parts, ["block", "producers", "footer"].map(fixture));
    assert_eq!(segment::decode_footer(fixture("footer")), Ok(footer));
    assert_eq!(
        segment::decode_producers(fixture("producers")),
        Ok(example().producers)
    );
    assert!(segment::verify(at.footer, &fixture("corrupt-footer")).is_err());
    assert!(
        segment::decode_footer(fixture("corrupt-footer"))
            .unwrap_err()
            .contains("out of order")
    );
}

#[test]
fn sealed_fixture_needs_its_name_and_its_key() {
    let keys = Keys::parse(&"01".repeat(32)).unwrap();
    for sealed in ["plain", "encrypted"].map(fixture) {
        assert_eq!(keys.unseal("point", &sealed).unwrap(), "text");
        assert_eq!(
            keys.unseal("other", &sealed).unwrap_err().kind,
            FailureKind::Damaged
        );
    }
    assert_eq!(
        Keys::default()
            .unseal("point", &fixture("encrypted"))
            .unwrap_err()
            .kind,
        FailureKind::Forbidden
    );
}

#[test]
fn names_keep_their_form_and_parse_back() {
    let pack = |edition| ObjectName::Pack {
        cluster: CLUSTER,
        round: 7,
        broker: BrokerId::new(2).unwrap(),
        random: 255,
        edition,
    };
    let in_topic = format!(
        "topics/{}/3/00000000000000000004-00000000000000000008-0000000000000009",
        ID.topic_id
    );
    for (name, path) in [
        (POINT, "points/00000000000000000007-0000000000000008"),
        (pack(0), "packs/00000000000000000007-2-00000000000000ff"),
        (pack(9), "packs/00000000000000000007-2-9-00000000000000ff"),
        (ObjectName::Segment(ID, example().name), &in_topic),
    ] {
        assert_eq!(names::parse(&format!("{CLUSTER}/{path}")), Some(name));
    }
}

#[test]
fn fuzz_target_survives_damaged_fixtures() {
    for bytes in ["block", "producers", "footer", "plain", "encrypted"].map(fixture) {
        for at in 0..bytes.len() {
            fuzz::target(&bytes[..at]);
            for mask in [1, 0x80, 0xff] {
                let mut damaged = bytes.to_vec();
                damaged[at] ^= mask;
                fuzz::target(&damaged);
            }
        }
    }
}
