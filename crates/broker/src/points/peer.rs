//! Serves the calls about the bucket that other brokers make.

use tidelog_metadata::peer::{IdentityCheck, PeerRequest};
use tidelog_proto::internal::v1 as pb;
use tidelog_proto::internal::v1::restore_points_server::{RestorePoints, RestorePointsServer};
use tonic::service::Routes;
use tonic::service::interceptor::InterceptedService;
use tonic::{Request, Response, Status};

use super::handle::Points;
use super::wire;

impl Points {
    /// Adds the service to the peer listener's routes, for the callers that pass `check`.
    pub fn add_to(self, routes: Routes, check: IdentityCheck) -> Routes {
        let server = RestorePointsServer::new(self).max_decoding_message_size(wire::MAX_MESSAGE_BYTES);
        routes.add_service(InterceptedService::new(server, check))
    }
}

impl RestorePoints for Points {
    async fn cut(&self, request: Request<pb::CutCall>) -> Result<Response<pb::CutReply>, Status> {
        let from = PeerRequest::of(&request)?.from;
        if self.metadata.leader().is_none_or(|leader| leader.broker != from) {
            return Err(Status::failed_precondition(format!(
                "it does not know broker {from} as the metadata leader"
            )));
        }
        let host = self.host().map_err(Status::failed_precondition)?;
        let (cut, call) =
            wire::call_from(request.into_inner()).ok_or_else(|| Status::invalid_argument(wire::MALFORMED))?;
        let reply = host.serve(cut, call).await.map_err(Status::aborted)?;
        Ok(Response::new(wire::reply_to(&reply)))
    }

    async fn check(&self, _: Request<pb::BucketProbe>) -> Result<Response<pb::BucketProbeResult>, Status> {
        self.check_here()
            .await
            .map(Response::new)
            .map_err(Status::failed_precondition)
    }
}
