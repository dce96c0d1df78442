//! Encoding of Raft messages between the metadata nodes.

use openraft::raft::{AppendEntriesRequest, AppendError, VoteRequest, VoteResponse};
use tidelog_proto::internal::v1 as pb;
use tidelog_proto::internal::v1::append_entries_response::{Conflict, Result as Kind, Success};

use super::DecodeError;
use super::raft::{entry_from, entry_to, log_id_from, log_id_to, required_vote, vote_from, vote_to};
use crate::raft_types::{AppendResult, LogId, TypeConfig};

pub(crate) fn append_to(to_node: u64, request: AppendEntriesRequest<TypeConfig>) -> pb::AppendEntriesRequest {
    pb::AppendEntriesRequest {
        to_node,
        vote: Some(vote_to(&request.vote)),
        prev_log_id: request.prev_log_id.as_ref().map(log_id_to),
        entries: request.entries.into_iter().map(entry_to).collect(),
        leader_commit: request.leader_commit.as_ref().map(log_id_to),
    }
}

pub(crate) fn append_from(
    message: pb::AppendEntriesRequest,
) -> Result<AppendEntriesRequest<TypeConfig>, DecodeError> {
    Ok(AppendEntriesRequest {
        vote: required_vote(message.vote.as_ref())?,
        prev_log_id: message.prev_log_id.as_ref().map(log_id_from),
        entries: message
            .entries
            .into_iter()
            .map(entry_from)
            .collect::<Result<_, _>>()?,
        leader_commit: message.leader_commit.as_ref().map(log_id_from),
    })
}

pub(crate) fn appended_to(response: &AppendResult) -> pb::AppendEntriesResponse {
    let kind = match response {
        Ok(_) => Kind::Success(Success {}),
        Err(AppendError::Conflict { .. }) => Kind::Conflict(Conflict {}),
        Err(AppendError::HigherVote(vote)) => Kind::HigherVote(vote_to(vote)),
    };
    pb::AppendEntriesResponse { result: Some(kind) }
}

/// Decodes the response to a request whose entries follow `previous`, and end at `last`.
pub(crate) fn appended_from(
    message: pb::AppendEntriesResponse,
    previous: Option<LogId>,
    last: Option<LogId>,
) -> Result<AppendResult, DecodeError> {
    Ok(match message.result.ok_or(DecodeError::Field("result"))? {
        Kind::Success(_) => Ok(last),
        Kind::Conflict(_) => Err(AppendError::Conflict {
            log_id: previous.ok_or(DecodeError::Field("conflict"))?,
            hint: None,
        }),
        Kind::HigherVote(vote) => Err(AppendError::HigherVote(vote_from(&vote))),
    })
}

pub(crate) fn vote_request_to(to_node: u64, request: &VoteRequest<TypeConfig>) -> pb::VoteRequest {
    pb::VoteRequest {
        to_node,
        vote: Some(vote_to(&request.vote)),
        last_log_id: request.last_log_id.as_ref().map(log_id_to),
    }
}

pub(crate) fn vote_request_from(message: &pb::VoteRequest) -> Result<VoteRequest<TypeConfig>, DecodeError> {
    let last = message.last_log_id.as_ref().map(log_id_from);
    Ok(VoteRequest::new(required_vote(message.vote.as_ref())?, last))
}

pub(crate) fn voted_to(response: &VoteResponse<TypeConfig>) -> pb::VoteResponse {
    pb::VoteResponse {
        vote: Some(vote_to(&response.vote)),
        granted: response.vote_granted,
        last_log_id: response.last_log_id.as_ref().map(log_id_to),
    }
}

pub(crate) fn voted_from(message: &pb::VoteResponse) -> Result<VoteResponse<TypeConfig>, DecodeError> {
    Ok(VoteResponse {
        vote: required_vote(message.vote.as_ref())?,
        vote_granted: message.granted,
        last_log_id: message.last_log_id.as_ref().map(log_id_from),
    })
}
