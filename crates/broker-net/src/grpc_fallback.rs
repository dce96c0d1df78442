//! Handles gRPC clients that connect to a listener for another protocol.

use std::sync::Arc;

use axum::Router;
use futures::future::BoxFuture;
use tidelog_proto::keys::NOT_FOR_CLIENTS;
use tonic::Status;
use tonic::metadata::MetadataValue;
use tonic::service::Routes;

use super::connection::{ConnectionContext, Protocol};
use super::http::Http;
use super::sniff::ListenerHint;

/// A listener's own protocol, plus a gRPC fallback for clients that connect by mistake.
pub struct OrGrpc {
    pub protocol: Box<dyn Protocol>,
    /// Responds with an error that names the right listener.
    pub grpc: Http,
}

impl Protocol for OrGrpc {
    fn serve(&self, mut context: ConnectionContext) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let shutdown = context.shutdown.clone();
            match shutdown.run_until_cancelled(context.io.is_http2()).await {
                Some(Ok(true)) => self.grpc.serve(context).await,
                Some(Ok(false)) => self.protocol.serve(context).await,
                Some(Err(error)) => tracing::debug!(%error, "an HTTP connection ended with an error"),
                None => {}
            }
        })
    }
}

/// Builds the error status for a client that calls a listener not meant for clients.
pub fn not_for_clients(sentence: impl Into<String>) -> Status {
    let mut refusal = Status::unimplemented(sentence);
    refusal
        .metadata_mut()
        .insert(NOT_FOR_CLIENTS, MetadataValue::from_static("true"));
    refusal
}

/// Routes to `services`, and responds to any other method with the listener's description.
pub fn with_fallback(services: Routes, hint: &Arc<ListenerHint>, refusal: fn(String) -> Status) -> Router {
    let hint = Arc::clone(hint);
    let other = async move |request: axum::extract::Request| {
        let text = format!("unknown path {}: {}", request.uri().path(), hint.sentence());
        refusal(text).into_http::<axum::body::Body>()
    };
    services.into_axum_router().fallback(other)
}
