//! Identifies the caller of a gRPC request.

use tidelog_broker::service::{Caller, Listener, Principal, client_id};
use tonic::Request;

/// Attributes shared by all callers on one listener.
#[derive(Debug, Clone)]
pub(crate) struct Callers {
    listener: Listener,
    principal: Principal,
}

impl Callers {
    /// Returns the attributes of callers on a client listener.
    pub(crate) fn clients(listener: Listener) -> Self {
        Self {
            listener,
            principal: Principal::Anonymous,
        }
    }

    /// Returns the attributes of callers on the peer listener, which are other brokers.
    pub(crate) fn brokers() -> Self {
        Self {
            listener: Listener::for_brokers(),
            principal: Principal::Broker,
        }
    }

    /// Identifies the caller of `request`. A login leaves its principal in the extensions.
    pub(super) fn of<T>(&self, request: &Request<T>) -> Caller {
        // A user agent such as "billing tonic/0.14.2" has the application's name first, then its
        // library.
        let user_agent = request.metadata().get("user-agent");
        let named = user_agent.and_then(|text| text.to_str().ok()?.split(' ').next());
        Caller {
            listener: self.listener.clone(),
            principal: request.extensions().get().unwrap_or(&self.principal).clone(),
            login: request.extensions().get().cloned(),
            cluster_right: None,
            sees_internal_topics: true,
            client_id: client_id(named.unwrap_or_default()),
            address: request.remote_addr().map(|address| address.ip()),
            port: request.remote_addr().map_or(0, |address| address.port()),
            next_fetches: None,
        }
    }
}
