//! The calls that change a cluster's shape, and Admin.ListPlacements.

use std::collections::BTreeMap;
use std::time::Duration;

use tidelog_api::v1;

use super::admin::standing;
use super::{RefusalWithHint, accepted, next_page, unary};
use crate::admin_types::moves::{
    BrokerPlacements, BrokerRole, CopyState, PartitionMove, Placement, Retirement,
};
use crate::connection::Channel;
use crate::error::{Error, Result};

/// Returns the refusals by the index of their move, and the index of the change in the metadata
/// log.
pub(crate) async fn start(
    channel: Channel,
    moves: impl Iterator<Item = &PartitionMove>,
    timeout: Duration,
) -> Result<(BTreeMap<usize, Error>, u64)> {
    let moves = moves.map(|one| v1::PartitionMove {
        topic: one.topic.clone(),
        partition: one.partition,
        replicas: one.replicas.clone().unwrap_or_default(),
        cancel: one.replicas.is_none(),
    });
    let message = v1::MovePartitionsRequest {
        moves: moves.collect(),
    };
    let response = unary(channel, message, timeout).await?;
    accepted(response.error)?;
    let refused = response.refused.into_iter();
    let refused = refused.map(|(at, error)| (at as usize, RefusalWithHint::from(error).error));
    Ok((refused.collect(), response.metadata_index))
}

pub(crate) async fn set_rate(
    channel: Channel,
    bytes_per_second: Option<u64>,
    timeout: Duration,
) -> Result<()> {
    let message = v1::SetMoveRateRequest { bytes_per_second };
    accepted(unary(channel, message, timeout).await?.error)
}

pub(crate) async fn retire(
    channel: Channel,
    broker_id: u32,
    retiring: bool,
    timeout: Duration,
) -> Result<()> {
    let message = v1::RetireBrokerRequest {
        broker_id,
        undo: !retiring,
    };
    accepted(unary(channel, message, timeout).await?.error)
}

pub(crate) async fn set_voters(channel: Channel, broker_ids: Vec<u32>, timeout: Duration) -> Result<()> {
    let message = v1::SetVotersRequest { broker_ids };
    accepted(unary(channel, message, timeout).await?.error)
}

/// Fetches all pages. Each has the timeout.
pub(crate) async fn placements(
    channel: Channel,
    moving_only: bool,
    timeout: Duration,
) -> Result<BrokerPlacements> {
    let (mut all, mut page) = (BrokerPlacements::default(), None);
    loop {
        let is_first = page.is_none();
        let message = v1::ListPlacementsRequest { moving_only, page };
        let response = unary(channel.clone(), message, timeout).await?;
        accepted(response.error)?;
        if is_first {
            all.metadata_index = response.metadata_index;
            all.brokers = response.brokers.into_iter().map(role).collect();
            all.room_bytes = response.room_bytes;
        }
        all.answered_by = response.answered_by.map(standing);
        all.bytes_per_second = response.bytes_per_second;
        all.placements
            .extend(response.placements.into_iter().map(placement));
        page = next_page(response.next_token);
        if page.is_none() {
            return Ok(all);
        }
    }
}

fn placement(proto: v1::Placement) -> Placement {
    Placement {
        copy: match proto.copy() {
            v1::CopyState::Unspecified => None,
            v1::CopyState::Copying => Some(CopyState::Copying),
            v1::CopyState::Queued => Some(CopyState::Queued),
            v1::CopyState::DiskFull => Some(CopyState::DiskFull),
        },
        topic: proto.topic,
        partition: proto.partition,
        internal: proto.internal,
        leader: (proto.leader != 0).then_some(proto.leader),
        isr: proto.isr,
        from: proto.from,
        to: proto.to,
        moving: proto.moving,
        size_bytes: proto.size_bytes,
        tail_bytes: proto.tail_bytes,
    }
}

fn role(proto: v1::BrokerRole) -> BrokerRole {
    BrokerRole {
        broker_id: proto.broker_id,
        alive: proto.alive,
        rack: proto.rack,
        votes: proto.votes,
        shall_vote: proto.shall_vote,
        retirement: proto.retirement.map(|retirement| Retirement {
            reason: retirement.reason,
            needs_operator: retirement.needs_operator,
        }),
    }
}
