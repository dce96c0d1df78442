//! This crate's fuzz target. It feeds arbitrary bytes to every decoder in the broker's core.
//!
//! The crate's tests also run it, on the committed fixtures of released versions and on mutations
//! of them.

use prost::Message as _;
use tidelog_proto::internal::v1 as peer;
use tidelog_proto::v1;
use tidelog_types::{BrokerEpoch, BrokerId, Refusal};

use crate::replication::wire;

pub use crate::service::log::plain::fuzz::round_trip;

/// Decodes `data` as every kind of record and message.
pub fn target(data: &[u8]) {
    crate::group::codec::fuzz::target(data);
    crate::service::log::plain::fuzz::target(data);
    crate::service::login::sigv4::fuzz::target(data);
    crate::points::fuzz_target(data);
    crate::share::fuzz_records(data);
    crate::share::fuzz_calls(data);
    crate::transaction::fuzz_records(data);
    replication(data);
    if let Ok(error) = v1::Error::decode(data) {
        let error = Refusal::from(error);
        assert_eq!(Refusal::from(v1::Error::from(error.clone())), error);
    }
}

fn replication(data: &[u8]) {
    let peer = wire::Peer {
        broker: BrokerId::new(1).expect("1 is above 0"),
        broker_epoch: BrokerEpoch(1),
    };
    if let Ok(fetch) = peer::ReplicaFetch::decode(data) {
        let _ = wire::partition(&fetch.topic_id, fetch.partition);
        let _ = wire::follower_fetch(peer, &fetch);
    }
    if let Ok(durable) = peer::ReplicaDurable::decode(data) {
        let _ = wire::follower_durable(peer, &durable);
    }
    if let Ok(fetched) = peer::ReplicaFetched::decode(data) {
        let _ = wire::fetched(fetched.result, fetched.is_evicted);
    }
}

#[cfg(test)]
#[path = "../../../fuzz/src/mutate.rs"]
pub(crate) mod mutate;

#[cfg(test)]
mod tests {
    use super::*;

    /// Encodes a fixture line as input for the group fuzz target: key length, key, value.
    fn group_record(line: &str) -> Vec<u8> {
        let fields: Vec<&str> = line.split(' ').collect();
        let key = hex::decode(fields[1]).unwrap();
        let value = if fields[2] == "-" {
            Vec::new()
        } else {
            hex::decode(fields[2]).unwrap()
        };
        [&[key.len() as u8][..], &key, &value].concat()
    }

    fn messages() -> [Vec<u8>; 3] {
        [
            peer::ReplicaFetch {
                topic_id: vec![2; 16].into(),
                fetch_offset: 4,
                last_fetched_epoch: Some(1),
                ..peer::ReplicaFetch::default()
            }
            .encode_to_vec(),
            peer::ReplicaFetched {
                topic_id: vec![2; 16].into(),
                result: Some(peer::replica_fetched::Result::LogStartOffset(4)),
                ..peer::ReplicaFetched::default()
            }
            .encode_to_vec(),
            v1::Error {
                code: 6,
                message: "no; wait".to_owned(),
                leader: Some(v1::Leader::default()),
                records: vec![3],
                end_offset: Some(4),
                advice: Some("wait".to_owned()),
                outcome_unknown: true,
                retriable: Some(true),
            }
            .encode_to_vec(),
        ]
    }

    #[test]
    fn decoders_never_panic() {
        let fixtures = [
            include_str!("group/fixtures/offsets-v1.txt"),
            include_str!("group/fixtures/offsets-v1-classic.txt"),
            include_str!("group/fixtures/offsets-v1-corrupt.txt"),
        ];
        let batches = [
            include_bytes!("../../record/tests/fixtures/ours/plain.batch").to_vec(),
            include_bytes!("../../record/tests/fixtures/ours/zstd.batch").to_vec(),
        ];
        let records = fixtures
            .iter()
            .flat_map(|fixture| fixture.lines())
            .filter(|line| !line.is_empty())
            .map(group_record);
        let seeds: Vec<_> = records.chain(messages()).chain(batches).collect();
        mutate::run(&seeds, 300_000, target);
    }
}
