//! The driver's streams, timers and producer id, which all partitions use.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use tidelog_producer::Identity;
use tokio::time::Instant;

use super::enlistment::Enlistment;
use super::links::Links;
use super::settings::Settings;
use super::stall::StallWarnings;
use crate::client::Client;
use crate::error::Result;
use crate::wire::produce::init_producer;

/// Timeout for getting a producer id from one broker, after which another is tried.
const IDENTITY_TIMEOUT: Duration = Duration::from_secs(5);

/// The result of a request for a producer id. If the request was an epoch bump for one partition,
/// the first element holds that partition's queue id and its current identity.
pub(crate) type IdentityResult = (Option<(u64, Identity)>, Result<Identity>);

/// The part of the driver's state that is passed to `Partition::visit`.
pub(crate) struct Context {
    pub(crate) client: Client,
    pub(crate) settings: Settings,
    pub(crate) links: Links,
    /// `None` unless the producer sends transactions.
    pub(crate) enlistment: Option<Arc<Enlistment>>,
    pub(crate) stalls: StallWarnings,
    pub(crate) started: Instant,
    /// The producer id and epoch that new send queues start with.
    pub(crate) identity: Option<Identity>,
    pub(crate) identities: FuturesUnordered<BoxFuture<'static, IdentityResult>>,
    pub(crate) identity_failures: u32,
    pub(crate) timers: BTreeSet<(Duration, u64)>,
}

impl Context {
    pub(crate) fn new(
        client: Client,
        settings: Settings,
        links: Links,
        enlistment: Option<Arc<Enlistment>>,
    ) -> Self {
        Self {
            client,
            settings,
            links,
            stalls: StallWarnings::default(),
            started: Instant::now(),
            identity: enlistment.as_ref().map(|enlistment| enlistment.identity()),
            enlistment,
            identities: FuturesUnordered::new(),
            identity_failures: 0,
            timers: BTreeSet::new(),
        }
    }

    /// Returns the time since the driver started.
    pub(crate) fn now(&self) -> Duration {
        self.started.elapsed()
    }

    pub(crate) fn since(&self, at: Instant) -> Duration {
        at.saturating_duration_since(self.started)
    }

    pub(crate) fn instant(&self, at: Duration) -> Instant {
        self.started + at
    }

    /// Reschedules a partition's timer. `set` holds the currently scheduled time, and `wake` is the
    /// new time.
    pub(crate) fn set_timer(&mut self, queue: u64, set: &mut Option<Duration>, wake: Option<Duration>) {
        if *set == wake {
            return;
        }
        if let Some(at) = set.take() {
            self.timers.remove(&(at, queue));
        }
        if let Some(at) = wake {
            self.timers.insert((at, queue));
        }
        *set = wake;
    }

    /// After `pause`, requests a new producer id from any broker. If `current` is given, requests
    /// the next producer epoch for that partition instead.
    pub(crate) fn request_identity(&mut self, current: Option<(u64, Identity)>, pause: Duration) {
        let client = self.client.clone();
        self.identities.push(Box::pin(async move {
            tokio::time::sleep(pause).await;
            let request = async {
                let (channel, identity) =
                    (client.inner.any_channel()?, current.map(|(_, identity)| identity));
                let call = |channel| init_producer(channel, identity, IDENTITY_TIMEOUT);
                client.inner.metadata.unless_sick(channel, call).await
            };
            (current, request.await)
        }));
    }
}
