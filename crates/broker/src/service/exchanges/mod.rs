//! Exchanges, bindings, and queues as AMQP's clients declare them. Any broker serves every call.
//!
//! A change returns once no broker can route without it, and so does one that was made before.
//! Calls outlast an election. A dropped call may still take effect, but leaves no consumer or
//! claim.
//!
//! - `topology`: declares, deletes and binds exchanges
//! - [`sns`]: the same for SNS's topics and subscriptions
//! - `stored`: declares and deletes stored queues
//! - `attachment`: their consumers
//! - `policies`: sets and lists policies
//! - `claim`: the names and bindings of memory queues
//! - [`describe`]: lists for operators
//! - [`listing`]: a vhost's queues, with their figures
//! - `commit`: gathers edits into commands
//! - `spread`: waits for the other brokers
//! - `lease`: keeps this broker from routing by old bindings
//! - `presence`: follows this broker's incarnation and its consumers

mod attachment;
mod claim;
mod commit;
pub mod describe;
mod lease;
pub mod listing;
mod policies;
mod presence;
pub mod sns;
mod spread;
mod stored;
mod topology;

use std::sync::Arc;
use std::time::Duration;

use tidelog_cluster::decide::{EditEffect, check_edit};
use tidelog_cluster::image::{ClusterImage, MetadataIndex};
use tidelog_cluster::queue::QueueImage;
use tidelog_cluster::route::{self, Envelope, Origin, Route};
use tidelog_cluster::routing::{Edit, EditRequest, Vhost};
use tidelog_metadata::Metadata;
use tidelog_types::{ErrorCode, Refusal};
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

pub use self::attachment::Attachment;
pub use self::claim::Claim;
use self::commit::{Commit, Committer, RightsCheck};
use self::lease::LeaseKeeper;
pub use self::policies::PolicyDescription;
use self::presence::Presence;
pub use self::presence::Tenure;
use self::spread::SpreadWait;
pub use self::stored::QueueStatus;
pub use self::topology::{BindingRequest, BindingTarget, NewExchange};
use crate::partition::ReplicaManager;
use crate::service::access::authorizer::Authorizer;
use crate::service::queues::QueueService;
use crate::service::{Caller, Listener, Principal, audit};

/// Interval at which a broker that has just started looks for the cluster's time.
const TIME_POLL: Duration = Duration::from_millis(50);

/// Maximum wait of one step of a call. It covers an election and the fencing of a silent broker.
const PATIENCE: Duration = Duration::from_secs(20);
/// Pause before a failed step is repeated.
const RETRY: Duration = Duration::from_millis(50);

#[derive(Debug, Clone, Copy)]
pub struct ExchangeSettings {
    /// The `retention.ms` of a declared queue's new topic. Unfinished messages stay longer.
    pub retention: Duration,
}

/// Serves the routing of all vhosts. Cheap to clone.
#[derive(Clone)]
pub struct ExchangeService {
    shared: Arc<Shared>,
}

struct Shared {
    queues: QueueService,
    presence: Arc<Presence>,
    committer: Committer,
    spread: Arc<SpreadWait>,
    lease: Arc<LeaseKeeper>,
    /// Stands for the listener of a queue's owner, who has left.
    listener: Listener,
    settings: ExchangeSettings,
    stop: CancellationToken,
}

impl ExchangeService {
    /// Starts the service of one broker. After `stop`, changes fail, and the broker's fencing
    /// removes its consumers and claims.
    pub fn start(
        queues: QueueService,
        (metadata, replicas): (Metadata, Arc<ReplicaManager>),
        authorizer: &Arc<Authorizer>,
        settings: ExchangeSettings,
        (tasks, stop): (&TaskTracker, CancellationToken),
    ) -> Self {
        let (committer, backlog) = Committer::new(replicas.resources());
        let presence = Arc::new(Presence::new(metadata.clone(), replicas));
        let spread = Arc::new(SpreadWait::new(metadata.clone()));
        let lease = Arc::new(LeaseKeeper::new(metadata.clone()));
        let shared = Shared {
            queues,
            presence: Arc::clone(&presence),
            committer,
            spread: Arc::clone(&spread),
            lease: Arc::clone(&lease),
            listener: Listener::for_clients("dead-letters", authorizer),
            settings,
            stop: stop.clone(),
        };
        let service = Self {
            shared: Arc::new(shared),
        };
        let own = service.clone();
        tasks.spawn(async move {
            tokio::select! {
                () = stop.cancelled() => {}
                () = own.report_uses() => {}
                () = presence.follow() => {}
                () = spread.run() => {}
                () = lease.run() => {}
                () = backlog.run(&metadata, &presence) => {}
            }
        });
        service
    }

    /// Returns this broker's current time of service. Fails while it is fenced or cut off, and
    /// below feature level 5.
    pub fn tenure(&self) -> Result<Tenure, Refusal> {
        self.shared.presence.tenure()
    }

    /// True if this broker has just stood still, so that clients may have given up on it.
    pub fn was_paused(&self) -> bool {
        self.shared.presence.was_paused()
    }

    /// Returns a wait, unless the messages that have arrived so far may be routed at once (A3). The
    /// wait also ends with this broker's session, after which routing fails.
    pub fn lease_wait(&self) -> Option<impl Future<Output = ()> + Send + use<>> {
        let arrival = Instant::now();
        let waits = !self.shared.lease.covers(arrival) || self.shared.queues.awaits_time();
        let shared = waits.then(|| Arc::clone(&self.shared))?;
        Some(async move {
            while shared.queues.awaits_time()
                && shared.queues.check_current().is_ok()
                && !shared.stop.is_cancelled()
            {
                tokio::time::sleep(TIME_POLL).await;
            }
            while !shared.lease.soon_covers(arrival).await
                && shared.queues.check_current().is_ok()
                && !shared.stop.is_cancelled()
            {}
        })
    }

    /// Authorizes a publish, and finds its queues.
    pub fn route(&self, caller: &Caller, vhost: &Vhost, envelope: Envelope<'_>) -> Result<Route, Refusal> {
        self.route_from(Origin::Client, caller, vhost, envelope)
    }

    /// Returns the caller that publishes a stored queue's dead letters. No rule stops those of a
    /// queue without an owner.
    pub fn owner_of(&self, queue: &QueueImage) -> Caller {
        let authorizer = self.shared.listener.authorizer.as_ref();
        let owner = authorizer.map_or(queue.extras.owner.as_ref(), |own| own.owner_of(queue));
        Caller {
            listener: self.shared.listener.clone(),
            principal: owner.map_or(Principal::Broker, Principal::of_owner),
            login: None,
            cluster_right: None,
            sees_internal_topics: false,
            client_id: "dead-letters".into(),
            address: owner.and_then(|owner| owner.address),
            port: 0,
            next_fetches: None,
        }
    }

    /// Like [`Self::route`], also for messages that brokers send.
    pub(super) fn route_from(
        &self,
        origin: Origin,
        caller: &Caller,
        vhost: &Vhost,
        envelope: Envelope<'_>,
    ) -> Result<Route, Refusal> {
        let image = self.current_image()?;
        route::route(&image, vhost, envelope, origin, &|need| {
            caller.authorize_publish(need)
        })
    }

    fn current_image(&self) -> Result<Arc<ClusterImage>, Refusal> {
        self.shared.queues.check_current()?;
        Ok(self.shared.queues.image())
    }

    /// Makes an edit, unless `image` shows that it is refused or has no effect.
    async fn edit(
        &self,
        caller: &Caller,
        image: &ClusterImage,
        request: EditRequest,
        rights: RightsCheck,
    ) -> Result<(), Refusal> {
        rights(caller)?;
        caller.authorize_ways(image, &request.edit)?;
        let effect = check_edit(image, self.tenure()?.incarnation(), &request);
        match effect {
            Ok(EditEffect::NoneSince(index)) => self.spread(index).await,
            Err(refusal) if refusal.shortage.is_none() => Err(refusal),
            // The metadata counts a shortage, and an owed edit may make room before.
            _ => self.commit(caller, request, rights).await,
        }
    }

    /// Makes an edit behind those that this broker owes, which may decide its result.
    async fn commit(
        &self,
        caller: &Caller,
        request: EditRequest,
        rights: RightsCheck,
    ) -> Result<(), Refusal> {
        let line = caller.audit(audit::of_routing(&self.shared.queues.image(), &request.edit));
        let index = self
            .patiently(self.shared.committer.submit(caller, request, rights))
            .await;
        line.end(index.as_ref().err());
        let index = index?;
        self.spread(index).await
    }

    async fn settle(&self, commit: Commit) -> Result<(), Refusal> {
        let index = self.patiently(commit.index()).await?;
        self.spread(index).await
    }

    async fn spread(&self, index: MetadataIndex) -> Result<(), Refusal> {
        if self.shared.spread.is_done(index) {
            return Ok(());
        }
        self.patiently(self.shared.spread.wait(index)).await
    }

    /// Waits for a step, but not beyond this broker's tenure.
    async fn patiently<T>(&self, step: impl Future<Output = Result<T, Refusal>>) -> Result<T, Refusal> {
        let tenure = self.tenure()?;
        tokio::select! {
            result = timeout(PATIENCE, step) => result.unwrap_or_else(|_| Err(unconfirmed())),
            () = self.shared.stop.cancelled() => Err(unconfirmed()),
            () = tenure.ended() => Err(unconfirmed()),
        }
    }
}

fn request(caller: &Caller, vhost: &Vhost, edit: Edit) -> EditRequest {
    EditRequest {
        subscriber: None,
        vhost: vhost.clone(),
        user: caller.user().cloned(),
        edit,
    }
}

fn unconfirmed() -> Refusal {
    let text = "the change may have been made, but this broker cannot confirm that all brokers have it";
    Refusal::new(ErrorCode::RequestTimedOut, text)
        .with_advice("retry, and check the cluster's health")
        .with_unknown_outcome()
}

/// Gives RabbitMQ's words to a refusal that reports a missing queue.
fn naming_queue(refusal: Refusal, vhost: &Vhost, name: &str) -> Refusal {
    if refusal.code == ErrorCode::GroupIdNotFound {
        vhost.no_queue(name)
    } else {
        refusal
    }
}
