//! Handles gRPC clients that connect to a listener for another protocol.

use super::connection::{ConnectionContext, Protocol};
use super::http::Http;

/// A listener's own protocol, plus a gRPC fallback for clients that connect by mistake.
pub(crate) struct OrGrpc<P> {
    pub(crate) protocol: P,
    /// Responds with an error that names the right listener.
    pub(crate) grpc: Http,
}

impl<P: Protocol> Protocol for OrGrpc<P> {
    async fn serve(&self, mut context: ConnectionContext) {
        let shutdown = context.shutdown.clone();
        match shutdown.run_until_cancelled(context.io.is_http2()).await {
            // Box the large gRPC future. Otherwise it would increase the size of every connection's
            // future.
            Some(Ok(true)) => Box::pin(self.grpc.serve(context)).await,
            Some(Ok(false)) => self.protocol.serve(context).await,
            Some(Err(error)) => tracing::debug!(%error, "a connection failed"),
            None => {}
        }
    }
}
