//! One client for each login, with what is cached for it.

use std::collections::{BTreeMap, HashMap};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::http::request::Parts;
use axum::http::{HeaderValue, header};
use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use futures::future::{BoxFuture, Shared};
use parking_lot::Mutex;
use tidelog_client::admin::v1::{ExchangeDescription, Mirror, Policy, QueueSummary};
use tidelog_client::admin::{PartitionTiers, TopicDescription};
use tidelog_client::client::ClientBuilder;
use tidelog_client::{Admin, Client, ErrorCode};
use tidelog_fair::Party;
use tidelog_toolkit::admin::{AdminExt as _, ExchangesExt as _};
use tidelog_toolkit::moves::Survey;
use tidelog_toolkit::schemas::Decoder;
use tidelog_toolkit::verdict::{HealthFinding, transactions};
use tokio::sync::OnceCell;
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;

use crate::accounts::Accounts;
use crate::cache::Cache;
use crate::error::ApiError;
use crate::limits::Limits;
use crate::moves::Moves;
use crate::publisher::Publisher;
use crate::snapshot::Snapshot;
use crate::{Logins, Settings};

/// Maximum number of clients. The one that has been idle longest makes room.
const MAX_SESSIONS: usize = 64;
/// Idle time after which a client is closed, and after which its snapshot is dropped.
const IDLE: Duration = Duration::from_mins(5);
const SNAPSHOT_IDLE: Duration = Duration::from_mins(1);
/// A client follows every topic that it has ever used, so it is replaced at this age.
const MAX_AGE: Duration = Duration::from_hours(1);
/// Timeouts for a question and for a change. The HTTP listener allows 30 s.
pub(crate) const READ_TIMEOUT: Duration = Duration::from_secs(5);
pub(crate) const CHANGE_TIMEOUT: Duration = Duration::from_secs(20);

/// A key or value whose JSON would be larger is shown only as bytes.
const MAX_JSON_BYTES: usize = 4 * 1024 * 1024;

/// A request's extension that completes when its login ends. The embedding broker adds it.
pub(crate) type LoginEnd = Shared<BoxFuture<'static, ()>>;

/// The clients of one console, by `Authorization` header.
#[derive(Default)]
pub(crate) struct Sessions(Mutex<HashMap<Option<HeaderValue>, Entry>>);

struct Entry {
    state: Arc<OnceCell<Session>>,
    created: Instant,
    used: Instant,
    /// Closes the client when its login ends. It would otherwise go on trying that login.
    _closer: Option<AbortOnDropHandle<()>>,
}

/// The client of one login. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Session {
    pub(crate) client: Client,
    pub(crate) decoder: Decoder,
    pub(crate) snapshots: Arc<Cache<Snapshot>>,
    queues: Arc<Cache<Vec<QueueSummary>>>,
    exchanges: Arc<Cache<Vec<ExchangeDescription>>>,
    policies: Arc<Cache<Vec<Policy>>>,
    hanging: Arc<Cache<Vec<HealthFinding>>>,
    mirrors: Arc<Cache<Vec<Mirror>>>,
    moves: Arc<Cache<Moves>>,
    placements: Arc<Cache<Survey>>,
    accounts: Arc<Cache<Accounts>>,
    pub(crate) publisher: Arc<Publisher>,
    pub(crate) user: Party,
    pub(crate) limits: Arc<Limits>,
    /// The lead of this machine's clock over the cluster's time, for the present request.
    pub(crate) clock_error_ms: i64,
}

impl Sessions {
    pub(crate) async fn get(
        self: &Arc<Self>,
        settings: &Settings,
        limits: &Arc<Limits>,
        head: &Parts,
    ) -> Result<Session, ApiError> {
        let authorization = head.headers.get(header::AUTHORIZATION);
        let (authorization, builder) = match (&settings.logins, authorization) {
            (Logins::PerRequest { ca }, Some(value)) => (
                Some(value.clone()),
                with_login(settings.client.clone().ca(ca), value)?,
            ),
            _ => (None, settings.client.clone()),
        };
        let state = self.entry(authorization, head.extensions.get());
        let connect = || async {
            let client = builder.connect_timeout(READ_TIMEOUT).connect().await?;
            let admin = client.admin().timeout(READ_TIMEOUT);
            Ok::<_, ApiError>(Session {
                decoder: Decoder::new(admin, Arc::clone(&limits.schemas), MAX_JSON_BYTES),
                client,
                snapshots: Arc::default(),
                queues: Arc::default(),
                exchanges: Arc::default(),
                policies: Arc::default(),
                hanging: Arc::default(),
                mirrors: Arc::default(),
                moves: Arc::default(),
                placements: Arc::default(),
                accounts: Arc::default(),
                publisher: Arc::default(),
                user: crate::limits::party(&head.extensions),
                limits: Arc::clone(limits),
                clock_error_ms: 0,
            })
        };
        state.get_or_try_init(connect).await.cloned()
    }

    fn entry(self: &Arc<Self>, key: Option<HeaderValue>, end: Option<&LoginEnd>) -> Arc<OnceCell<Session>> {
        let (mut all, now) = (self.0.lock(), Instant::now());
        if all.len() >= MAX_SESSIONS && !all.contains_key(&key) {
            let oldest = all.values().map(|entry| entry.used).min();
            all.retain(|_, entry| Some(entry.used) != oldest);
        }
        let entry = all.entry(key).or_insert_with_key(|key| Entry {
            state: Arc::default(),
            created: now,
            used: now,
            _closer: end.map(|end| self.close_at(end.clone(), key.clone())),
        });
        entry.used = now;
        Arc::clone(&entry.state)
    }

    fn close_at(self: &Arc<Self>, end: LoginEnd, key: Option<HeaderValue>) -> AbortOnDropHandle<()> {
        let sessions = Arc::downgrade(self);
        AbortOnDropHandle::new(tokio::spawn(async move {
            end.await;
            if let Some(sessions) = sessions.upgrade() {
                sessions.0.lock().remove(&key);
            }
        }))
    }

    /// Frees what has not been used for a while. Never returns.
    pub(crate) async fn tidy(self: Arc<Self>) {
        loop {
            tokio::time::sleep(SNAPSHOT_IDLE / 2).await;
            self.0.lock().retain(|_, entry| {
                if let Some(session) = entry.state.get().filter(|_| entry.used.elapsed() > SNAPSHOT_IDLE) {
                    session.forget();
                }
                entry.used.elapsed() < IDLE && entry.created.elapsed() < MAX_AGE
            });
        }
    }
}

fn with_login(builder: ClientBuilder, header: &HeaderValue) -> Result<ClientBuilder, ApiError> {
    let parse = || {
        let (scheme, rest) = header.to_str().ok()?.split_once(' ')?;
        if scheme.eq_ignore_ascii_case("bearer") {
            return Some(builder.token(rest));
        }
        let decoded = String::from_utf8(BASE64.decode(rest.trim()).ok()?).ok()?;
        let (user, password) = decoded.split_once(':')?;
        Some(builder.password(user, password))
    };
    parse().ok_or_else(|| {
        ApiError::invalid(
            "the Authorization header must be `Bearer TOKEN`, or `Basic` with UTF-8 credentials",
        )
    })
}

impl Session {
    /// Returns an admin for questions.
    pub(crate) fn admin(&self) -> Admin {
        self.client.admin().timeout(READ_TIMEOUT)
    }

    /// Makes a change, after which the cached figures are out of date.
    pub(crate) async fn change<T, F>(&self, call: impl FnOnce(Admin) -> F) -> Result<T, ApiError>
    where
        F: Future<Output = tidelog_client::Result<T>>,
    {
        let result = call(self.client.admin().timeout(CHANGE_TIMEOUT)).await;
        self.forget();
        self.publisher.forget_topics();
        Ok(result?)
    }

    fn forget(&self) {
        self.snapshots.forget();
        self.queues.forget();
        self.exchanges.forget();
        self.hanging.forget();
        self.moves.forget();
        self.placements.forget();
        self.accounts.forget();
    }

    pub(crate) async fn snapshot(&self) -> Result<Arc<Snapshot>, ApiError> {
        let admin = self.admin();
        let make = |previous: Option<Arc<Snapshot>>| async move {
            Snapshot::make(&admin, previous.as_deref()).await
        };
        Ok(self.snapshots.get(make).await?)
    }

    /// Lists the queues by name. They are apart from the snapshot, so that a slow coordinator does
    /// not delay the lists of topics and groups.
    pub(crate) async fn queues(&self) -> tidelog_client::Result<Arc<Vec<QueueSummary>>> {
        let admin = self.admin();
        self.queues.get(|_| admin.tools().list_queues(None)).await
    }

    pub(crate) async fn exchanges(&self) -> tidelog_client::Result<Arc<Vec<ExchangeDescription>>> {
        let routing = self.admin().exchanges("/");
        self.exchanges.get(|_| routing.tools().list_exchanges()).await
    }

    pub(crate) async fn policies(&self) -> tidelog_client::Result<Arc<Vec<Policy>>> {
        let routing = self.admin().exchanges("/");
        self.policies.get(|_| routing.tools().policies()).await
    }

    /// Returns the findings about hanging transactions, if the user may ask for them.
    pub(crate) async fn hanging(&self, snapshot: &Snapshot) -> Vec<HealthFinding> {
        if !snapshot.may_describe_cluster {
            return Vec::new();
        }
        let admin = self.admin();
        let make = |_| async { Ok::<_, Infallible>(transactions::findings(&admin, &snapshot.cluster).await) };
        let Ok(found) = self.hanging.get(make).await;
        Arc::unwrap_or_clone(found)
    }

    /// Returns no mirrors if the user may not see them, or if no broker responds.
    pub(crate) async fn mirrors(&self, snapshot: &Snapshot) -> Arc<Vec<Mirror>> {
        if !snapshot.may_describe_cluster {
            return Arc::default();
        }
        let admin = self.admin();
        let make = |_| async { admin.tools().list_mirrors(None).await.map(|(all, _)| all) };
        self.mirrors.get(make).await.unwrap_or_default()
    }

    pub(crate) async fn moves(&self) -> Result<Arc<Moves>, ApiError> {
        let admin = self.admin();
        let make =
            |previous: Option<Arc<Moves>>| async move { Moves::fetch(&admin, previous.as_deref()).await };
        Ok(self.moves.get(make).await?)
    }

    /// Surveys all partitions, which costs far more than [`Self::moves`].
    pub(crate) async fn placements(&self) -> Result<Arc<Survey>, ApiError> {
        let admin = self.admin();
        Ok(self.placements.get(|_| Survey::take(&admin, false)).await?)
    }

    pub(crate) async fn accounts(&self) -> Result<Arc<Accounts>, ApiError> {
        let admin = self.admin();
        Ok(self.accounts.get(|_| Accounts::fetch(&admin)).await?)
    }

    /// Describes a topic. If it does not exist, the error suggests a similar name.
    pub(crate) async fn topic(&self, name: &str) -> Result<TopicDescription, ApiError> {
        Ok(self.topic_with_tiers(name).await?.0)
    }

    pub(crate) async fn topic_with_tiers(
        &self,
        name: &str,
    ) -> Result<(TopicDescription, BTreeMap<u32, PartitionTiers>), ApiError> {
        match self.admin().describe_topic_with_tiers(name).await {
            Err(error) if error.code() == Some(ErrorCode::UnknownTopicOrPartition) => {
                let snapshot = self.snapshot().await?;
                let names = snapshot.topics.iter().map(|topic| topic.name.as_str());
                Err(ApiError::unknown(
                    ErrorCode::UnknownTopicOrPartition,
                    "topic",
                    name,
                    names,
                ))
            }
            result => Ok(result?),
        }
    }
}
