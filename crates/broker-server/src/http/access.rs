//! Decides who may read the metrics and the reasons of a health check.

use std::sync::{Arc, OnceLock};

use axum::http::request::Parts;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use tidelog_broker::service::login::{Login, LoginError};
use tidelog_broker::service::{Caller, Principal, Services, client_id};
use tidelog_broker_net::header_login;
use tidelog_broker_net::http::HttpConnection;
use tidelog_fair::Party;

use crate::config::SecurityMode;

/// The access rules of the HTTP listener, which serves before the broker knows its users.
pub(crate) struct Access {
    pub(super) mode: SecurityMode,
    services: OnceLock<Services>,
}

/// A refused request's status and text.
pub(super) struct HttpRefusal(pub(super) StatusCode, pub(super) String);

impl Access {
    pub(super) const fn new(mode: SecurityMode) -> Self {
        Self {
            mode,
            services: OnceLock::new(),
        }
    }

    pub(crate) fn set_services(&self, services: Services) {
        let _ = self.services.set(services);
    }

    pub(super) fn services(&self) -> Result<&Services, HttpRefusal> {
        self.services.get().ok_or_else(starting)
    }

    /// Metrics need DESCRIBE on the cluster, because they name topics and groups.
    pub(super) async fn check_metrics(&self, request: &Parts) -> Result<Party, HttpRefusal> {
        if self.mode == SecurityMode::Open {
            let address = connection(request).map(|connection| connection.origin.address);
            return Ok(address.map_or(Party::Brokers, Party::Connection));
        }
        let (caller, _) = self.caller(request).await?;
        let allowed = self
            .services()?
            .cluster
            .describe_broker(&caller)
            .map(|_| caller.party());
        allowed.map_err(|refusal| HttpRefusal(StatusCode::FORBIDDEN, refusal.message))
    }

    /// True if a health check gets its reasons, which name brokers, addresses and paths.
    pub(super) async fn shows_reasons(&self, request: &Parts) -> bool {
        self.mode != SecurityMode::Secure
            || connection(request).is_some_and(|connection| connection.origin.is_loopback())
            || self
                .caller(request)
                .await
                .is_ok_and(|(caller, _)| caller.may_describe_cluster())
    }

    /// Returns the sender of a request, and its login if it has one.
    pub(super) async fn caller(&self, request: &Parts) -> Result<(Caller, Option<Login>), HttpRefusal> {
        let services = self.services()?;
        let (logins, connection) = (&services.logins, connection(request).ok_or_else(starting)?);
        let session = header_login::session(logins, connection, &request.headers)
            .await
            .map_err(|error| {
                let status = if error.is_temporary() {
                    StatusCode::SERVICE_UNAVAILABLE
                } else {
                    StatusCode::UNAUTHORIZED
                };
                HttpRefusal(status, error.to_string())
            })?;
        let agent = request
            .headers
            .get(header::USER_AGENT)
            .and_then(|agent| agent.to_str().ok());
        let login = session.map(|session| session.login.clone());
        let caller = Caller {
            listener: services.listener("http"),
            principal: login.as_ref().map_or(Principal::Anonymous, Login::principal),
            login: login.clone().map(|login| logins.checker(login)),
            cluster_right: None,
            sees_internal_topics: true,
            client_id: client_id(agent.unwrap_or_default()),
            address: Some(connection.origin.address.ip()),
            port: connection.origin.address.port(),
            next_fetches: None,
        };
        Ok((caller, login))
    }
}

fn starting() -> HttpRefusal {
    HttpRefusal(StatusCode::SERVICE_UNAVAILABLE, LoginError::Starting.to_string())
}

pub(super) fn connection(request: &Parts) -> Option<&Arc<HttpConnection>> {
    request.extensions.get()
}

impl IntoResponse for HttpRefusal {
    fn into_response(self) -> Response {
        let Self(status, text) = self;
        let challenge = (status == StatusCode::UNAUTHORIZED)
            .then_some([(header::WWW_AUTHENTICATE, "Basic realm=\"tidelog\"")]);
        (status, challenge, format!("{text}\n")).into_response()
    }
}
