//! The schema registry's place in a broker: its metadata, and the rights of its callers.
//!
//! `T-key` and `T-value` take the rights of the topic T. Any other subject, such as a Protobuf
//! import, may be read with any login, and changed with the right on `topic:SUBJECT`.

use std::any::Any;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, FutureExt};
use tidelog_cluster::schemas::{SchemaEdit, SchemaResult};
use tidelog_cluster::{ClusterImage, MetadataIndex, Outcome, proposal};
use tidelog_fair::{Party, Resources};
use tidelog_metadata::{Authorize, Metadata};
use tidelog_registry::{Calls, Compiler, Host, Need, Registry, Rights};
use tidelog_types::{ClusterId, Refusal, Subject, UserName};

use super::access::Operation;
use super::access::caller::Caller;
use super::audit;
use super::change::{MAX_SPREAD_WAIT, audited};
use crate::metrics::Metrics;
use crate::partition::ReplicaManager;
use crate::validator::BatchValidator;

/// Serves clients' calls of the registry. Cheap to clone.
#[derive(Clone)]
pub struct SchemaService {
    registry: Arc<Registry>,
    metadata: Metadata,
}

impl SchemaService {
    /// Creates the service of one broker.
    pub fn new(metadata: Metadata, replicas: Arc<ReplicaManager>, compiler: Compiler) -> Self {
        let resources = replicas.resources().clone();
        let host = Broker {
            metadata: metadata.clone(),
            replicas,
        };
        Self {
            registry: Registry::new(Arc::new(host), compiler, &resources),
            metadata,
        }
    }

    /// Returns the calls of one request.
    pub fn calls(&self, caller: &Caller) -> Calls {
        Calls::new(Arc::clone(&self.registry), Box::new(CallerRights(caller.clone())))
    }

    /// Creates the validator that checks produced batches against this registry.
    pub fn validator(&self, metrics: &Metrics, resources: &Resources) -> Arc<BatchValidator> {
        Arc::new(BatchValidator::new(
            Arc::clone(&self.registry),
            metrics,
            resources,
        ))
    }

    /// Returns the cluster's id, which every user may know.
    pub fn cluster_id(&self, caller: &Caller) -> Result<Option<ClusterId>, Refusal> {
        caller
            .authorize_any_user()
            .map(|()| self.metadata.image().cluster_id)
    }
}

struct Broker {
    metadata: Metadata,
    replicas: Arc<ReplicaManager>,
}

impl Host for Broker {
    fn image(&self) -> Arc<ClusterImage> {
        self.metadata.image()
    }

    fn is_current(&self) -> bool {
        self.replicas.check_current().is_ok()
    }

    fn propose<'a>(
        &'a self,
        edit: SchemaEdit,
        caller: Option<(&'a dyn Rights, Need<'a>)>,
        within: Duration,
    ) -> BoxFuture<'a, Result<Outcome<SchemaResult>, Refusal>> {
        Box::pin(async move {
            let own = caller.and_then(|(rights, _)| (rights as &dyn Any).downcast_ref());
            let line = own.map(|CallerRights(own)| own.audit(audit::of_schemas(&self.image(), &edit)));
            let party = caller.map_or(Party::Brokers, |(rights, _)| rights.party());
            let caller = caller.filter(|(rights, _)| rights.is_restricted());
            let again = caller.map(|(rights, need)| move || rights.require(need));
            let again = again.as_ref().map(|again| again as Authorize<'_>);
            let proposing =
                self.metadata
                    .propose_authorized(proposal::alter_schemas(edit), &party, again, within);
            audited(line.unwrap_or_default(), proposing.await)
        })
    }

    fn applied(&self, index: MetadataIndex) -> BoxFuture<'_, bool> {
        self.metadata.wait_for_index(index).boxed()
    }

    fn spread(&self, index: MetadataIndex) -> BoxFuture<'_, ()> {
        // A broker that lags catches up when it misses the change.
        self.metadata.spread(index, MAX_SPREAD_WAIT).map(drop).boxed()
    }
}

struct CallerRights(Caller);

impl Rights for CallerRights {
    fn party(&self) -> Party {
        self.0.party()
    }

    fn require(&self, need: Need<'_>) -> Result<(), Refusal> {
        let Self(caller) = self;
        caller.check_login()?;
        match need {
            Need::Login => caller.authorize_any_user(),
            Need::Cluster => caller.authorize_cluster(Operation::Alter),
            Need::Subject(operation, subject) => match subject.topic() {
                Some((topic, _)) => caller.authorize_topic_name(operation, topic.as_str()),
                None if operation == Operation::Describe => caller.authorize_any_user(),
                None => caller.authorize_topic_name(operation, subject.as_str()),
            },
        }
    }

    fn user(&self) -> Option<UserName> {
        self.0.user().cloned()
    }

    fn may_read(&self, subject: &Subject) -> bool {
        subject.topic().is_none_or(|(topic, _)| self.0.may_know(&topic))
    }

    fn is_restricted(&self) -> bool {
        self.0.is_restricted()
    }
}
