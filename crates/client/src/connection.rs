//! HTTP/2 connections, one for each broker address and [`Lane`]. A connection is opened on first
//! use, and reopened automatically after it breaks.
//!
//! Every call goes through a [`Channel`], which does three things:
//!
//! 1. It records whether a broker of the cluster responded ([`Reachability`]).
//! 2. If there was no response, it adds the address to the error.
//! 3. Once the client knows its cluster id, it sends the id with the call. A broker of another
//!    cluster refuses the call.

use std::collections::{BTreeMap, HashMap};
use std::error::Error as StdError;
use std::fmt;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tidelog_api::framing::SplitPrefixBody;
use tidelog_api::keys;
use tidelog_api::liveness::LONGEST_PING;
use tidelog_types::advice::{Explanation, HasAdvice};
use tidelog_types::{BrokerId, ClusterId, HostPort};
use tokio::runtime::Handle;
use tokio::time::Instant;
use tonic::transport::Endpoint;
use tonic::{Code, Status};
use tower_service::Service;

use crate::connector::{self, Connector, Credentials, SecurityFailure, Watcher};
use crate::error::{Error, ErrorKind, Result};
use crate::pace::Backlog;
use crate::reachability::{Notice, Reachability};
use crate::tokens::{Token, Tokens};

/// Timeout for opening a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// Time of silence before a ping, and again before the connection is given up. The client
/// therefore detects a frozen broker within six seconds, the same time after which the cluster
/// fences it.
const KEEP_ALIVE: Duration = Duration::from_secs(3);
/// Timeout of a ping on [`Lane::Sessions`]. A member watches its coordinator itself, and would lose
/// its partitions if it closed a connection that is only slow.
const SESSION_PING_TIMEOUT: Duration = Duration::from_secs(7);
/// HTTP/2 window sizes in bytes. They allow several default-sized fetches in flight without a
/// stall.
const STREAM_WINDOW_BYTES: u32 = 8 * 1024 * 1024;
const CONNECTION_WINDOW_BYTES: u32 = 32 * 1024 * 1024;
/// The largest HTTP/2 frame that a broker may send, in bytes. Each frame costs a write and a read,
/// but on a slow link the other streams wait for it.
const MAX_FRAME_BYTES: u32 = 64 * 1024;

/// The purpose of a connection.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Lane {
    Calls,
    /// The streams and commits of group members. On a slow link, a lease would end while its
    /// renewal waits behind megabytes of records.
    Sessions,
    /// Produced records. Calls that waited behind them would time out, and a broker ends a
    /// connection on which many calls arrive that are given up already.
    Records,
}

/// The connections of one client.
#[derive(Debug)]
pub(crate) struct Connections {
    /// Runs the tasks of the connections.
    runtime: Handle,
    is_closed: AtomicBool,
    user_agent: String,
    credentials: Credentials,
    cluster: Arc<OnceLock<ClusterId>>,
    /// The channels of each lane, by address.
    channels: Mutex<[HashMap<String, Channel>; 3]>,
    reachability: Arc<Mutex<Reachability>>,
}

/// A connection to one broker address. Cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct Channel {
    address: Arc<str>,
    inner: tonic::transport::Channel,
    credentials: Credentials,
    security_failure: SecurityFailure,
    cluster: Arc<OnceLock<ClusterId>>,
    reachability: Arc<Mutex<Reachability>>,
    /// Counts the bytes that arrived as parts of larger responses.
    partial_bytes: Arc<AtomicUsize>,
}

/// Error for a call that got no response from a broker.
#[derive(Debug)]
pub(crate) struct NoResponse {
    address: Arc<str>,
    /// The path of the call, or `None` if the connection failed before a call was made.
    call: Option<http::uri::PathAndQuery>,
    waited: Duration,
    cause: tonic::transport::Error,
    /// The reason why the connection could not be secured, if that is the cause.
    pub(crate) security_failure: Option<String>,
    is_encrypted: bool,
}

impl Connections {
    /// Creates connections that run on the current runtime.
    pub(crate) fn new(client_id: &str, credentials: Credentials) -> Self {
        Self {
            runtime: Handle::current(),
            is_closed: AtomicBool::new(false),
            credentials,
            user_agent: user_agent(client_id),
            cluster: Arc::default(),
            channels: Mutex::default(),
            reachability: Arc::default(),
        }
    }

    /// Records that the runtime has ended.
    pub(crate) fn close(&self) {
        self.is_closed.store(true, Ordering::Relaxed);
    }

    /// Fails if the runtime has ended.
    pub(crate) fn check_open(&self) -> Result<()> {
        if self.is_closed.load(Ordering::Relaxed) {
            return Err(crate::runtime::ended());
        }
        Ok(())
    }

    /// Returns the cluster id that is sent with every call. It is set once, from the first response
    /// that contains a cluster id.
    pub(crate) fn cluster(&self) -> &Arc<OnceLock<ClusterId>> {
        &self.cluster
    }

    /// Returns the record of which addresses are reachable.
    pub(crate) fn reachability(&self) -> &Arc<Mutex<Reachability>> {
        &self.reachability
    }

    /// Returns the channel to `host:port`. Never waits: the connection is opened by the first call.
    pub(crate) fn to(&self, address: &str) -> Result<Channel> {
        self.in_lane(Lane::Calls, address)
    }

    /// Like [`Self::to`], but prefers the connection of a member's session.
    pub(crate) fn to_coordinator(&self, address: &str) -> Result<Channel> {
        self.check_open()?;
        let session = self.channels.lock()[Lane::Sessions as usize]
            .get(address)
            .cloned();
        session.map_or_else(|| self.to(address), Ok)
    }

    pub(crate) fn in_lane(&self, lane: Lane, address: &str) -> Result<Channel> {
        self.check_open()?;
        let channels = &mut self.channels.lock()[lane as usize];
        if let Some(channel) = channels.get(address) {
            return Ok(channel.clone());
        }
        let (endpoint, security_failure) = (self.endpoint(address)?, SecurityFailure::default());
        let _entered = self.runtime.enter();
        let patience = match lane {
            Lane::Calls | Lane::Records => (KEEP_ALIVE, KEEP_ALIVE),
            Lane::Sessions => (KEEP_ALIVE, SESSION_PING_TIMEOUT),
        };
        let inner = match &self.credentials {
            Credentials {
                certs: None,
                header: None,
                tokens: None,
            } => endpoint.connect_with_connector_lazy(Watcher(connector::plain(), patience)),
            Credentials { certs, .. } => {
                let connector = Connector::new(certs.clone(), Arc::clone(&security_failure));
                endpoint.connect_with_connector_lazy(Watcher(connector, patience))
            }
        };
        let channel = Channel {
            address: address.into(),
            inner,
            credentials: self.credentials.clone(),
            security_failure,
            cluster: Arc::clone(&self.cluster),
            reachability: Arc::clone(&self.reachability),
            partial_bytes: Arc::default(),
        };
        channels.insert(address.to_owned(), channel.clone());
        Ok(channel)
    }

    /// Returns the channels that have been used.
    pub(crate) fn channels(&self) -> Vec<Channel> {
        self.channels
            .lock()
            .iter()
            .flat_map(HashMap::values)
            .cloned()
            .collect()
    }

    /// Records each broker's advertised address, so that log messages can name the broker.
    pub(crate) fn advertised(&self, brokers: &BTreeMap<BrokerId, String>) {
        let brokers = brokers
            .iter()
            .map(|(broker, address)| (*broker, address.as_str()));
        self.reachability.lock().advertised(brokers);
    }

    /// Builds the endpoint for `address`. An invalid address must have come from a broker, since
    /// bootstrap addresses were validated earlier. The error is retriable, because another broker
    /// may know the right address.
    fn endpoint(&self, address: &str) -> Result<Endpoint> {
        let bad = |fact: String| {
            let cause = Explanation::new(fact, "correct the broker's configuration");
            let now = Instant::now();
            let notices = self
                .reachability
                .lock()
                .failed(&address.into(), cause.as_str(), now, now);
            log_notices(&notices);
            let message = cause.context("a broker advertises an invalid address");
            Error::explained(ErrorKind::Unreachable, message)
        };
        let checked = address.parse::<HostPort>().map_err(|error| bad(error.fact()))?;
        let bad = |error: tonic::transport::Error| bad(error.to_string());
        Ok(Endpoint::from_shared(format!("http://{checked}"))
            .map_err(bad)?
            .user_agent(&self.user_agent)
            .map_err(bad)?
            .connect_timeout(CONNECT_TIMEOUT)
            .http2_keep_alive_interval(KEEP_ALIVE)
            .keep_alive_timeout(LONGEST_PING)
            .keep_alive_while_idle(true)
            .max_frame_size(MAX_FRAME_BYTES)
            .initial_stream_window_size(STREAM_WINDOW_BYTES)
            .initial_connection_window_size(CONNECTION_WINDOW_BYTES))
    }
}

impl Channel {
    pub(crate) fn address(&self) -> Arc<str> {
        Arc::clone(&self.address)
    }

    pub(crate) fn backlog(&self) -> Backlog {
        Backlog::new(Arc::clone(&self.partial_bytes), Instant::now())
    }
}

impl<B> Service<http::Request<B>> for Channel
where
    tonic::transport::Channel: Service<
            http::Request<B>,
            Response = http::Response<tonic::body::Body>,
            Error = tonic::transport::Error,
        >,
    <tonic::transport::Channel as Service<http::Request<B>>>::Future: Send + 'static,
{
    type Response = http::Response<SplitPrefixBody<tonic::body::Body>>;
    type Error = NoResponse;
    type Future = BoxFuture<'static, Result<Self::Response, NoResponse>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), NoResponse>> {
        let unanswered = |cause| NoResponse {
            address: Arc::clone(&self.address),
            call: None,
            waited: Duration::ZERO,
            security_failure: None,
            is_encrypted: self.credentials.certs.is_some(),
            cause,
        };
        self.inner.poll_ready(context).map_err(unanswered)
    }

    fn call(&mut self, mut request: http::Request<B>) -> Self::Future {
        if let Some(cluster) = self.cluster.get()
            && let Ok(id) = cluster.to_string().parse()
        {
            request.headers_mut().insert(keys::CLUSTER_ID, id);
        }
        if let Some(header) = &self.credentials.header {
            request
                .headers_mut()
                .insert(http::header::AUTHORIZATION, header.clone());
        }
        let renewed = self.credentials.tokens.clone().map(|tokens| {
            let (token, headers) = (tokens.newest(), request.headers_mut());
            headers.insert(http::header::AUTHORIZATION, token.header.clone());
            headers.insert(keys::RENEWAL, tokens.renewal.clone());
            (tokens, token)
        });
        let (security_failure, is_encrypted) = (
            Arc::clone(&self.security_failure),
            self.credentials.certs.is_some(),
        );
        let call = request.uri().path_and_query().cloned();
        let began = Instant::now();
        self.reachability.lock().called(&self.address, began);
        let calling = self.inner.call(request);
        let address = Arc::clone(&self.address);
        let reachability = Arc::clone(&self.reachability);
        let partial_bytes = Arc::clone(&self.partial_bytes);
        Box::pin(async move {
            let outcome = calling.await;
            let now = Instant::now();
            match outcome {
                Ok(mut response) => {
                    let notices = match wrong_peer_reason(&response) {
                        Some(cause) => reachability.lock().failed(&address, &cause, began, now),
                        None => reachability.lock().answered(&address, now),
                    };
                    log_notices(&notices);
                    if let Some((tokens, token)) = renewed {
                        judge_token(&tokens, &token, response.headers_mut());
                    }
                    Ok(response.map(|body| SplitPrefixBody::new(body).counting(partial_bytes)))
                }
                Err(cause) => {
                    let unanswered = NoResponse {
                        address,
                        call,
                        waited: now - began,
                        security_failure: security_failure.lock().clone(),
                        is_encrypted,
                        cause,
                    };
                    let root_cause = unanswered.root_cause();
                    let notices = reachability
                        .lock()
                        .failed(&unanswered.address, &root_cause, began, now);
                    log_notices(&notices);
                    Err(unanswered)
                }
            }
        })
    }
}

/// Makes the refusal of a token retriable, if the next attempt may have a better token.
fn judge_token(tokens: &Tokens, sent: &Arc<Token>, headers: &mut http::HeaderMap) {
    let code = headers.get(Status::GRPC_STATUS);
    match code.map(|code| Code::from_bytes(code.as_bytes())) {
        Some(Code::Unauthenticated) if tokens.may_replace(sent) => {
            headers.insert(Status::GRPC_STATUS, i32::from(Code::Unavailable).into());
        }
        Some(Code::Unauthenticated | Code::Unavailable) => {}
        _ => sent.accepted(),
    }
}

/// Checks that the response came from the client listener of a broker in this cluster. If not,
/// returns a description of the problem. An ordinary error response from the right broker yields
/// `None`.
fn wrong_peer_reason<B>(response: &http::Response<B>) -> Option<String> {
    let headers = response.headers();
    let is_grpc = headers
        .get(http::header::CONTENT_TYPE)
        .is_some_and(|kind| kind.as_bytes().starts_with(b"application/grpc"));
    if !is_grpc {
        let status = response.status();
        return Some(format!(
            "the server at this address is not a Tidelog broker (HTTP status {status})"
        ));
    }
    let is_refusal = headers.contains_key(keys::OTHER_CLUSTER) || headers.contains_key(keys::NOT_FOR_CLIENTS);
    let refusal = Status::from_header_map(headers).filter(|_| is_refusal)?;
    Some(refusal.message().to_owned())
}

impl NoResponse {
    /// Returns this failure as an error of the given kind.
    pub(crate) fn to_error(&self, kind: ErrorKind) -> Error {
        Error::new(kind, self.to_string()).with_no_response(&self.address, self.root_cause())
    }

    /// Returns the innermost cause: "Connection refused" is more useful than "transport error".
    fn root_cause(&self) -> String {
        if let Some(failure) = &self.security_failure {
            return failure.clone();
        }
        let mut cause: &dyn StdError = &self.cause;
        while let Some(deeper) = cause.source() {
            cause = deeper;
        }
        if cause.is::<tonic::TimeoutExpired>() {
            return format!("no response within {:.1} s", self.waited.as_secs_f64());
        }
        cause.to_string()
    }

    /// True if a plain-text connection was accepted and then closed, as a secure broker does.
    pub(crate) fn may_need_tls(&self) -> bool {
        let cause = self.root_cause().to_lowercase();
        !self.is_encrypted
            && ["closed", "reset", "broken pipe"]
                .iter()
                .any(|word| cause.contains(word))
    }
}

impl fmt::Display for NoResponse {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.call {
            Some(call) => write!(f, "the {} request", call_name(call.path()))?,
            None => f.write_str("the connection")?,
        }
        write!(f, " to {} failed: {}", self.address, self.root_cause())
    }
}

impl StdError for NoResponse {
    fn source(&self) -> Option<&(dyn StdError + 'static)> {
        Some(&self.cause)
    }
}

fn log_notices(notices: &[Notice]) {
    for notice in notices {
        tracing::warn!("{notice}");
    }
}

/// Returns a call's name as in the `.proto` files: `Admin/CreateTopic`.
fn call_name(path: &str) -> &str {
    path.strip_prefix("/tidelog.v1.").unwrap_or(path)
}

/// Returns the user agent: the client id and this crate's version. Characters that are invalid in a
/// header are removed.
fn user_agent(client_id: &str) -> String {
    let id: String = client_id
        .chars()
        .filter(char::is_ascii_graphic)
        .take(128)
        .collect();
    format!("{id} tidelog-client/{}", env!("CARGO_PKG_VERSION"))
        .trim_start()
        .to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn connection_is_shared_and_bad_address_is_reported() {
        let connections = Connections::new("bill ing\n", Credentials::default());
        assert_eq!(connections.user_agent.split(' ').next(), Some("billing"));
        connections.to("localhost:7171").unwrap();
        connections.to("localhost:7171").unwrap();
        assert_eq!(connections.channels().len(), 1);
        let address = connections.channels()[0].address();
        connections.in_lane(Lane::Sessions, &address).unwrap();
        assert_eq!(connections.channels().len(), 2);
        let error = connections.to("no such host:1").unwrap_err();
        assert!(
            error.is_retriable() && error.message().contains("\"no such host:1\""),
            "{error}"
        );
        connections.to("[::1]:7171").unwrap();
    }

    #[test]
    fn call_is_named_as_in_the_proto_files() {
        assert_eq!(call_name("/tidelog.v1.Admin/Metadata"), "Admin/Metadata");
        assert_eq!(call_name("/tidelog.v1.Log/ListOffsets"), "Log/ListOffsets");
        assert_eq!(call_name("/tidelog.v1.Groups/Commit"), "Groups/Commit");
        assert_eq!(call_name("nonsense"), "nonsense");
    }
}
