//! Handles gRPC clients that connect to a listener for another protocol.

use super::connection::{Protocol, Talk};
use super::http::Http;

/// A listener's own protocol, plus a gRPC fallback for clients that connect by mistake.
pub(crate) struct OrGrpc<P> {
    pub(crate) protocol: P,
    /// Responds with an error that names the right listener.
    pub(crate) grpc: Http,
}

impl<P: Protocol> Protocol for OrGrpc<P> {
    async fn speak(&self, mut talk: Talk) {
        let go = talk.go.clone();
        match go.run_until_cancelled(talk.io.is_http2()).await {
            // Boxed, because every connection would otherwise reserve space for the largest future.
            Some(Ok(true)) => Box::pin(self.grpc.speak(talk)).await,
            Some(Ok(false)) => self.protocol.speak(talk).await,
            Some(Err(error)) => tracing::debug!(%error, "a connection failed"),
            None => {}
        }
    }
}
