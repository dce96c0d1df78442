//! The coordinator's side of a member's stream, driven by the test.

use std::assert_matches;

use tidelog_proto::v1;
use tidelog_proto::v1::session_event::Event;
use tidelog_proto::v1::session_request::Request;
use tidelog_types::ErrorCode;
use tokio::sync::mpsc;
use tonic::Status;

use super::model::{Key, refusal};
use super::records::topic_id;
use super::{TOPIC, within};

const HEARTBEAT_INTERVAL_MS: u32 = 20;
/// Long enough for a test that responds to no heartbeat.
const LEASE_MS: u32 = 45_000;

/// A fake coordinator session. Dropping it ends the stream.
#[derive(Debug)]
pub(crate) struct FakeSession {
    pub(crate) broker: u32,
    pub(crate) join: v1::Join,
    pub(super) requests: mpsc::UnboundedReceiver<Request>,
    pub(super) events: mpsc::UnboundedSender<Result<v1::SessionEvent, Status>>,
}

impl FakeSession {
    pub(crate) fn joined(&self, epoch: u32) {
        self.joined_for(epoch, 45_000);
    }

    /// Admits the member with the given session timeout.
    pub(crate) fn joined_for(&self, epoch: u32, session_timeout_ms: u32) {
        self.send(Event::Joined(v1::Joined {
            member_id: self.join.member_id.clone(),
            member_epoch: epoch,
            heartbeat_interval_ms: HEARTBEAT_INTERVAL_MS,
            session_timeout_ms,
            lease_ms: Some(session_timeout_ms),
        }));
    }

    /// Assigns partitions of [`TOPIC`].
    pub(crate) fn assign(&self, version: u64, epoch: u32, partitions: &[u32]) {
        let assigned = v1::TopicPartitions {
            topic: TOPIC.to_owned(),
            topic_id: bytes::Bytes::copy_from_slice(topic_id(TOPIC).as_bytes()),
            partitions: partitions.to_vec(),
        };
        self.send(Event::Assignment(v1::Assignment {
            version,
            member_epoch: epoch,
            partitions: vec![assigned],
            unknown_topics: Vec::new(),
        }));
    }

    /// Responds to the next heartbeat with this lease.
    pub(crate) async fn renew(&mut self, member_epoch: u32, lease_ms: Option<u32>) {
        let request = within(self.requests.recv()).await;
        assert_matches!(request, Some(Request::Heartbeat(_)));
        self.send(Event::Heartbeat(v1::HeartbeatAnswer {
            member_epoch,
            lease_ms,
        }));
    }

    pub(crate) fn end(self, code: ErrorCode) {
        self.send(Event::Ended(refusal(code)));
    }

    fn send(&self, event: Event) {
        let _ = self.events.send(Ok(v1::SessionEvent { event: Some(event) }));
    }

    /// Returns the next message that is not a heartbeat, and responds to heartbeats meanwhile.
    async fn next(&mut self) -> Option<Request> {
        loop {
            match self.requests.recv().await? {
                Request::Heartbeat(heartbeat) => self.send(Event::Heartbeat(v1::HeartbeatAnswer {
                    member_epoch: self.join.member_epoch.max(heartbeat.member_epoch),
                    lease_ms: Some(LEASE_MS),
                })),
                other => return Some(other),
            }
        }
    }

    /// Expects a Revoked message. Returns its assignment version and the partitions that are still
    /// owned.
    pub(crate) async fn revoked(&mut self) -> (u64, Vec<Key>) {
        match within(self.next()).await {
            Some(Request::Revoked(revoked)) => (revoked.assignment_version, keys(&revoked.owned)),
            other => panic!("Revoked was expected, and not {other:?}"),
        }
    }

    /// Expects a Leave message and ends the stream. Returns true if the member keeps its instance
    /// id.
    pub(crate) async fn expect_leave(mut self) -> bool {
        match within(self.next()).await {
            Some(Request::Leave(leave)) => leave.keep_instance,
            other => panic!("Leave was expected, and not {other:?}"),
        }
    }

    /// Responds to heartbeats until the stream ends.
    pub(crate) fn keep_alive(mut self) {
        tokio::spawn(async move { while self.next().await.is_some() {} });
    }
}

pub(super) fn keys(proto: &[v1::TopicPartitions]) -> Vec<Key> {
    let of_topic = |proto: &v1::TopicPartitions| {
        let topic = proto.topic.clone();
        let numbers = proto.partitions.clone();
        numbers.into_iter().map(move |index| (topic.clone(), index))
    };
    proto.iter().flat_map(of_topic).collect()
}
