//! The route to the transaction coordinators.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use tidelog_cluster::image::ClusterImage;
use tidelog_metadata::peer::{Lane, PeerPool};
use tidelog_proto::internal::v1 as pb;
use tidelog_proto::internal::v1::transactions_client::TransactionsClient;
use tidelog_transaction::{Reply, Request};
use tidelog_types::{BrokerId, ErrorCode, PartitionIndex, Refusal, TransactionNumber, transaction_partition};

use super::codec;
use super::jobs::Call;
use super::kind::TransactionKind;
use crate::coordinator::{Backoff, ReplySender, Route, RouteFailure, actors, partition_sets};

impl Route for TransactionKind {
    type Call = Call;
    type Reply = Reply;

    const BACKOFF: Backoff = Backoff {
        first: Duration::from_millis(2),
        longest: Duration::from_millis(100),
        min_pauses_left: 2,
    };
    const WATCHES_LOCAL_CALLS: bool = false;

    fn partition(_: &ClusterImage, call: &Call) -> Result<PartitionIndex, Refusal> {
        Ok(match call {
            Call::Request(id, _) => transaction_partition(id),
            Call::List(partition, _) => *partition,
        })
    }

    fn request(call: Call, reply: ReplySender<Reply>) -> (Call, ReplySender<Reply>) {
        (call, reply)
    }

    fn call_at(
        &self,
        broker: BrokerId,
        _: PartitionIndex,
        call: Call,
    ) -> BoxFuture<'_, Result<Reply, Refusal>> {
        Box::pin(async move {
            let reply = exchange(self.markers.metadata.peers(), broker, call).await;
            reply.unwrap_or_else(|| Err(out_of_reach(broker)))
        })
    }

    fn refusal(failure: RouteFailure) -> Refusal {
        match failure {
            RouteFailure::NoLeader => leaderless(),
            RouteFailure::Moved(broker) => out_of_reach(broker),
            RouteFailure::Timeout => {
                let text = "the transaction coordinator did not respond in time, so the request may or may not \
                     have taken effect";
                Refusal::new(ErrorCode::CoordinatorNotAvailable, text)
                    .with_advice("retry, and check the cluster's health")
                    .with_unknown_outcome()
            }
        }
    }
}

/// Makes a join or a listing at another broker. Returns `None` if no readable response came.
async fn exchange(peers: &PeerPool, broker: BrokerId, call: Call) -> Option<Result<Reply, Refusal>> {
    let mut client = TransactionsClient::new(peers.channel(broker, Lane::Coordinators).ok()?);
    let (error, reply) = match call {
        Call::Request(id, Request::Join(join)) => {
            let request = pb::TransactionJoin {
                transactional_id: id.into(),
                producer: Some(codec::producer_to(join.producer)),
                partitions: Some(partition_sets::encode(&join.partitions)),
                adds: join.adds,
                actor: join.actor.as_deref().map(actors::encode),
            };
            let joined = client.join(request).await.ok()?.into_inner();
            (joined.error, Reply::Number(TransactionNumber(joined.number)))
        }
        Call::Request(..) => unreachable!("clients send all other requests to the coordinator"),
        Call::List(partition, query) => {
            let request = pb::TransactionListing {
                partition: partition.0,
                after: query.after.map_or_default(String::from),
                max: u32::try_from(query.max).unwrap_or(u32::MAX),
                only_unfinished: query.only_unfinished,
                producer_ids: query.producers.into_iter().map(|id| id.0).collect(),
            };
            let listed = client.list(request).await.ok()?.into_inner();
            let states = listed.ids.into_iter();
            let states =
                states.map(|(id, state)| Some((id.parse().ok()?, Arc::new(codec::state_from(state).ok()?))));
            (
                listed.error,
                Reply::States(states.collect::<Option<_>>()?, listed.has_more),
            )
        }
    };
    Some(error.map_or(Ok(reply), |error| Err(error.into())))
}

fn out_of_reach(broker: BrokerId) -> Refusal {
    let text = format!("broker {broker}, a transaction coordinator, cannot be reached");
    Refusal::new(ErrorCode::CoordinatorNotAvailable, text)
        .with_advice("retry, and check the cluster's health")
}

pub(super) fn leaderless() -> Refusal {
    let text = "a transaction coordinator is missing, because a partition of the internal topic \
         __transaction_state has no leader";
    Refusal::new(ErrorCode::CoordinatorNotAvailable, text)
        .with_advice("retry, and check the cluster's health")
}
