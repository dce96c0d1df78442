//! Serves the calls of transactions that other brokers make.

use tidelog_metadata::peer::IdentityCheck;
use tidelog_proto::internal::v1 as pb;
use tidelog_proto::internal::v1::transactions_server::{Transactions, TransactionsServer};
use tidelog_transaction::{IdQuery, Join, Reply, Request as Decision};
use tidelog_types::{PartitionIndex, ProducerId, TransactionalId, transaction_partition};
use tonic::service::Routes;
use tonic::service::interceptor::InterceptedService;
use tonic::{Request, Response, Status};

use super::codec;
use super::jobs::Call;
use super::kind::TransactionKind;
use crate::coordinator::{Router, actors, partition_sets};

/// The service of the peer listener. Cheap to clone.
#[derive(Clone)]
pub struct TransactionPeerService(pub(super) Router<TransactionKind>);

impl TransactionPeerService {
    /// Adds the service to the peer listener's routes, for the callers that pass `check`.
    pub fn add_to(self, routes: Routes, check: IdentityCheck) -> Routes {
        routes.add_service(InterceptedService::new(TransactionsServer::new(self), check))
    }
}

impl Transactions for TransactionPeerService {
    async fn join(
        &self,
        request: Request<pb::TransactionJoin>,
    ) -> Result<Response<pb::TransactionJoined>, Status> {
        let request = request.into_inner();
        let id: TransactionalId = request.transactional_id.parse().map_err(malformed)?;
        let join = Join {
            producer: codec::producer_from(request.producer).map_err(malformed)?,
            partitions: Vec::from_iter(partition_sets::decode(request.partitions).map_err(malformed)?),
            adds: request.adds,
            actor: actors::decode(request.actor).map_err(malformed)?,
            origin: None,
        };
        let mut joined = pb::TransactionJoined::default();
        let partition = transaction_partition(&id);
        match self
            .0
            .call_here(partition, Call::Request(id, Decision::Join(join)))
            .await
        {
            Ok(Reply::Number(number)) => joined.number = number.0,
            Ok(other) => unreachable!("unexpected reply to a join: {other:?}"),
            Err(error) => joined.error = Some(error.into()),
        }
        Ok(Response::new(joined))
    }

    async fn write_markers(
        &self,
        request: Request<pb::MarkersToWrite>,
    ) -> Result<Response<pb::MarkersWritten>, Status> {
        let request = request.into_inner();
        let marker = codec::marker_from(request.marker).map_err(malformed)?;
        let partitions = Vec::from_iter(partition_sets::decode(request.partitions).map_err(malformed)?);
        let written = self.0.local.kind().markers.write_here(marker, &partitions).await;
        Ok(Response::new(pb::MarkersWritten {
            partitions: Some(partition_sets::encode(&written)),
        }))
    }

    async fn list(
        &self,
        request: Request<pb::TransactionListing>,
    ) -> Result<Response<pb::TransactionsListed>, Status> {
        let request = request.into_inner();
        let query = IdQuery {
            after: request.after.parse().ok(),
            max: request.max as usize,
            only_unfinished: request.only_unfinished,
            producers: request.producer_ids.into_iter().map(ProducerId).collect(),
        };
        let partition = PartitionIndex(request.partition);
        let mut listed = pb::TransactionsListed::default();
        match self.0.call_here(partition, Call::List(partition, query)).await {
            Ok(Reply::States(states, has_more)) => {
                let states = states.into_iter();
                listed.ids = states
                    .map(|(id, state)| (id.into(), codec::state_to(&state)))
                    .collect();
                listed.has_more = has_more;
            }
            Ok(other) => unreachable!("unexpected reply to a query: {other:?}"),
            Err(error) => listed.error = Some(error.into()),
        }
        Ok(Response::new(listed))
    }
}

fn malformed(why: impl std::fmt::Display) -> Status {
    Status::invalid_argument(format!(
        "cannot parse another broker's request: {why}; check that all brokers run the same version"
    ))
}
