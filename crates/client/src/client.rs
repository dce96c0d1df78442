//! The client: one metadata cache and one set of connections, shared by its producers, consumers
//! and admins.

use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tidelog_record::Headers;
use tidelog_types::{BrokerId, ClusterId, HostPort, TopicId, TopicName, TopicPartition};
use tokio::runtime::Handle;
use tokio::task::AbortHandle;
use tokio::time::Instant;

use crate::connection::{Channel, Connections};
use crate::connector::{Authorization, Credentials, Identity};
use crate::error::{Error, ErrorKind, Result};
use crate::metadata::{HomeCluster, LeaderHint, Metadata, TopicEntry};
pub use crate::propagator::Propagator;
use crate::record::Record;
use crate::renewal;
use crate::runtime::{self, AbortOnDrop, OnDrop};
use crate::tokens::{TokenSource, Tokens};
use crate::wire::RefusalWithHint;
use crate::wire::metadata::GrpcMetadataSource;

/// Default timeout of `connect`.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// A connection to a cluster. Cheap to clone; clones share connections and metadata. The
/// connections close when the last clone and everything created from the clones have been dropped.
///
/// ```no_run
/// # async fn example() -> tidelog_client::Result<()> {
/// use tidelog_client::Client;
///
/// let client = Client::builder(["localhost:7171"]).client_id("billing").connect().await?;
/// println!("{:?}", client.admin().list_topics(false).await?);
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone)]
pub struct Client {
    pub(crate) inner: Arc<Inner>,
}

/// Settings of a [`Client`].
///
/// ```no_run
/// # async fn example() -> tidelog_client::Result<()> {
/// use std::time::Duration;
/// use tidelog_client::Client;
///
/// let brokers = ["one:7171", "two:7171", "three:7171"];
/// let client = Client::builder(brokers).connect_timeout(Duration::from_secs(3)).connect().await?;
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone)]
pub struct ClientBuilder {
    bootstrap: Vec<String>,
    client_id: String,
    connect_timeout: Duration,
    certs: Option<(PathBuf, Identity)>,
    authorization: Option<Authorization>,
    /// Set instead of `authorization`.
    token_source: Option<TokenSource>,
    runtime: Option<Handle>,
    propagator: Option<Arc<dyn Propagator>>,
}

/// The state that the clones of a client share.
#[derive(Debug)]
pub(crate) struct Inner {
    pub(crate) client_id: String,
    /// Runs the client's own tasks, but not the application's hooks and handlers.
    pub(crate) runtime: Handle,
    propagator: Option<Arc<dyn Propagator>>,
    pub(crate) connections: Arc<Connections>,
    pub(crate) metadata: Arc<Metadata>,
    /// The coordinator of each group that this client has used (`coordinators.rs`).
    pub(crate) coordinators: Mutex<HashMap<String, LeaderHint>>,
    /// The task that keeps the metadata fresh. It is aborted when the last clone of the client is
    /// dropped.
    refresher: AbortHandle,
    /// The task that keeps the token fresh.
    _renewal: Option<AbortOnDrop>,
}

impl Drop for Inner {
    fn drop(&mut self) {
        self.refresher.abort();
    }
}

impl Client {
    /// Returns a builder for a client with the given bootstrap brokers. One reachable broker is
    /// enough.
    ///
    /// Each address is `host:port`, without a scheme. The host is a name, an IPv4 address or an
    /// IPv6 address in brackets, and the port is from 1 to 65535. One string may hold a
    /// comma-separated list. [`connect`](ClientBuilder::connect) refuses an invalid address before
    /// it tries to connect.
    pub fn builder<S: Into<String>>(bootstrap: impl IntoIterator<Item = S>) -> ClientBuilder {
        ClientBuilder {
            // Accept a comma-separated list in one string, as is common in environment variables.
            bootstrap: bootstrap
                .into_iter()
                .flat_map(|address| {
                    address
                        .into()
                        .split(',')
                        .map(|one| one.trim().to_owned())
                        .collect::<Vec<_>>()
                })
                .filter(|address| !address.is_empty())
                .collect(),
            client_id: "tidelog-client".to_owned(),
            connect_timeout: CONNECT_TIMEOUT,
            certs: None,
            authorization: None,
            token_source: None,
            runtime: None,
            propagator: None,
        }
    }

    /// Returns the cluster's id, or `None` until the cluster has formed.
    pub fn cluster_id(&self) -> Option<ClusterId> {
        self.inner.metadata.snapshot().cluster_id
    }

    /// Returns this client's id.
    pub fn client_id(&self) -> &str {
        &self.inner.client_id
    }

    /// Makes a new span continue the trace in a record's headers, if the client has a
    /// [`Propagator`]. A handler's span is linked already.
    pub fn link_span(&self, span: &tracing::Span, headers: &Headers) {
        self.inner.link_span(span, headers);
    }

    /// Returns all partitions of a topic. Fetches metadata if the topic is not known yet.
    pub async fn partitions(&self, topic: &str) -> Result<Vec<TopicPartition>> {
        let topic: TopicName = topic
            .parse()
            .map_err(|error| Error::invalid(format!("{error}")))?;
        let entry = self.topic(&topic).await?;
        let partition = |index| TopicPartition {
            topic: topic.clone(),
            partition: tidelog_types::PartitionIndex(index),
        };
        Ok((0..entry.partitions.len() as u32).map(partition).collect())
    }

    pub(crate) async fn topic(&self, name: &TopicName) -> Result<TopicEntry> {
        let deadline = Instant::now() + CONNECT_TIMEOUT;
        self.inner.metadata.topic(name, deadline).await
    }

    /// Refreshes the metadata of these topics and waits for the response, so that
    /// [`topic`](Self::topic) returns their current state.
    pub(crate) async fn refresh_topics(&self, names: impl IntoIterator<Item = TopicName>) -> Result<()> {
        let deadline = Instant::now() + CONNECT_TIMEOUT;
        self.inner.metadata.refresh_topics(names, deadline).await
    }
}

impl ClientBuilder {
    /// Sets a human-readable id, which appears in broker logs and group descriptions.
    #[must_use]
    pub fn client_id(mut self, client_id: impl Into<String>) -> Self {
        self.client_id = client_id.into();
        self
    }

    /// Sets how long [`connect`](Self::connect) tries to reach a broker; ten seconds by default.
    #[must_use]
    pub fn connect_timeout(mut self, timeout: Duration) -> Self {
        self.connect_timeout = crate::duration::bounded(timeout);
        self
    }

    /// Connects with TLS, using a folder that `tidelog cert` made. The folder needs `ca.crt`. If it
    /// also has `tls.crt` and `tls.key`, they log the client in, unless a password or token is set.
    /// The files are read again for each new connection.
    #[must_use]
    pub fn certs(mut self, folder: impl Into<PathBuf>) -> Self {
        self.certs = Some((folder.into(), Identity::Shown));
        self
    }

    /// Like [`certs`](Self::certs), but reads only `ca.crt`, and shows no certificate.
    #[must_use]
    pub fn ca(mut self, folder: impl Into<PathBuf>) -> Self {
        self.certs = Some((folder.into(), Identity::Withheld));
        self
    }

    /// Logs in with a password. Unless the brokers are on this host, it needs
    /// [`certs`](Self::certs).
    ///
    /// A line end after the password is ignored, so it may come straight from a file.
    #[must_use]
    pub fn password(mut self, user: impl AsRef<str>, password: impl AsRef<str>) -> Self {
        self.authorization = Some(Authorization::password(user.as_ref(), password.as_ref()));
        self.token_source = None;
        self
    }

    /// Logs in with a token from `tidelog token create`, or from an identity provider. Unless the
    /// brokers are on this host, it needs [`certs`](Self::certs). The client is out when the token
    /// ends; to go on, use [`token_with`](Self::token_with) or [`token_file`](Self::token_file).
    #[must_use]
    pub fn token(mut self, token: impl AsRef<str>) -> Self {
        self.authorization = Some(Authorization::token(token.as_ref()));
        self.token_source = None;
        self
    }

    /// Logs in with the tokens that a function gives, such as those of an identity provider.
    ///
    /// The client calls it when it connects, after half of the time that a token has left, and when
    /// a broker refuses the token. Producers, consumers and workers go on through each renewal.
    /// While the function fails, the client tries again every five seconds. Once a token has ended
    /// without a successor, calls fail like those to a cluster that is unreachable.
    ///
    /// ```no_run
    /// # async fn ask_the_provider() -> std::io::Result<String> { Ok(String::new()) }
    /// # async fn example() -> tidelog_client::Result<()> {
    /// let builder = tidelog_client::Client::builder(["localhost:7171"]).ca("certs");
    /// let client = builder.token_with(ask_the_provider).connect().await?;
    /// # Ok(())
    /// # }
    /// ```
    #[must_use]
    pub fn token_with<F, E>(mut self, function: impl Fn() -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = Result<String, E>> + Send + 'static,
        E: std::fmt::Display,
    {
        (self.authorization, self.token_source) = (None, Some(TokenSource::function(function)));
        self
    }

    /// Like [`token_with`](Self::token_with), for a file that another program keeps current, as
    /// Kubernetes does. It is read at least every five seconds.
    #[must_use]
    pub fn token_file(mut self, path: impl Into<PathBuf>) -> Self {
        (self.authorization, self.token_source) = (None, Some(TokenSource::file(path.into())));
        self
    }

    /// Runs the client's tasks and connections on this runtime, which needs I/O and timers.
    ///
    /// By default they run on the multi-thread tokio runtime that calls [`connect`](Self::connect).
    /// For any other caller they run on a thread of this crate, which such clients share. Leases
    /// and locks are therefore renewed while the program blocks. A test with paused time needs
    /// `runtime(Handle::current())`.
    ///
    /// Calls work from any runtime or executor. Hooks and handlers run on the tokio runtime that
    /// starts them. Once the client's runtime has ended, calls fail with [`ErrorKind::Closed`].
    #[must_use]
    pub fn runtime(mut self, runtime: Handle) -> Self {
        self.runtime = Some(runtime);
        self
    }

    /// Makes producers write the current trace into each record's headers, and handlers continue
    /// it.
    #[must_use]
    pub fn propagator(mut self, propagator: impl Propagator) -> Self {
        self.propagator = Some(Arc::new(propagator));
        self
    }

    /// Connects to the cluster. Returns when one broker has responded, and fails if none responds
    /// in time. An invalid bootstrap address fails immediately with [`ErrorKind::InvalidArgument`].
    /// A refused login or certificate fails with [`ErrorKind::Denied`].
    ///
    /// The client is then permanently bound to that broker's cluster. An address whose broker
    /// belongs to another cluster causes [`ErrorKind::ForeignCluster`], both in this call and in
    /// later ones.
    pub async fn connect(mut self) -> Result<Client> {
        let runtime = self.runtime.take().unwrap_or_else(runtime::for_client);
        let connecting = runtime.spawn(self.start());
        let _unless_awaited = AbortOnDrop(connecting.abort_handle());
        connecting
            .await
            .unwrap_or_else(|error| match error.try_into_panic() {
                Ok(panic) => std::panic::resume_unwind(panic),
                Err(_) => Err(runtime::ended()),
            })
    }

    /// Connects the client. This runs on the client's runtime.
    async fn start(self) -> Result<Client> {
        let bootstrap = addresses(&self.bootstrap)?;
        let mut credentials = Credentials::load(self.certs, self.authorization)?;
        if let Some(source) = self.token_source {
            credentials.tokens = Some(Arc::new(Tokens::start(source).await?));
        }
        let tokens = credentials.tokens.clone();
        let connections = Arc::new(Connections::new(&self.client_id, credentials));
        let renewing = tokens.map(|tokens| tokio::spawn(renewal::run(tokens, Arc::clone(&connections))));
        let home = HomeCluster::new(Arc::clone(connections.cluster()));
        let bootstrap = bootstrap.iter().map(HostPort::to_string).collect();
        let reachability = Arc::clone(connections.reachability());
        let metadata = Arc::new(Metadata::new(bootstrap, home, reachability));
        let source = GrpcMetadataSource(Arc::clone(&connections));
        let closed = (Arc::clone(&metadata), Arc::clone(&connections));
        let closer = OnDrop(move || {
            closed.1.close();
            closed.0.close();
        });
        let refreshing = Arc::clone(&metadata).run(source.clone());
        let refresher = tokio::spawn(async move {
            let _closer = closer;
            refreshing.await;
        });
        let inner = Inner {
            client_id: self.client_id,
            runtime: Handle::current(),
            propagator: self.propagator,
            connections,
            metadata,
            coordinators: Mutex::default(),
            refresher: refresher.abort_handle(),
            _renewal: renewing.map(|task| AbortOnDrop(task.abort_handle())),
        };
        let client = Client {
            inner: Arc::new(inner),
        };
        client
            .inner
            .metadata
            .ready(Instant::now() + self.connect_timeout)
            .await?;
        client.inner.metadata.check_bootstrap_addresses(&source).await?;
        Ok(client)
    }
}

/// Parses the bootstrap addresses and removes duplicates, keeping their order.
fn addresses(texts: &[String]) -> Result<Vec<HostPort>> {
    let mut addresses: Vec<HostPort> = Vec::with_capacity(texts.len());
    for text in texts {
        let address = text
            .parse()
            .map_err(|error| Error::invalid(format!("bootstrap address {error}")))?;
        if !addresses.contains(&address) {
            addresses.push(address);
        }
    }
    if addresses.is_empty() {
        return Err(Error::invalid(
            "no bootstrap address is set; specify at least one host:port",
        ));
    }
    Ok(addresses)
}

impl Inner {
    /// Adds the current trace to a record that has none.
    pub(crate) fn add_trace(&self, record: &mut Record) {
        if let Some(propagator) = &self.propagator {
            propagator.write(record);
        }
    }

    /// Makes a span that was not entered yet continue the trace in a record's headers.
    pub(crate) fn link_span(&self, span: &tracing::Span, headers: &Headers) {
        if let Some(propagator) = &self.propagator {
            propagator.read(span, headers);
        }
    }

    /// Returns a broker's address from the metadata.
    pub(crate) fn address_of(&self, broker: BrokerId) -> Result<String> {
        self.metadata.address(Some(broker)).ok_or_else(|| {
            self.metadata.request_refresh();
            Error::new(
                ErrorKind::Unreachable,
                format!("broker {broker} is down according to the latest metadata"),
            )
        })
    }

    /// Returns a channel to any broker. Successive calls rotate through the brokers.
    pub(crate) fn any_channel(&self) -> Result<Channel> {
        self.metadata.check_cluster()?;
        let address = self
            .metadata
            .address(None)
            .ok_or_else(|| self.metadata.unreachable())?;
        self.connections.to(&address)
    }

    /// Updates the metadata cache with the leader hint in a refusal. `id` is the topic id that the
    /// refused request used. Returns true if the hint names a new leader, so that the request can
    /// be retried at once.
    pub(crate) fn apply_leader_hint(
        &self,
        partition: &TopicPartition,
        id: Option<TopicId>,
        refusal: &RefusalWithHint,
    ) -> bool {
        let is_new_leader = refusal
            .leader
            .as_ref()
            .is_some_and(|hint| self.metadata.apply_hint(partition, id, hint));
        if !is_new_leader && refusal.error.needs_metadata() {
            self.metadata.request_refresh();
        }
        is_new_leader
    }
}

#[cfg(test)]
mod tests;
