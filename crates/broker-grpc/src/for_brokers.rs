//! The part of the Log service that the peer listener serves. Other brokers only list offsets.

use futures::stream::Empty;
use tidelog_proto::v1;
use tidelog_proto::v1::log_server::Log;
use tonic::{Request, Response, Status, Streaming};

use super::log::LogApi;

/// The Log service of the peer listener. It neither appends nor reads records: writes go through a
/// client listener, and followers use the replication protocol.
pub(crate) struct OffsetsForBrokers(pub(crate) LogApi);

fn not_for_brokers() -> Status {
    Status::unimplemented("the peer listener does not serve this request; send it to a client listener")
}

impl Log for OffsetsForBrokers {
    async fn list_offsets(
        &self,
        request: Request<v1::ListOffsetsRequest>,
    ) -> Result<Response<v1::ListOffsetsResponse>, Status> {
        self.0.list_offsets(request).await
    }

    async fn produce(&self, _: Request<v1::ProduceRequest>) -> Result<Response<v1::ProduceResponse>, Status> {
        Err(not_for_brokers())
    }

    type ProduceStreamStream = Empty<Result<v1::ProduceResponse, Status>>;

    async fn produce_stream(
        &self,
        _: Request<Streaming<v1::ProduceRequest>>,
    ) -> Result<Response<Self::ProduceStreamStream>, Status> {
        Err(not_for_brokers())
    }

    async fn fetch(&self, _: Request<v1::FetchRequest>) -> Result<Response<v1::FetchResponse>, Status> {
        Err(not_for_brokers())
    }

    type FetchStreamStream = Empty<Result<v1::FetchResponse, Status>>;

    async fn fetch_stream(
        &self,
        _: Request<Streaming<v1::FetchRequest>>,
    ) -> Result<Response<Self::FetchStreamStream>, Status> {
        Err(not_for_brokers())
    }

    async fn delete_records(
        &self,
        _: Request<v1::DeleteRecordsRequest>,
    ) -> Result<Response<v1::DeleteRecordsResponse>, Status> {
        Err(not_for_brokers())
    }

    async fn copy_batches(
        &self,
        _: Request<v1::CopyBatchesRequest>,
    ) -> Result<Response<v1::CopyBatchesResponse>, Status> {
        Err(not_for_brokers())
    }

    async fn init_producer(
        &self,
        _: Request<v1::InitProducerRequest>,
    ) -> Result<Response<v1::InitProducerResponse>, Status> {
        Err(not_for_brokers())
    }
}
