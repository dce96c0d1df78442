//! Admin.MovePartitions, Admin.RetireBroker, Admin.SetVoters and Admin.ListPlacements.

use std::time::Duration;

use prost::Message as _;
use tidelog_broker::service::moves::{
    BrokerRole, CopyState, MoveRequest, MoveService, Placements, broker_ids,
};
use tidelog_broker::service::{Caller, DecodeResult};
use tidelog_cluster::image::TopicImage;
use tidelog_proto::v1;
use tidelog_types::{
    BrokerId, ErrorCode, PartitionIndex, PartitionRegistration, Refusal, TopicIdPartition, TopicName,
};

use super::encode::ids;
use crate::page::{Page, shorten};
use crate::refusals::invalid_token;

pub(super) async fn start(
    service: &MoveService,
    caller: &Caller,
    request: v1::MovePartitionsRequest,
    within: Duration,
) -> Result<v1::MovePartitionsResponse, Refusal> {
    let requests = request.moves.into_iter().map(decode).collect();
    let (results, index) = service.start(caller, requests, within).await?;
    let refused = (0..)
        .zip(results)
        .filter_map(|(at, result)| Some((at, result.err()?.into())));
    let mut response = v1::MovePartitionsResponse {
        error: None,
        metadata_index: index.0,
        refused: refused.collect(),
    };
    shorten(response.encoded_len(), response.refused.values_mut());
    Ok(response)
}

fn decode(one: v1::PartitionMove) -> DecodeResult<MoveRequest> {
    if one.cancel && !one.replicas.is_empty() {
        let text = "a move has both `cancel` and `replicas`";
        return Err(Refusal::new(ErrorCode::InvalidRequest, text).with_advice("set only one of them"));
    }
    let replicas = broker_ids(one.replicas.into_iter().map(i64::from))?;
    Ok(MoveRequest {
        topic: one.topic,
        partition: PartitionIndex(one.partition),
        replicas: (!one.cancel).then_some(replicas),
        keeps_factor: false,
    })
}

pub(super) async fn retire(
    service: &MoveService,
    caller: &Caller,
    request: v1::RetireBrokerRequest,
    within: Duration,
) -> Result<v1::RetireBrokerResponse, Refusal> {
    let broker = broker_ids([request.broker_id.into()]).map(|ids| ids[0]);
    let index = service.retire(caller, (broker, !request.undo), within).await?;
    Ok(v1::RetireBrokerResponse {
        error: None,
        metadata_index: index.0,
    })
}

pub(super) async fn set_voters(
    service: &MoveService,
    caller: &Caller,
    request: v1::SetVotersRequest,
    within: Duration,
) -> Result<v1::SetVotersResponse, Refusal> {
    let voters = broker_ids(request.broker_ids.into_iter().map(i64::from));
    let index = service.set_voters(caller, voters, within).await?;
    Ok(v1::SetVotersResponse {
        error: None,
        metadata_index: index.0,
    })
}

fn role(role: BrokerRole<'_>) -> v1::BrokerRole {
    v1::BrokerRole {
        broker_id: role.broker.id.get(),
        alive: role.broker.is_active(),
        rack: role.broker.rack.clone(),
        votes: role.votes,
        shall_vote: role.shall_vote,
        retirement: role.retirement.map(|retirement| v1::Retirement {
            reason: retirement.reason,
            needs_operator: retirement.needs_operator,
        }),
    }
}

/// Returns one page. A token is the last entry's partition, a slash, and its topic.
pub(super) fn list(
    service: &MoveService,
    caller: &Caller,
    request: v1::ListPlacementsRequest,
) -> Result<v1::ListPlacementsResponse, Refusal> {
    let (all, mut page) = (service.placements(caller)?, Page::of(request.page));
    let after: Option<(TopicName, PartitionIndex)> = match page.token() {
        "" => None,
        token => {
            let parts = token.split_once('/');
            let parsed =
                parts.and_then(|(index, name)| name.parse().ok().zip(index.parse().ok().map(PartitionIndex)));
            Some(parsed.ok_or_else(invalid_token)?)
        }
    };
    let is_wanted = |topic: &TopicImage, id: &TopicIdPartition, known: &PartitionRegistration| {
        let is_later = after
            .as_ref()
            .is_none_or(|(name, index)| (&topic.name, id.partition) > (name, *index));
        is_later && (!request.moving_only || known.reassignment.is_some())
    };
    let topics = all.topics(after.as_ref().map(|(name, _)| name));
    let entries = topics
        .flat_map(|topic| topic.iter().map(move |(id, known)| (topic, id, known)))
        .filter(|(topic, id, known)| is_wanted(topic, id, known))
        .map(|(topic, id, known)| placement(&all, topic, id, known));
    let mut placements = Vec::new();
    let has_more = page.fill(&mut placements, entries);
    let last = placements.last().filter(|_| has_more);
    Ok(v1::ListPlacementsResponse {
        metadata_index: all.index().0,
        bytes_per_second: all.rate(),
        next_token: last.map_or_else(String::new, |last| format!("{}/{}", last.partition, last.topic)),
        placements,
        brokers: if after.is_none() {
            all.brokers().map(role).collect()
        } else {
            Vec::new()
        },
        ..Default::default()
    })
}

fn placement(
    all: &Placements,
    topic: &TopicImage,
    id: TopicIdPartition,
    known: &PartitionRegistration,
) -> v1::Placement {
    let local = all.local(id, known);
    let copy = match local.as_ref().and_then(|local| local.copy) {
        None => v1::CopyState::Unspecified,
        Some(CopyState::Copying) => v1::CopyState::Copying,
        Some(CopyState::Queued) => v1::CopyState::Queued,
        Some(CopyState::DiskFull) => v1::CopyState::DiskFull,
    };
    v1::Placement {
        topic: topic.name.to_string(),
        partition: id.partition.0,
        internal: topic.is_internal,
        leader: known.leader.map_or(0, BrokerId::get),
        isr: ids(&known.isr),
        from: ids(known.origin()),
        to: ids(known.target()),
        moving: known.reassignment.is_some(),
        tail_bytes: local.as_ref().and_then(|local| local.tail_bytes),
        size_bytes: local.map(|local| local.size_bytes),
        copy: copy.into(),
    }
}
