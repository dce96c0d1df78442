//! The Groups service: consumer groups over gRPC.

pub(crate) mod convert;
mod pages;
mod session;
#[cfg(test)]
mod tests;

use std::time::Duration;

use futures::StreamExt as _;
use tidelog_broker::service::groups::{GroupService, MAX_REPLICATION_WAIT, ReplicaLog, StateLog};
use tidelog_broker::service::{Caller, client_id};
use tidelog_proto::v1;
use tidelog_proto::v1::groups_server::Groups;
use tidelog_types::limits::MAX_PARTITIONS_PER_REQUEST;
use tidelog_types::{ErrorCode, Refusal};
use tokio_util::task::TaskTracker;
use tonic::{Request, Response, Status, Streaming};

use super::callers::Callers;
use super::cost::Cost;
use super::deadline;
use super::refusals::{malformed, refusal, respond};
use session::{Events, Member};

/// Maximum number of groups in one FindCoordinator request.
const MAX_GROUPS_PER_REQUEST: usize = 1_000;

/// The Groups service of one client listener. Responses contain that listener's addresses.
pub(crate) struct GroupsApi<L = ReplicaLog> {
    service: GroupService<L>,
    callers: Callers,
    tasks: TaskTracker,
}

impl<L> Clone for GroupsApi<L> {
    fn clone(&self) -> Self {
        Self {
            service: self.service.clone(),
            callers: self.callers.clone(),
            tasks: self.tasks.clone(),
        }
    }
}

impl<L: StateLog> GroupsApi<L> {
    /// Creates the service for one listener.
    pub(crate) fn new(service: GroupService<L>, callers: Callers, tasks: TaskTracker) -> Self {
        Self {
            service,
            callers,
            tasks,
        }
    }

    fn refusal(&self, caller: &Caller, error: Refusal) -> v1::Error {
        refusal(caller, &self.service.image(), error)
    }

    fn coordinator(&self, caller: &Caller, group: &str) -> Result<v1::Leader, Refusal> {
        let group = convert::group_id(group)?;
        let (broker, epoch) = self.service.coordinator(caller, &group)?;
        Ok(v1::Leader {
            broker_id: broker.get(),
            leader_epoch: epoch.0,
            address: caller.listener.address(&self.service.image(), broker),
        })
    }

    async fn do_commit(
        &self,
        caller: &Caller,
        request: v1::CommitRequest,
        within: Duration,
    ) -> Result<v1::CommitResponse, Refusal> {
        let group = convert::group_id(&request.group_id)?;
        let member = convert::member(&request.member_id, request.member_epoch)?;
        let offsets = convert::offsets_to_commit(request.offsets)?;
        let commit = self.service.commit(caller, &group, member, None, offsets);
        let failures = self.service.committed(&group, commit.await?, within).await?;
        Ok(v1::CommitResponse {
            error: None,
            failures: failures.into_iter().map(convert::failure).collect(),
        })
    }

    async fn do_offsets(
        &self,
        caller: &Caller,
        request: v1::OffsetsRequest,
    ) -> Result<v1::OffsetsResponse, Refusal> {
        let group = convert::group_id(&request.group_id)?;
        let member = convert::member(&request.member_id, request.member_epoch)?;
        let wanted = match request.partitions {
            all if all.is_empty() => None,
            some => Some(convert::partitions(some, MAX_PARTITIONS_PER_REQUEST)?),
        };
        let is_named = wanted.is_some();
        let mut offsets = self.service.offsets(caller, group, member, wanted).await?;
        if let Some((_, refused)) = offsets.refused_topics.pop() {
            return Err(refused);
        }
        if request.stable && !offsets.unstable.is_empty() {
            let text = "an open transaction may still change the group's offsets";
            return Err(
                Refusal::new(ErrorCode::UnstableOffsetCommit, text).with_advice("retry when it has ended")
            );
        }
        if is_named {
            offsets = offsets.without_beginnings();
        }
        pages::offsets(offsets, &self.service.topics(), request.page)
    }

    async fn do_list(
        &self,
        caller: &Caller,
        page: v1::PageRequest,
    ) -> Result<v1::ListGroupsResponse, Refusal> {
        let after = match page.token.as_str() {
            "" => None,
            token => Some(convert::group_id(token)?),
        };
        let size = (page.size != 0).then_some(page.size as usize);
        let (groups, more) = self.service.list(caller, after, size).await?;
        let next_token = match groups.last() {
            Some(last) if more => last.group.to_string(),
            _ => String::new(),
        };
        Ok(v1::ListGroupsResponse {
            error: None,
            groups: groups.into_iter().map(convert::summary).collect(),
            next_token,
        })
    }

    async fn do_describe(
        &self,
        caller: &Caller,
        group: &str,
        page: Option<v1::PageRequest>,
    ) -> Result<v1::DescribeGroupResponse, Refusal> {
        let id = convert::group_id(group)?;
        let description = self.service.describe(caller, &id).await?;
        pages::description(group, description, &self.service.topics(), page)
    }
}

impl<L: StateLog> Groups for GroupsApi<L> {
    type SessionStream = Events;

    async fn find_coordinator(
        &self,
        request: Request<v1::FindCoordinatorRequest>,
    ) -> Result<Response<v1::FindCoordinatorResponse>, Status> {
        let caller = self.callers.of(&request);
        let group_ids = request.into_inner().group_ids;
        if group_ids.len() > MAX_GROUPS_PER_REQUEST {
            return Err(malformed(format!(
                "the request names {} groups, but at most {MAX_GROUPS_PER_REQUEST} are allowed; split the \
                 request",
                group_ids.len()
            )));
        }
        let coordinators = group_ids.into_iter().map(|group_id| {
            let (error, coordinator) = match self.coordinator(&caller, &group_id) {
                Ok(leader) => (None, Some(leader)),
                Err(error) => (Some(error.into()), None),
            };
            v1::Coordinator {
                group_id,
                error,
                coordinator,
            }
        });
        Ok(Response::new(v1::FindCoordinatorResponse {
            coordinators: coordinators.collect(),
        }))
    }

    async fn session(
        &self,
        request: Request<Streaming<v1::SessionRequest>>,
    ) -> Result<Response<Events>, Status> {
        let mut caller = self.callers.of(&request);
        let (cost, mut requests) = (Cost::of(&request), request.into_inner());
        let first = requests.message().await?.and_then(|message| message.request);
        let Some(v1::session_request::Request::Join(join)) = first else {
            return Err(malformed(
                "the first request on a group session stream must be a Join",
            ));
        };
        if !join.client_id.is_empty() {
            caller.client_id = client_id(&join.client_id);
        }
        let regex = join.subscription.as_ref().and_then(|own| own.topic_regex.clone());
        let decoding = self.service.compile(&caller, regex, move || convert::join(join));
        let joined = match decoding.await {
            Ok(join) => {
                let (group, subscription) = (join.group.clone(), join.subscription.clone());
                let stream = self.service.join(&caller, join).await;
                stream.map(|stream| (group, subscription, stream))
            }
            Err(error) => Err(error),
        };
        Ok(Response::new(match joined {
            Ok((group, subscription, stream)) => {
                let member = Member::new(self.service.clone(), caller, group);
                member.serve(stream, subscription, requests, cost, &self.tasks)
            }
            Err(error) => {
                let ended = session::ended(self.refusal(&caller, error));
                futures::stream::iter([Ok(ended)]).boxed()
            }
        }))
    }

    async fn commit(
        &self,
        request: Request<v1::CommitRequest>,
    ) -> Result<Response<v1::CommitResponse>, Status> {
        let caller = self.callers.of(&request);
        let within = deadline::within(request.metadata(), MAX_REPLICATION_WAIT);
        let answer = self.do_commit(&caller, request.into_inner(), within).await;
        Ok(respond(answer.map_err(|error| self.refusal(&caller, error))))
    }

    async fn offsets(
        &self,
        request: Request<v1::OffsetsRequest>,
    ) -> Result<Response<v1::OffsetsResponse>, Status> {
        let caller = self.callers.of(&request);
        let answer = self.do_offsets(&caller, request.into_inner()).await;
        Ok(respond(answer.map_err(|error| self.refusal(&caller, error))))
    }

    async fn list(
        &self,
        request: Request<v1::ListGroupsRequest>,
    ) -> Result<Response<v1::ListGroupsResponse>, Status> {
        let caller = self.callers.of(&request);
        let page = request.into_inner().page.unwrap_or_default();
        let answer = self.do_list(&caller, page).await;
        Ok(respond(answer.map_err(|error| self.refusal(&caller, error))))
    }

    async fn describe(
        &self,
        request: Request<v1::DescribeGroupRequest>,
    ) -> Result<Response<v1::DescribeGroupResponse>, Status> {
        let caller = self.callers.of(&request);
        let request = request.into_inner();
        let answer = self.do_describe(&caller, &request.group_id, request.page).await;
        Ok(Response::new(answer.unwrap_or_else(|error| {
            v1::DescribeGroupResponse {
                error: Some(self.refusal(&caller, error)),
                group_id: request.group_id,
                ..Default::default()
            }
        })))
    }

    async fn delete(
        &self,
        request: Request<v1::DeleteGroupRequest>,
    ) -> Result<Response<v1::DeleteGroupResponse>, Status> {
        let caller = self.callers.of(&request);
        let within = deadline::within(request.metadata(), MAX_REPLICATION_WAIT);
        let group = request.into_inner().group_id;
        let deleted = match convert::group_id(&group) {
            Ok(id) => self.service.delete(&caller, &id, within).await,
            Err(error) => Err(error),
        };
        let error = deleted.err().map(|error| self.refusal(&caller, error));
        Ok(Response::new(v1::DeleteGroupResponse { error }))
    }
}
