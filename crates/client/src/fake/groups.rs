//! The fake brokers' Groups service. Members' session streams are handed to the test, which
//! responds on them. Commits are stored in the model.

use futures::StreamExt;
use tidelog_proto::v1;
use tidelog_proto::v1::groups_server::Groups;
use tidelog_types::ErrorCode;
use tokio::sync::mpsc;
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::{Request, Response, Status, Streaming};

use super::broker::{Broker, ResponseStream};
use super::model::{Model, refusal};
use super::partition::Leadership;
use super::session::{FakeSession, keys};

impl Groups for Broker {
    type SessionStream = ResponseStream<v1::SessionEvent>;

    async fn find_coordinator(
        &self,
        request: Request<v1::FindCoordinatorRequest>,
    ) -> Result<Response<v1::FindCoordinatorResponse>, Status> {
        self.until_thawed().await;
        let model = self.model.read();
        let led = Leadership {
            by: model.coordinator,
            epoch: 1,
        };
        let coordinator = |group_id| v1::Coordinator {
            group_id,
            error: None,
            coordinator: Some(model.leader(led)),
        };
        let groups = request.into_inner().group_ids;
        Ok(Response::new(v1::FindCoordinatorResponse {
            coordinators: groups.into_iter().map(coordinator).collect(),
        }))
    }

    async fn session(
        &self,
        request: Request<Streaming<v1::SessionRequest>>,
    ) -> Result<Response<Self::SessionStream>, Status> {
        let mut incoming = request.into_inner();
        let first = incoming.message().await?.and_then(|message| message.request);
        let Some(v1::session_request::Request::Join(join)) = first else {
            return Err(Status::invalid_argument("a Join comes first"));
        };
        let (events, event_rx) = mpsc::unbounded_channel();
        let (to_test, requests) = mpsc::unbounded_channel();
        tokio::spawn(async move {
            while let Ok(Some(message)) = incoming.message().await {
                if to_test.send(message.request.expect("a request")).is_err() {
                    break;
                }
            }
        });
        let _ = self.sessions.send(FakeSession {
            broker: self.id,
            join,
            requests,
            events,
        });
        Ok(Response::new(UnboundedReceiverStream::new(event_rx).boxed()))
    }

    async fn commit(
        &self,
        request: Request<v1::CommitRequest>,
    ) -> Result<Response<v1::CommitResponse>, Status> {
        self.until_thawed().await;
        let request = request.into_inner();
        let refused = self.model.change(|model| commit(model, self.id, request));
        Ok(Response::new(v1::CommitResponse {
            error: refused.err().map(refusal),
            failures: Vec::new(),
        }))
    }

    async fn offsets(
        &self,
        request: Request<v1::OffsetsRequest>,
    ) -> Result<Response<v1::OffsetsResponse>, Status> {
        let request = request.into_inner();
        let wanted = keys(&request.partitions);
        super::broker::check_count(wanted.len())?;
        let added = v1::TopicPartitions {
            topic: "t".to_owned(),
            partitions: self.model.read().added.clone(),
            ..Default::default()
        };
        let (offsets, next_token) = self.model.change(|model| {
            let committed = model.committed.iter();
            let committed = committed.filter(|(key, _)| wanted.is_empty() || wanted.contains(key));
            let committed = committed.map(|(key, offset)| v1::CommittedOffset {
                topic: key.0.clone(),
                partition: key.1,
                offset: *offset,
                ..Default::default()
            });
            let committed = committed.collect();
            model.page(committed, request.page)
        });
        Ok(Response::new(v1::OffsetsResponse {
            offsets,
            from_log_start: vec![added],
            next_token,
            ..Default::default()
        }))
    }

    unserved! {
        list(ListGroupsRequest) -> ListGroupsResponse;
        describe(DescribeGroupRequest) -> DescribeGroupResponse;
        delete(DeleteGroupRequest) -> DeleteGroupResponse;
    }
}

fn commit(model: &mut Model, broker: u32, request: v1::CommitRequest) -> Result<(), ErrorCode> {
    model.received.commits.push(request.clone());
    if let Some(code) = model.faults.next_commits.pop_front() {
        return Err(code);
    }
    if request.member_epoch < model.faults.commit_epoch {
        return Err(ErrorCode::StaleMemberEpoch);
    }
    if model.coordinator != broker {
        return Err(ErrorCode::NotCoordinator);
    }
    for offset in request.offsets {
        let event = format!("commit {}-{}@{}", offset.topic, offset.partition, offset.offset);
        model.events.push(event);
        let key = (offset.topic, offset.partition);
        model.committed.insert(key, offset.offset);
    }
    Ok(())
}
