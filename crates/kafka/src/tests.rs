//! Generates requests of every API and version from their shapes, and decodes them with an
//! independent implementation.

use std::assert_matches;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use kafka_protocol::messages::{
    ApiKey, ApiVersionsRequest, ApiVersionsResponse, MetadataRequest, RequestKind, ResponseHeader,
};
use kafka_protocol::protocol::Decodable;
use proptest::prelude::{any, prop_assert_eq, proptest};

use crate::apis::{APIS, Api};
use crate::known::{known_body, known_version};
use crate::request::{MAX_FRAME_BYTES, MAX_PLAIN_FRAME_BYTES, ProtocolError, Request, frame_bytes};
use crate::shape::{Field, HELD_EXTRA_BYTES, HELD_PER_BYTE, Kind, Shape, ShapeError, Walk};
use crate::{fuzz, versions};

#[path = "../../../fuzz/src/mutate.rs"]
mod mutate;

/// Generates a request from a shape. `choices` determines the lengths of its strings and lists.
struct Writer<'a> {
    out: BytesMut,
    version: i16,
    is_compact: bool,
    choices: &'a [u8],
    /// Fixed list lengths, from the outermost list inwards; the last is for all deeper ones. If
    /// `None`, they come from `choices`.
    entries: Option<[usize; 3]>,
    depth: usize,
}

impl<'a> Writer<'a> {
    fn write(shape: &Shape, version: i16, choices: &'a [u8], entries: Option<[usize; 3]>) -> Bytes {
        let mut writer = Self {
            out: BytesMut::new(),
            version,
            is_compact: shape.is_compact(version),
            choices,
            entries,
            depth: 0,
        };
        writer.part(shape.fields);
        writer.out.freeze()
    }

    fn choose(&mut self, below: u8) -> u8 {
        let Some((first, rest)) = self.choices.split_first() else {
            return 0;
        };
        self.choices = rest;
        first % below
    }

    fn part(&mut self, fields: &[Field]) {
        let (version, is_compact) = (self.version, self.is_compact);
        let here = fields.iter().filter(|field| field.is_in(version));
        let (tagged, plain): (Vec<_>, Vec<_>) = here.partition(|field| field.tag.is_some());
        for field in plain {
            self.value(field.kind);
        }
        if !is_compact {
            return;
        }
        let unknown = self.choose(2);
        self.out.put_u8(tagged.len() as u8 + unknown);
        for field in tagged {
            let before = std::mem::take(&mut self.out);
            self.value(field.kind);
            let value = std::mem::replace(&mut self.out, before);
            self.out.put_u8(field.tag.expect("a tagged field") as u8);
            self.varint(value.len());
            self.out.put(value);
        }
        if unknown > 0 {
            self.out.put_slice(&[99, 3, 1, 2, 3]);
        }
    }

    /// Writes a non-default value, because a tagged field with its default would be omitted on
    /// re-encoding.
    fn value(&mut self, kind: Kind) {
        match kind {
            Kind::Fixed(1) => self.out.put_u8(1),
            Kind::Fixed(bytes) => self.out.put_bytes(0x11, bytes),
            Kind::Text => {
                let length = usize::from(self.choose(200));
                if self.is_compact {
                    self.varint(length + 1);
                } else {
                    self.out.put_i16(length as i16);
                }
                self.out.put_bytes(b'a', length);
            }
            Kind::Bytes => {
                let length = self.count(200);
                self.out.put_bytes(0xff, length);
            }
            Kind::Numbers(bytes) => {
                let count = self.count(4);
                self.out.put_bytes(0x11, bytes * count);
            }
            Kind::Texts => (0..self.count(4)).for_each(|_| self.value(Kind::Text)),
            Kind::List(fields) => {
                let count = self.count(4);
                self.depth += 1;
                (0..count).for_each(|_| self.part(fields));
                self.depth -= 1;
            }
            Kind::Part(fields) => self.part(fields),
            Kind::Maybe(fields) => {
                self.out.put_u8(1);
                self.part(fields);
            }
        }
    }

    fn count(&mut self, below: u8) -> usize {
        let count = match self.entries {
            Some(entries) => entries[self.depth.min(entries.len() - 1)],
            None => usize::from(self.choose(below)),
        };
        if self.is_compact {
            self.varint(count + 1);
        } else {
            self.out.put_i32(count as i32);
        }
        count
    }

    fn varint(&mut self, mut value: usize) {
        while value >= 0x80 {
            self.out.put_u8(value as u8 | 0x80);
            value >>= 7;
        }
        self.out.put_u8(value as u8);
    }
}

fn every_version() -> impl Iterator<Item = (&'static Api, i16)> {
    APIS.iter()
        .flat_map(|api| (api.served_from..=api.until).map(move |version| (api, version)))
}

/// Builds a frame without its length prefix.
fn frame(api: &Api, version: i16, body: &[u8]) -> Vec<u8> {
    let mut frame = head(api.key as i16, version);
    frame.extend(b"\0\x04test");
    if api.shape.is_compact(version) {
        frame.push(0);
    }
    frame.extend(body);
    frame
}

fn head(key: i16, version: i16) -> Vec<u8> {
    [
        &key.to_be_bytes()[..],
        &version.to_be_bytes(),
        &7_i32.to_be_bytes(),
    ]
    .concat()
}

proptest! {
    #[test]
    fn shapes_are_those_of_kafkas_schemas(choices in proptest::collection::vec(any::<u8>(), 0..64)) {
        for (api, version) in every_version() {
            let written = Writer::write(api.shape, version, &choices, None);
            let mut walk = Walk::new(&written, version, api.shape);
            prop_assert_eq!(walk.part(api.shape.fields), Ok(()), "{:?} {}", api.key, version);
            prop_assert_eq!(walk.rest().len(), 0, "{:?} {}", api.key, version);

            let known = known_version(api.key, version);
            let expected = Writer::write(api.shape, known, &choices, None);
            let mut rest = known_body(api, version, written.clone()).expect("a valid body");
            let decoded = RequestKind::decode(api.key, &mut rest, known).expect("a request");
            prop_assert_eq!(rest.len(), 0, "{:?} {}", api.key, version);
            let mut again = BytesMut::new();
            decoded.encode(&mut again, known).expect("what was decoded");
            prop_assert_eq!(&again[..], &expected[..], "{:?} {}", api.key, version);

            let end = written.len() * choices.len() / 64;
            if end < written.len() {
                let cut = Walk::new(&written[..end], version, api.shape).part(api.shape.fields);
                prop_assert_eq!(cut.is_err(), true, "{:?} {}", api.key, version);
            }
        }
    }
}

#[test]
fn kafka_w41_fuzzed_requests_use_bounded_memory() {
    let choices: Vec<u8> = (0..64_u8).map(|at| at.wrapping_mul(37)).collect();
    let seeds: Vec<_> = every_version()
        .map(|(api, version)| frame(api, version, &Writer::write(api.shape, version, &choices, None)))
        .collect();
    assert!(
        seeds.iter().all(|seed| fuzz::target(seed)),
        "every seed can be read"
    );
    let mut decoded = 0;
    mutate::run(&seeds, 100_000, |data| {
        let mut is_read = false;
        let used = allocation_counter::measure(|| is_read = fuzz::target(data));
        decoded += usize::from(is_read);
        // The extra 1 is for the copy of the frame that the fuzz target makes.
        let max = (1 + HELD_PER_BYTE) * data.len() + HELD_EXTRA_BYTES;
        assert!(
            used.bytes_max <= max as u64,
            "{} bytes for a frame of {}",
            used.bytes_max,
            data.len()
        );
    });
    assert!(decoded > 1000, "damage leaves some requests readable: {decoded}");
}

#[test]
fn kafka_w41_flood_of_empty_entries_is_refused() {
    const CROWD: u8 = 40;
    // The varint 40 * 2^14 + 1. Compact counts are stored plus one.
    let count = [0x81, 0x80, CROWD];
    let entries = usize::from(CROWD) << 14;
    let groups = [&count[..], &vec![1; entries], &[0, 0]].concat();
    let tagged = [&[1, 0][..], &[0x80, 0x80, CROWD], &[9, 0].repeat(entries)].concat();
    for body in [groups, tagged] {
        let api = Api::serving(ApiKey::DescribeGroups as i16, 5).expect("it is served");
        let frame = frame(api, 5, &body);
        let used = allocation_counter::measure(|| assert!(!fuzz::target(&frame)));
        assert!(used.bytes_max < 2 * frame.len() as u64, "{used:?}");
    }
}

/// Clients name everything they consume in one request, and cannot split it.
#[test]
fn request_may_name_every_partition_of_large_cluster() {
    for (key, version) in [
        (ApiKey::Fetch, 12),
        (ApiKey::ListOffsets, 7),
        (ApiKey::OffsetCommit, 8),
        (ApiKey::OffsetFetch, 7),
    ] {
        let api = Api::serving(key as i16, version).expect("it is served");
        let body = Writer::write(api.shape, version, &[], Some([1, 50_000, 0]));
        assert!(fuzz::target(&frame(api, version, &body)), "{key:?}");
    }
}

#[test]
fn entries_are_counted_unless_malformed_or_too_many() {
    let count = |names: &[u8], most| {
        let mut frame = head(ApiKey::Metadata as i16, 1);
        frame.extend(b"\xff\xff\0\0\0\x02");
        frame.extend(names);
        Request::read(frame.into()).expect("a header").entry_count(most)
    };
    assert_eq!(count(b"\0\x01a\0\x01b", 2), Some(2));
    assert_eq!((count(b"\0\x01a\0\x01b", 1), count(b"\0\x01a", 2)), (None, None));
}

#[test]
fn overlong_name_with_many_partitions_is_refused() {
    let walk = |name_bytes: u16, partitions: u32| {
        let api = Api::serving(ApiKey::OffsetFetch as i16, 5).expect("it is served");
        let mut body = b"\0\x01g\0\0\0\x01".to_vec();
        body.put_u16(name_bytes);
        body.put_bytes(b't', name_bytes.into());
        body.put_u32(partitions);
        body.put_bytes(0, 4 * partitions as usize);
        Walk::new(&body, 5, api.shape).part(api.shape.fields)
    };
    assert_eq!((walk(249, 100_000), walk(30_000, 3)), (Ok(()), Ok(())));
    assert_matches!(walk(30_000, 100), Err(ShapeError::TooMany(_)));
}

#[test]
fn kafka_w41_tiny_request_with_huge_count_is_refused() {
    let request = |count: i32| {
        let mut frame = head(ApiKey::Metadata as i16, 1);
        frame.extend(b"\xff\xff");
        frame.extend(count.to_be_bytes());
        Request::read(frame.into()).expect("a header")
    };
    let refused = request(i32::MAX).decode::<MetadataRequest>();
    let why = ShapeError::TooMany("topics");
    let (key, version) = (ApiKey::Metadata as i16, 1);
    assert_eq!(refused, Err(ProtocolError::Malformed { key, version, why }));
    let all = request(-1)
        .decode::<MetadataRequest>()
        .expect("null means all topics");
    assert_eq!(all.topics, None);
}

#[test]
fn memory_estimate_covers_decoded_request() {
    // Allowance for allocations that are not part of the decoded request: a name in an error
    // message, and the reference count that `Bytes` allocates when the frame is first shared.
    const BESIDES: u64 = 512;
    for (api, version) in every_version() {
        for entries in [[300, 0, 0], [1, 300, 0], [1, 1, 300]] {
            let written = Writer::write(api.shape, version, &[], Some(entries));
            let mut walk = Walk::new(&written, version, api.shape);
            let before = walk.budget();
            if walk.part(api.shape.fields).is_err() {
                continue;
            }
            let known = (before - walk.budget()) as u64;
            let mut body = known_body(api, version, written.clone()).expect("a valid body");
            let used = allocation_counter::measure(|| {
                RequestKind::decode(api.key, &mut body, known_version(api.key, version)).expect("a request");
            });
            assert!(
                used.bytes_max <= known + BESIDES,
                "{:?} {version}: {} bytes, and {known} are known of",
                api.key,
                used.bytes_max
            );
        }
    }
}

#[test]
fn api_table_is_consistent() {
    assert!(APIS.is_sorted_by_key(|api| api.key as i16));
    for api in APIS {
        let known = api.key.valid_versions();
        assert!(
            known.min <= api.served_from && known_version(api.key, api.until) <= known.max,
            "{:?}",
            api.key
        );
        assert!(
            api.announced_from <= api.served_from && api.served_from <= api.until,
            "{:?}",
            api.key
        );
    }
    // Clients that fetch by topic id must be able to look ids up.
    let until = |key: ApiKey| {
        APIS.iter()
            .find(|api| api.key == key)
            .expect("it is served")
            .until
    };
    assert!(until(ApiKey::Fetch) < 13 || until(ApiKey::Metadata) >= 12);
}

/// Up to 2.10, librdkafka checks for exactly these versions, and disables a feature if one is
/// missing (`src/rdkafka_feature.c`).
#[test]
fn kafka_w2_w3_librdkafka_turns_its_features_on() {
    let wanted = [
        (ApiKey::Produce, 0..=0),
        (ApiKey::Produce, 3..=3),
        (ApiKey::Produce, 7..=7),
        (ApiKey::Fetch, 4..=4),
        (ApiKey::Fetch, 10..=10),
        (ApiKey::ListOffsets, 1..=1),
        (ApiKey::FindCoordinator, 0..=0),
        (ApiKey::OffsetCommit, 1..=2),
        (ApiKey::OffsetFetch, 1..=1),
        (ApiKey::JoinGroup, 0..=0),
        (ApiKey::SyncGroup, 0..=0),
        (ApiKey::Heartbeat, 0..=0),
        (ApiKey::LeaveGroup, 0..=0),
        (ApiKey::InitProducerId, 0..=0),
    ];
    let response = versions::response(&ApiVersionsRequest::default(), 0, true);
    for (key, range) in wanted {
        let announced = response
            .api_keys
            .iter()
            .find(|announced| announced.api_key == key as i16);
        let announced = announced.expect("it is announced");
        assert!(
            announced.min_version <= *range.end() && announced.max_version >= *range.start(),
            "{key:?} {range:?}"
        );
    }
}

/// Decodes an ApiVersions response frame, including length prefix and header.
fn read_versions(mut frame: Bytes, version: i16) -> ApiVersionsResponse {
    assert_eq!(frame.get_i32() as usize, frame.len());
    // This response always uses header version 0.
    let header = ResponseHeader::decode(&mut frame, 0).expect("a header");
    assert_eq!(header.correlation_id, 7);
    let response = ApiVersionsResponse::decode(&mut frame, version).expect("an answer");
    assert!(frame.is_empty());
    response
}

#[test]
fn kafka_w4_w5_newer_client_gets_supported_versions() {
    let refused = Request::read(head(ApiKey::ApiVersions as i16, 99).into()).expect_err("a version");
    let frame = versions::unsupported_version_response(&refused).expect("there is an answer");
    let response = read_versions(frame, 0);
    assert_eq!(response.error_code, 35);
    let announced: Vec<_> = response
        .api_keys
        .iter()
        .map(|announced| (announced.api_key, announced.min_version, announced.max_version))
        .collect();
    assert_eq!(announced, [(18, 0, 4)]);

    let refused = Request::read(head(ApiKey::Produce as i16, 2).into()).expect_err("a version");
    assert_eq!(versions::unsupported_version_response(&refused), None);
    assert_eq!(refused.to_string(), "Produce version 2 is not supported");
}

#[test]
fn api_versions_works_in_every_version() {
    let api = Api::serving(ApiKey::ApiVersions as i16, 4).expect("it is served");
    for version in 0..=4 {
        let body: &[u8] = if version >= 3 { b"\x05kcat\x061.7.1\0" } else { b"" };
        let request = Request::read(frame(api, version, body).into()).expect("a header");
        assert_eq!(request.client_id.as_deref(), Some("test"));
        let info = request.info;
        let question: ApiVersionsRequest = request.decode().expect("a question");
        let frame = info.encode_response::<ApiVersionsRequest>(&versions::response(&question, version, true));
        let response = read_versions(frame.expect("an answer of this version"), version);
        assert_eq!((response.error_code, response.api_keys.len()), (0, APIS.len()));
    }
}

#[test]
fn client_software_name_is_validated() {
    let ask = |name: &'static str| {
        let request = ApiVersionsRequest::default()
            .with_client_software_name(crate::StrBytes::from_static_str(name))
            .with_client_software_version(crate::StrBytes::from_static_str("1.0-rc.2"));
        versions::response(&request, 3, true).error_code
    };
    assert_eq!((ask("apache-kafka-java"), ask("x")), (0, 0));
    assert_eq!((ask(""), ask("-x"), ask("x."), ask("a b")), (42, 42, 42, 42));
}

#[test]
fn frame_length_is_validated() {
    let bytes = |bytes: i32, api: ApiKey| {
        let head = [&bytes.to_be_bytes()[..], &(api as i16).to_be_bytes()].concat();
        frame_bytes(head.try_into().expect("six bytes"))
    };
    for (api, max) in [
        (ApiKey::Produce, MAX_FRAME_BYTES),
        (ApiKey::Metadata, MAX_PLAIN_FRAME_BYTES),
    ] {
        assert_eq!(bytes(max as i32, api), Ok(max));
        for wrong in [-1, 0, 7, max as i32 + 1, i32::MAX, i32::MIN] {
            assert_eq!(
                bytes(wrong, api),
                Err(ProtocolError::Length { bytes: wrong, max })
            );
        }
    }
}
