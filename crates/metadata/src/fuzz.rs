//! The crate's fuzz target. It feeds arbitrary bytes to everything that decodes metadata from a
//! disk or a peer.
//!
//! The crate's tests also run it on the committed fixtures of released versions, and on damaged
//! variants of them.

use prost::Message;
use tidelog_proto::internal::v1 as peer;

use crate::codec::{self, Value, command, outcome, raft, record, rpc};
use crate::snapshots::Arrival;
use crate::store::snapshot::SnapshotState;

/// Decodes `data` as every kind of value and message.
pub fn target(data: &[u8]) {
    stored(data);
    let _ = command::from_bytes(data).map(|command| command::to_bytes(&command));
    let _ = outcome::from_bytes(data);
    snapshot(data);
    messages(data);
}

fn stored(data: &[u8]) {
    let Ok(value) = codec::decode(data) else {
        return;
    };
    match value {
        Value::Entry(entry) => {
            let _ = raft::entry_from(entry).map(raft::entry_to);
        }
        Value::Vote(vote) => {
            let _ = raft::vote_to(&raft::vote_from(&vote));
        }
        Value::LogId(id) => {
            let _ = raft::log_id_to(&raft::log_id_from(&id));
        }
        Value::Applied(applied) => {
            let _ = raft::applied_from(applied);
        }
        Value::Record(stored) => {
            let _ = record::from_message(stored);
        }
        _ => {}
    }
}

/// Decodes a snapshot as given, and again with a correct checksum. A peer may send invalid content
/// with a valid checksum.
fn snapshot(data: &[u8]) {
    let _ = SnapshotState::from_bytes(data);
    let mut sealed = SnapshotState::MAGIC.to_vec();
    sealed.extend_from_slice(data.strip_prefix(SnapshotState::MAGIC).unwrap_or(data));
    // Treat the last four bytes as the old checksum, and replace them with the correct checksum.
    if let Some((body, _)) = sealed.split_last_chunk::<4>() {
        let bytes = [body, &crc32c::crc32c(body).to_le_bytes()].concat();
        if let Ok(state) = SnapshotState::from_bytes(&bytes) {
            let again = SnapshotState::from_bytes(&state.to_bytes());
            assert_eq!(
                again.ok(),
                Some(state),
                "a decoded value must survive encoding and decoding"
            );
        }
    }
}

fn messages(data: &[u8]) {
    let _ = peer::AppendEntriesRequest::decode(data).map(rpc::append_from);
    let _ = peer::AppendEntriesResponse::decode(data).map(|message| rpc::appended_from(message, None, None));
    let _ = peer::VoteRequest::decode(data).map(|message| rpc::vote_request_from(&message));
    let _ = peer::VoteResponse::decode(data).map(|message| rpc::voted_from(&message));
    let _ = peer::InstallSnapshotRequest::decode(data).map(|segment| Arrival::default().add(segment));
    let _ = peer::ProposeRequest::decode(data).map(|message| message.command.map(command::from_message));
}

#[cfg(test)]
#[path = "../../../fuzz/src/mutate.rs"]
mod mutate;

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use tidelog_cluster::command::{CreateTopic, DeleteTopic, RegisterBroker};
    use tidelog_cluster::ids::BrokerIncarnation;
    use tidelog_cluster::{Change, ClusterImage, Command, MetadataIndex, decide};
    use tidelog_types::{BrokerEpoch, BrokerId, DirectoryId, TopicId};

    use super::*;
    use crate::codec::security::tests::{alter, edits};
    use crate::raft_types::StoredMembership;

    /// Returns a cluster with one broker, security entries, and a live, a restorable and a purged
    /// topic.
    fn state() -> SnapshotState {
        let broker = BrokerId::new(1).unwrap();
        let commands = [
            Command::RegisterBroker(RegisterBroker {
                broker,
                directory: DirectoryId::from_slice(&[3; 16]).unwrap(),
                peer_address: "b1:7172".to_owned(),
                listeners: Vec::new(),
                supported_level: tidelog_cluster::FeatureLevel::NEWEST,
                rack: None,
            }),
            Command::UnfenceBroker(BrokerIncarnation {
                broker,
                epoch: BrokerEpoch(1),
            }),
            create(2),
            create(3),
            delete(3, false),
            create(4),
            delete(4, true),
            alter(edits()),
        ];
        let mut image = ClusterImage::default();
        image.feature_level = tidelog_cluster::FeatureLevel::NEWEST;
        for (index, command) in (1..).map(MetadataIndex).zip(&commands) {
            let (changes, outcome) = decide(&image, index, command);
            outcome.result.unwrap();
            image.replay(index, &changes);
        }
        SnapshotState {
            last_applied: None,
            membership: StoredMembership::default(),
            image: Arc::new(image),
        }
    }

    fn create(topic: u8) -> Command {
        Command::CreateTopic(CreateTopic {
            name: format!("flights-{topic}").parse().unwrap(),
            topic_id: TopicId::from_slice(&[topic; 16]).unwrap(),
            partitions: Some(2),
            replication_factor: Some(1),
            configs: [("max.message.bytes".to_owned(), "1000".to_owned())].into(),
            placement_start: 0,
            replicas: Vec::new(),
            internal: false,
            creator: None,
        })
    }

    fn delete(topic: u8, at_once: bool) -> Command {
        Command::DeleteTopic(DeleteTopic {
            topic_id: TopicId::from_slice(&[topic; 16]).unwrap(),
            now_ms: 1,
            at_once,
        })
    }

    fn seeds() -> Vec<Vec<u8>> {
        let fixtures = [
            include_str!("../fixtures/commands-v1.hex"),
            include_str!("../fixtures/security-v1.hex"),
            include_str!("../fixtures/access-keys-v1.hex"),
            include_str!("../fixtures/routing-v1.hex"),
            include_str!("../fixtures/bucket-v1.hex"),
            include_str!("../fixtures/value-v1.hex"),
            include_str!("../fixtures/node-v1.hex"),
        ];
        let lines = fixtures.iter().flat_map(|fixture| fixture.lines());
        let state = state();
        let changes = state.image.to_changes();
        let records = changes
            .iter()
            .map(|change| codec::encode(Value::Record(record::to_message(change))));
        lines
            .map(|line| hex::decode(line.trim()).unwrap())
            .chain(records)
            .chain([state.to_bytes()])
            .collect()
    }

    #[test]
    fn no_bytes_make_a_decoder_panic() {
        mutate::run(&seeds(), 500_000, target);
    }

    /// Inconsistent records must be refused before replay, which would panic on them.
    #[test]
    fn inconsistent_snapshot_is_refused() {
        let state = state();
        let changes = state.image.to_changes();
        let topic = |change: &Change| matches!(change, Change::Topic { .. });
        let at = changes.iter().position(topic).unwrap();
        let without = [&changes[..at], &changes[at + 1..]].concat();
        let twice = [&changes[..], &changes[at..=at]].concat();
        let gap = [&changes[..=at], &changes[at + 2..]].concat();
        let purged = Change::TopicPurged {
            topic_id: TopicId::from_slice(&[2; 16]).unwrap(),
            at: MetadataIndex(4),
            erases: true,
        };
        let behind = [&changes[..], std::slice::from_ref(&purged)].concat();
        let before = [&[purged], &changes[..]].concat();
        for changes in [without, twice, gap, behind, before] {
            record::check(&changes).unwrap_err();
        }
        record::check(&changes).unwrap();
    }
}
