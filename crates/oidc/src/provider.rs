//! The keys of one provider, and the task that keeps them current.
//!
//! A token whose key is unknown asks for a fetch. It is refused for good only by a key set that was
//! fetched after a token had named that key. Until then its error is temporary, because Kafka's
//! clients give up after a refusal.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use tidelog_types::advice::Explanation;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use crate::documents::{Discovery, Documents};
use crate::error::{TokenError, short};
use crate::keys::{self, Key};
use crate::risks::{names_by_application, several_names, unseen_groups};
use crate::settings::Settings;
use crate::token::{Claims, Token};

const REFRESH_INTERVAL: Duration = Duration::from_mins(5);
/// Time between two fetches that tokens ask for, and after a failed fetch.
const MIN_INTERVAL: Duration = Duration::from_secs(10);
/// Longest wait of a login for a fetch.
const MAX_WAIT: Duration = Duration::from_secs(1);
const MAX_WAITING: usize = 256;
/// Time for which fetches may fail before that is a trouble, if there are keys.
const PATIENCE: Duration = Duration::from_mins(1);
/// Maximum number of unknown key ids that one fetch looks for.
const MAX_WANTED: usize = 256;
/// Maximum number of keys that are tried for one token.
const MAX_TRIED: usize = 4;

pub(crate) type Fetch = Box<dyn Fn() -> BoxFuture<'static, Result<Documents, String>> + Send + Sync>;

pub(crate) struct Provider {
    pub(crate) settings: Arc<Settings>,
    fetch: Fetch,
    /// The copy of the documents on disk.
    path: PathBuf,
    state: Mutex<State>,
    demand: Notify,
    /// Changes after each fetch. Each waiting login holds a receiver.
    fetched: watch::Sender<()>,
}

#[derive(Default)]
struct State {
    keys: Arc<[Arc<Key>]>,
    discovery: Option<Discovery>,
    /// The unknown key ids that tokens have named since the last fetch began.
    wanted: BTreeSet<String>,
    /// The key ids that the newest set is known to lack, each with the time of that finding. A
    /// fetch for other keys keeps them, or a waiting login could miss its refusal. They expire,
    /// because the provider may still publish such a key.
    missing: BTreeMap<String, Instant>,
    is_fetching: bool,
    /// The time before which no token causes a fetch.
    rests_until: Option<Instant>,
    /// The time of the first failure in a row, and the cause of the last.
    failure: Option<(Instant, String)>,
    failure_count: u64,
    /// True once a login to the console has got tokens for two users.
    has_two_names: bool,
    /// True once a token has had the claim that `groups_claim` names.
    has_seen_groups: bool,
    /// The usual claim for groups that a token had in its place.
    other_groups_claim: Option<&'static str>,
    /// The risks that have been logged.
    risks: Vec<Explanation>,
}

/// The state of a provider, for health and metrics.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Status {
    pub prefix: String,
    pub key_count: usize,
    /// Number of failed fetches since the broker's start.
    pub failure_count: u64,
    pub trouble: Option<Explanation>,
    /// The ways in which the settings let in more than is likely meant.
    pub risks: Vec<Explanation>,
}

impl Provider {
    /// Begins with the keys on disk. It blocks.
    pub(crate) fn new(settings: Arc<Settings>, path: PathBuf, fetch: Fetch) -> Self {
        let mut state = State::default();
        if let Some(stored) = Documents::load(&path, &settings.issuer) {
            // Unusable keys are like none.
            let _ = state.accept(&stored, BTreeSet::new());
        }
        state.review(&settings);
        Self {
            settings,
            fetch,
            path,
            state: Mutex::new(state),
            demand: Notify::new(),
            fetched: watch::Sender::new(()),
        }
    }

    pub(crate) fn discovery(&self) -> Option<Discovery> {
        self.state.lock().discovery.clone()
    }

    /// True if the provider names this second issuer for its access tokens.
    pub(crate) fn issues_access_tokens_as(&self, issuer: &str) -> bool {
        let state = self.state.lock();
        let second = state
            .discovery
            .as_ref()
            .and_then(|all| all.access_token_issuer.as_deref());
        second == Some(issuer)
    }

    /// Notes a risk if the two tokens of one login are both meant for this cluster, and name
    /// different users.
    pub(crate) fn compare_users(&self, id_token: &str, access_token: &str) {
        let user = |text: &str| {
            let (claims, _) = self.check(&Token::parse(text.as_bytes()).ok()?).ok()?;
            claims.check_audience(&self.settings).ok()?;
            claims.user(&self.settings).ok()
        };
        if user(access_token)
            .zip(user(id_token))
            .is_some_and(|(one, other)| one != other)
        {
            let mut state = self.state.lock();
            state.has_two_names = true;
            state.review(&self.settings);
        }
    }

    /// Notes a risk while tokens have their groups only in a claim other than `groups_claim`.
    pub(crate) fn look_for_groups(&self, claims: &Claims) {
        let mut state = self.state.lock();
        if state.has_seen_groups || self.settings.groups_claim.is_empty() {
            return;
        }
        state.has_seen_groups = claims.has(&self.settings.groups_claim);
        let other = ["groups", "roles"].into_iter().find(|name| claims.has(name));
        let other = state
            .other_groups_claim
            .or(other)
            .filter(|_| !state.has_seen_groups);
        if other != state.other_groups_claim {
            state.other_groups_claim = other;
            state.review(&self.settings);
        }
    }

    /// Returns a token's claims and its key. Only a token that no known key has signed waits.
    pub(crate) async fn verify(&self, token: &Token<'_>) -> Result<(Claims, Arc<Key>), TokenError> {
        let (mut fetched, deadline) = (self.fetched.subscribe(), Instant::now() + MAX_WAIT);
        let mut result = self.check(token);
        if result.is_ok() {
            return result;
        }
        // A wrong signature also asks, because a provider may give a new key the id of the old one.
        let is_soon = self.ask_for(&token.key_id, deadline);
        if matches!(result, Err(TokenError::UnknownKey(_)))
            || !is_soon
            || self.fetched.receiver_count() > MAX_WAITING
        {
            return result;
        }
        while timeout_at(deadline, fetched.changed()).await.is_ok() {
            result = self.check(token);
            if !result.as_ref().is_err_and(TokenError::is_temporary) || self.state.lock().failure.is_some() {
                break;
            }
        }
        result
    }

    fn check(&self, token: &Token<'_>) -> Result<(Claims, Arc<Key>), TokenError> {
        let id = &token.key_id;
        let (keys, is_missing) = {
            let state = self.state.lock();
            if state.is_pairwise(&self.settings) {
                return Err(TokenError::Claim {
                    claim: "sub".to_owned(),
                    problem: format!("is refused, because {}", several_names(&self.settings)),
                });
            }
            (Arc::clone(&state.keys), state.missing.contains_key(id))
        };
        let named = keys.iter().filter(|key| id.is_empty() || key.id() == id);
        let signed = |key: &Arc<Key>| Some((token.signed_by(key)?, Arc::clone(key)));
        match named.clone().take(MAX_TRIED).find_map(signed) {
            Some(found) => Ok(found),
            None if named.count() > 0 => Err(TokenError::Signature),
            None if is_missing => Err(TokenError::UnknownKey(short(id))),
            None => Err(TokenError::KeyNotFetched(short(id))),
        }
    }

    /// Asks for a fetch. Returns true if one runs, or can begin before `deadline`.
    fn ask_for(&self, key_id: &str, deadline: Instant) -> bool {
        let mut state = self.state.lock();
        if state.wanted.len() < MAX_WANTED {
            state.wanted.insert(key_id.to_owned());
        }
        self.demand.notify_one();
        state.is_fetching || state.rests_until.is_none_or(|end| end < deadline)
    }

    /// Fetches the keys again and again. Never returns.
    pub(crate) async fn follow(&self) {
        let mut stored = None;
        loop {
            let wanted = {
                let mut state = self.state.lock();
                state.is_fetching = true;
                std::mem::take(&mut state.wanted)
            };
            let result = (self.fetch)().await;
            let documents = self.finish(result, wanted);
            if let Some(new) = documents.as_ref().filter(|new| stored.as_ref() != Some(*new)) {
                match new.store(self.path.clone()).await {
                    Ok(()) => stored = Some(new.clone()),
                    Err(error) => tracing::warn!(
                        path = %self.path.display(),
                        "cannot store the keys of an identity provider, so a restart needs the provider: {error}"
                    ),
                }
            }
            tokio::select! {
                () = sleep(if documents.is_some() { REFRESH_INTERVAL } else { MIN_INTERVAL }) => {}
                () = self.demanded() => {}
            }
        }
    }

    async fn demanded(&self) {
        // A notification may be left from a token that the last fetch has served.
        while self.state.lock().wanted.is_empty() {
            self.demand.notified().await;
        }
        let rests_until = self.state.lock().rests_until;
        sleep_until(rests_until.unwrap_or_else(Instant::now)).await;
        self.state.lock().rests_until = Some(Instant::now() + MIN_INTERVAL);
    }

    /// Applies the result of a fetch, and returns the documents if they are usable.
    fn finish(&self, result: Result<Documents, String>, wanted: BTreeSet<String>) -> Option<Documents> {
        let (mut state, issuer) = (self.state.lock(), &self.settings.issuer);
        state.is_fetching = false;
        let result = result.and_then(|documents| Ok((state.accept(&documents, wanted)?, documents)));
        let earlier = state.failure.take();
        match &result {
            Ok((has_changed, _)) if *has_changed || earlier.is_some() => {
                tracing::info!(
                    issuer,
                    keys = state.keys.len(),
                    "fetched the keys of an identity provider"
                );
            }
            Ok(_) => {}
            Err(cause) => {
                if earlier.as_ref().is_none_or(|(_, known)| known != cause) {
                    tracing::warn!(issuer, "cannot fetch the keys of an identity provider: {cause}");
                }
                state.failure = Some((
                    earlier.map_or_else(Instant::now, |(since, _)| since),
                    cause.clone(),
                ));
                state.failure_count += 1;
            }
        }
        state.review(&self.settings);
        drop(state);
        self.fetched.send_replace(());
        result.ok().map(|(_, documents)| documents)
    }

    pub(crate) fn status(&self) -> Status {
        let state = self.state.lock();
        let lasting = (state.failure.as_ref())
            .filter(|(since, _)| state.keys.is_empty() || since.elapsed() >= PATIENCE);
        let trouble = lasting.map(|(_, cause)| {
            let effect = if state.keys.is_empty() {
                "its users cannot log in"
            } else {
                "tokens with a new key are refused"
            };
            Explanation::new(
                format!(
                    "the keys of {} cannot be fetched, so {effect}: {cause}",
                    self.settings.issuer
                ),
                "check the provider, and [[security.oidc]] in the broker's configuration",
            )
        });
        Status {
            prefix: self.settings.prefix.clone(),
            key_count: state.keys.len(),
            failure_count: state.failure_count,
            trouble,
            risks: state.risks.clone(),
        }
    }
}

impl State {
    fn is_pairwise(&self, settings: &Settings) -> bool {
        self.discovery
            .as_ref()
            .is_some_and(|own| names_by_application(settings, own))
    }

    /// Finds the current risks, and logs the new ones.
    fn review(&mut self, settings: &Settings) {
        let has_names = self.has_two_names || self.is_pairwise(settings);
        let mut found = Vec::from_iter(has_names.then(|| several_names(settings)));
        found.extend(
            self.other_groups_claim
                .map(|other| unseen_groups(settings, other)),
        );
        for risk in found.iter().filter(|risk| !self.risks.contains(risk)) {
            tracing::warn!("{risk}");
        }
        self.risks = found;
    }

    /// Replaces the keys, and returns true if they have changed. A key that stays keeps its logins.
    fn accept(&mut self, documents: &Documents, wanted: BTreeSet<String>) -> Result<bool, String> {
        let mut has_changed = false;
        let keys = keys::parse_set(&documents.key_set)?.into_iter().map(|mut new| {
            match self.keys.iter().find(|known| known.equals(&new)) {
                Some(known) => new.withdrawal = known.withdrawal.clone(),
                None => has_changed = true,
            }
            Arc::new(new)
        });
        let keys: Arc<[_]> = keys.collect();
        let now = Instant::now();
        self.missing
            .retain(|_, found_at| now < *found_at + REFRESH_INTERVAL);
        self.missing.extend(wanted.into_iter().map(|id| (id, now)));
        for old in self
            .keys
            .iter()
            .filter(|old| !keys.iter().any(|key| key.equals(old)))
        {
            old.withdrawal.cancel();
            self.missing.insert(old.id().to_owned(), now);
            has_changed = true;
        }
        (self.keys, self.discovery) = (keys, Some(documents.discovery.clone()));
        Ok(has_changed)
    }
}
