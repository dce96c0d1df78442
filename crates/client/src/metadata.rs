//! The client's metadata cache: broker addresses, topics and leaders.
//!
//! Each client has one task that fetches metadata. All other code reads the newest snapshot,
//! requests a refresh from that task, or waits for a change. Leaders are learned from
//! Admin.Metadata responses and from the leader hints in refusals. In both cases a cached leader is
//! replaced only by a leader with a newer epoch.

mod following;
mod home;
mod looks;
mod snapshot;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use parking_lot::Mutex;
use tidelog_types::{BrokerId, ErrorCode, TopicId, TopicName, TopicPartition};
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

use self::looks::Looks;
use crate::error::{Error, ErrorKind, Result, SecurityHint};
use crate::reachability::Reachability;

pub(crate) use following::leader_replaced;
pub(crate) use home::HomeCluster;
pub(crate) use looks::LATE;
pub(crate) use snapshot::{
    LeaderHint, MetadataResponse, PartitionLeader, Snapshot, TopicEntry, TopicUpdate, no_such_partition,
    topic_deleted,
};

/// Maximum age of metadata before it is refreshed.
pub(crate) const MAX_AGE: Duration = Duration::from_mins(1);
/// Minimum interval between two metadata requests for the same topics. Without it, a failing
/// partition would trigger refreshes continuously.
pub(crate) const MIN_INTERVAL: Duration = Duration::from_millis(50);
/// Time to wait for one broker before the request is also sent to another.
const HEDGE_DELAY: Duration = Duration::from_millis(300);
/// Maximum number of brokers that are queried concurrently.
const MAX_CONCURRENT_REQUESTS: usize = 3;
/// Timeout for the check in `connect` that all bootstrap addresses belong to the same cluster. The
/// check contacts only addresses that no known broker advertises.
const BOOTSTRAP_CHECK_TIMEOUT: Duration = Duration::from_secs(1);

/// Fetches metadata from one broker. The client implements it over gRPC.
pub(crate) trait MetadataSource: Send + Sync + 'static {
    fn fetch(
        &self,
        address: &str,
        topics: Vec<TopicName>,
        min_index: u64,
    ) -> impl Future<Output = Result<MetadataResponse>> + Send;
}

/// The metadata cache, shared by a client's producers, consumers and admins.
#[derive(Debug)]
pub(crate) struct Metadata {
    bootstrap: Vec<String>,
    home: HomeCluster,
    reachability: Arc<Mutex<Reachability>>,
    snapshot: watch::Sender<Arc<Snapshot>>,
    wanted: Mutex<RefreshState>,
    looks: Mutex<Looks>,
    refresh_requested: Notify,
    /// Ends the pause after a response, because no request has named the topic yet.
    topic_added: Notify,
    version: AtomicU64,
}

#[derive(Debug, Default)]
struct RefreshState {
    topics: BTreeSet<TopicName>,
    min_index: u64,
    /// Number of metadata requests sent so far. Requests are numbered from 1, so this is also the
    /// number of the newest request.
    request_count: u64,
    /// Round-robin position in the list of addresses. It advances with each request, so that a
    /// broker with stale metadata is not queried every time.
    turn: usize,
    last_error: Option<Error>,
    /// The newest refusal of this client's login, and their number since the last response.
    login_refusals: Option<(Error, usize)>,
}

impl Metadata {
    pub(crate) fn new(
        bootstrap: Vec<String>,
        home: HomeCluster,
        reachability: Arc<Mutex<Reachability>>,
    ) -> Self {
        Self {
            bootstrap,
            home,
            reachability,
            snapshot: watch::Sender::default(),
            wanted: Mutex::default(),
            looks: Mutex::default(),
            refresh_requested: Notify::new(),
            topic_added: Notify::new(),
            version: AtomicU64::new(0),
        }
    }

    pub(crate) fn snapshot(&self) -> Arc<Snapshot> {
        Arc::clone(&self.snapshot.borrow())
    }

    pub(crate) fn subscribe(&self) -> watch::Receiver<Arc<Snapshot>> {
        self.snapshot.subscribe()
    }

    /// Requests a refresh soon, without waiting for it.
    pub(crate) fn request_refresh(&self) {
        self.refresh_requested.notify_one();
    }

    /// Adds a topic to those whose metadata is fetched.
    pub(crate) fn want(&self, topic: &TopicName) {
        let mut wanted = self.wanted.lock();
        if !wanted.topics.contains(topic) {
            wanted.topics.insert(topic.clone());
            self.topic_added.notify_one();
            self.refresh_requested.notify_one();
        }
    }

    /// Makes future metadata requests require at least the metadata log index `index`, so that this
    /// client sees its own changes.
    pub(crate) fn require_index(&self, index: u64) {
        let mut wanted = self.wanted.lock();
        wanted.min_index = wanted.min_index.max(index);
        self.refresh_requested.notify_one();
    }

    pub(crate) fn apply_hint(
        &self,
        partition: &TopicPartition,
        id: Option<TopicId>,
        hint: &LeaderHint,
    ) -> bool {
        let mut is_new_leader = false;
        self.snapshot.send_if_modified(|snapshot| {
            is_new_leader = Arc::make_mut(snapshot).apply_hint(partition, id, hint);
            is_new_leader
        });
        is_new_leader
    }

    #[cfg(test)]
    pub(crate) fn merge(&self, answer: MetadataResponse) {
        self.answered(0, answer);
    }

    /// Merges the response to the request with the given number.
    fn answered(&self, request_number: u64, answer: MetadataResponse) {
        self.home.answered();
        self.wanted.lock().login_refusals = None;
        self.change(|snapshot| {
            snapshot.request_number = snapshot.request_number.max(request_number);
            snapshot.merge(answer);
        });
    }

    /// Applies `change` to the snapshot. The version is incremented before waiting tasks are woken,
    /// because those tasks check the version for changes.
    fn change(&self, change: impl FnOnce(&mut Snapshot)) {
        self.snapshot.send_modify(|snapshot| {
            change(Arc::make_mut(snapshot));
            self.version.fetch_add(1, Ordering::Release);
        });
    }

    /// Records that the runtime has ended, and wakes every call that waits for metadata.
    pub(crate) fn close(&self) {
        self.change(|snapshot| snapshot.final_error = Some(crate::runtime::ended()));
    }

    /// Fails if the client's addresses currently lead only to brokers of a different cluster, or if
    /// its runtime has ended.
    pub(crate) fn check_cluster(&self) -> Result<()> {
        self.snapshot.borrow().final_error.clone().map_or(Ok(()), Err)
    }

    /// Returns the topic's entry, waiting until it is known. If the topic is still unknown at
    /// `deadline`, the error is not retriable.
    pub(crate) async fn topic(&self, name: &TopicName, deadline: Instant) -> Result<TopicEntry> {
        self.check_cluster()?;
        if let Some(Ok(entry)) = self.snapshot.borrow().topic(name) {
            return Ok(entry.clone());
        }
        if self.snapshot.borrow().denial(name).is_some() {
            // The right may have been given since.
            self.refresh_topics([name.clone()], deadline).await?;
        }
        self.want(name);
        let mut changes = self.subscribe();
        let mut refused = None;
        loop {
            {
                let snapshot = changes.borrow_and_update();
                if let Some(error) = &snapshot.final_error {
                    return Err(error.clone());
                }
                match snapshot.topic(name) {
                    Some(Ok(entry)) => return Ok(entry.clone()),
                    // The topic may have just been created through another broker, and the
                    // responding broker's metadata may still lag behind.
                    Some(Err(error)) if error.is_retriable() => refused = Some(error.clone()),
                    Some(Err(error)) => return Err(error.clone()),
                    None => {}
                }
            }
            self.request_refresh();
            if crate::runtime::timeout_at(deadline, changes.changed())
                .await
                .is_err()
            {
                return Err(refused.map_or_else(|| self.unreachable(), Error::final_if_unknown_topic));
            }
        }
    }

    /// Fetches fresh metadata for these topics and waits for it. Only the response to a request
    /// sent after this call counts, because older metadata may predate the topics' last change.
    pub(crate) async fn refresh_topics(
        &self,
        names: impl IntoIterator<Item = TopicName>,
        deadline: Instant,
    ) -> Result<()> {
        let next = {
            let mut wanted = self.wanted.lock();
            for name in names {
                if wanted.topics.insert(name) {
                    self.topic_added.notify_one();
                }
            }
            wanted.request_count + 1
        };
        let mut changes = self.subscribe();
        while changes.borrow_and_update().request_number < next {
            self.check_cluster()?;
            self.request_refresh();
            if crate::runtime::timeout_at(deadline, changes.changed())
                .await
                .is_err()
            {
                return Err(self.unreachable());
            }
        }
        Ok(())
    }

    /// Waits until any broker has responded. Fails if none does before `deadline`.
    pub(crate) async fn ready(&self, deadline: Instant) -> Result<()> {
        let mut changes = self.subscribe();
        while changes.borrow_and_update().answers == 0 {
            self.check_cluster()?;
            self.check_login()?;
            if crate::runtime::timeout_at(deadline, changes.changed())
                .await
                .is_err()
            {
                return Err(self.unreachable());
            }
        }
        Ok(())
    }

    /// Waits until `name` no longer refers to the topic `id`, or until `timeout` expires.
    pub(crate) async fn wait_for_recreation(&self, name: &TopicName, id: TopicId, timeout: Duration) {
        let mut changes = self.subscribe();
        let deadline = Instant::now() + timeout;
        while changes.borrow_and_update().id(name) == Some(id) {
            self.request_refresh();
            if crate::runtime::timeout_at(deadline, changes.changed())
                .await
                .is_err()
            {
                return;
            }
        }
    }

    /// Records that this client deleted the topic `name`. `index` is the deletion's index in the
    /// metadata log.
    pub(crate) fn deleted(&self, name: &str, index: u64) {
        let message = format!("topic {name} was deleted by this client");
        let unknown = Error::new(ErrorKind::Refused(ErrorCode::UnknownTopicOrPartition), message);
        self.wrote(name, index, None, unknown);
    }

    /// Records that this client created the topic `name`. `index` is the creation's index in the
    /// metadata log.
    pub(crate) fn created(&self, name: &str, index: u64, id: TopicId) {
        let message = format!("topic {name} was just created, and its partition leaders are not known yet");
        let no_leader = Error::new(ErrorKind::Refused(ErrorCode::LeaderNotAvailable), message);
        self.wrote(name, index, Some(id), no_leader);
    }

    fn wrote(&self, name: &str, index: u64, id: Option<TopicId>, interim_error: Error) {
        if let Ok(name) = name.parse() {
            self.change(|snapshot| snapshot.supersede(&name, index, id, interim_error));
        }
        self.require_index(index);
    }

    /// Returns a version counter for the metadata. It changes whenever a topic may have been
    /// deleted or the client may have lost its cluster.
    pub(crate) fn version(&self) -> u64 {
        self.version.load(Ordering::Acquire)
    }

    /// Returns the address of `broker`, or the next address in the rotation if it is `None`.
    pub(crate) fn address(&self, broker: Option<BrokerId>) -> Option<String> {
        let snapshot = self.snapshot.borrow();
        match broker {
            Some(broker) => snapshot.brokers.get(&broker).cloned(),
            None => Some(self.next_address(&snapshot)),
        }
    }

    /// Fails if the login was refused as many times in a row as there are bootstrap addresses.
    fn check_login(&self) -> Result<()> {
        match &self.wanted.lock().login_refusals {
            Some((error, count)) if *count >= self.bootstrap.len() => {
                Err(Error::new(ErrorKind::Denied, error.message()))
            }
            _ => Ok(()),
        }
    }

    /// Returns the error for a call to which no broker responded.
    pub(crate) fn unreachable(&self) -> Error {
        if let Err(refusal) = self.check_login() {
            return refusal;
        }
        let cause = self.wanted.lock().last_error.clone();
        let advice = match cause.as_ref().and_then(Error::security_hint) {
            Some(SecurityHint::MayNeedTls) => {
                "check the bootstrap addresses, and that a broker is running. If the cluster needs TLS, set \
                 TIDELOG_CERTS (in Rust, the client builder's `certs`)"
            }
            _ if cause.as_ref().is_some_and(Error::has_advice) => "",
            _ => "check the bootstrap addresses, and that a broker is running",
        };
        let addresses = self.bootstrap.join(", ");
        let cause = cause
            .as_ref()
            .map_or("the request timed out", |error| error.message_at(&addresses));
        Error::new(
            ErrorKind::Unreachable,
            format!("cannot reach any broker at {addresses}: {cause}"),
        )
        .with_advice(advice)
    }

    /// Returns the next address in round-robin order, among the best. Silent addresses come last,
    /// and sick brokers before those. After a look, addresses with a late response precede both.
    fn next_address(&self, snapshot: &Snapshot) -> String {
        let is_looking = self.is_looking();
        let mut wanted = self.wanted.lock();
        let known = snapshot.brokers.len();
        // Bootstrap addresses stay in the rotation, because all known brokers may be gone.
        let choices = known + self.bootstrap.len();
        let at = |turn: usize| {
            let turn = turn % choices.max(1);
            let broker = snapshot.brokers.values().nth(turn);
            broker.unwrap_or_else(|| &self.bootstrap[turn - known])
        };
        let (reachability, now) = (self.reachability.lock(), Instant::now());
        let first = wanted.turn + 1;
        let rank = |turn: &usize| {
            let address = at(*turn);
            let is_silent = reachability.is_silent(address, now);
            let is_sick = snapshot.sick_since(address).is_some();
            let is_late = is_looking && reachability.is_unanswered_for(address, LATE, now);
            (is_silent, !is_silent && is_sick, !is_silent && is_late)
        };
        wanted.turn = (first..first + choices).min_by_key(rank).unwrap_or(first);
        at(wanted.turn).clone()
    }

    /// Returns the bootstrap address, if there is only one, and it is not silent.
    pub(crate) fn sole_bootstrap(&self) -> Option<&str> {
        let [only] = &self.bootstrap[..] else { return None };
        (!self.reachability.lock().is_silent(only, Instant::now())).then_some(only)
    }

    fn is_looking(&self) -> bool {
        self.looks.lock().is_recent(Instant::now())
    }

    /// Fetches metadata from one broker, and from one more broker every [`HEDGE_DELAY`] until there
    /// is a response. This way a frozen broker does not delay the discovery of the leaders that
    /// replace it. Returns true if any broker responded.
    async fn refresh_once(&self, fetch: &impl MetadataSource) -> bool {
        let mut in_flight = FuturesUnordered::new();
        in_flight.push(self.fetch_from_next(fetch));
        loop {
            let has_capacity = in_flight.len() < MAX_CONCURRENT_REQUESTS;
            let delay = if self.is_looking() { LATE } else { HEDGE_DELAY };
            tokio::select! {
                Some(answered) = in_flight.next() => if answered || in_flight.is_empty() {
                    return answered;
                },
                () = crate::runtime::sleep(delay), if has_capacity => in_flight.push(self.fetch_from_next(fetch)),
            }
        }
    }

    /// Queries one broker and merges its response. A failure is stored, to be reported to callers
    /// that time out.
    async fn fetch_from_next(&self, fetch: &impl MetadataSource) -> bool {
        let address = {
            let snapshot = self.snapshot.borrow();
            self.next_address(&snapshot)
        };
        let (request_number, topics, min_index) = {
            let mut wanted = self.wanted.lock();
            wanted.request_count += 1;
            let topics = wanted.topics.iter().cloned().collect();
            (wanted.request_count, topics, wanted.min_index)
        };
        let answered = fetch.fetch(&address, topics, min_index).await;
        match answered.and_then(|answer| self.home.check_response(answer)) {
            Ok(answer) => {
                self.answered(request_number, answer);
                true
            }
            Err(error) => {
                tracing::debug!(%address, %error, "metadata request failed");
                self.failed(error.context(&address));
                false
            }
        }
    }

    fn failed(&self, error: Error) {
        let choices = self.snapshot.borrow().brokers.len() + self.bootstrap.len();
        let final_error = self.home.failed(&error, choices, Instant::now());
        if let Some(final_error) = final_error.filter(|_| self.check_cluster().is_ok()) {
            tracing::warn!(error = %final_error, "this client can no longer reach its cluster");
            self.change(|snapshot| snapshot.final_error = Some(final_error));
        }
        let is_refusal = error.is_login_refusal();
        let mut wanted = self.wanted.lock();
        if is_refusal {
            let earlier = wanted.login_refusals.take().map_or(0, |(_, count)| count);
            wanted.login_refusals = Some((error.clone(), earlier + 1));
        }
        wanted.last_error = Some(error);
        drop(wanted);
        if is_refusal {
            // Wake `ready`.
            self.snapshot.send_modify(|_| {});
        }
    }

    /// Checks that all bootstrap addresses belong to the same cluster. Addresses of known brokers
    /// are skipped. Fails if an address belongs to a different cluster, because the client cannot
    /// know which cluster is intended. An address that does not respond is accepted, since its
    /// broker may just be down.
    pub(crate) async fn check_bootstrap_addresses(&self, fetch: &impl MetadataSource) -> Result<()> {
        let known: BTreeSet<String> = self.snapshot.borrow().brokers.values().cloned().collect();
        let unknown = self.bootstrap.iter().filter(|address| !known.contains(*address));
        let mut in_flight: FuturesUnordered<_> = unknown
            .map(|address| async move {
                let answered = fetch.fetch(address, Vec::new(), 0).await;
                answered
                    .and_then(|answer| self.home.check_response(answer))
                    .map_err(|error| error.context(address))
            })
            .collect();
        let mixed = async {
            while let Some(answered) = in_flight.next().await {
                if let Err(error) = answered
                    && error.kind() == ErrorKind::ForeignCluster
                {
                    let text = format!(
                        "found two clusters in the bootstrap addresses ({}); list the brokers of one \
                         cluster only",
                        error.fact()
                    );
                    return Err(Error::new(ErrorKind::ForeignCluster, text));
                }
            }
            Ok(())
        };
        crate::runtime::timeout(BOOTSTRAP_CHECK_TIMEOUT, mixed)
            .await
            .unwrap_or(Ok(()))
    }

    /// Runs the refresh task, which fetches metadata on request and when the last response is too
    /// old. After failures it backs off, regardless of how many refreshes are requested.
    pub(crate) async fn run(self: Arc<Self>, fetch: impl MetadataSource) {
        let mut pauses = crate::backoff::delays();
        loop {
            if self.refresh_once(&fetch).await {
                pauses = crate::backoff::delays();
                let _ = crate::runtime::timeout(MIN_INTERVAL, self.topic_added.notified()).await;
                let _ = crate::runtime::timeout(MAX_AGE, self.refresh_requested.notified()).await;
            } else {
                let pause = pauses.next().unwrap_or(crate::backoff::LONGEST);
                crate::runtime::sleep(pause.max(MIN_INTERVAL)).await;
            }
        }
    }
}

#[cfg(test)]
mod tests;
