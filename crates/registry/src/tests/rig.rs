//! Brokers that share a metadata log in memory.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use futures::future::{BoxFuture, FutureExt, ready};
use parking_lot::Mutex;
use tidelog_cluster::schemas::{SchemaEdit, SchemaResult};
use tidelog_cluster::{Change, ClusterImage, FeatureLevel, MetadataIndex, Outcome, decide, proposal};
use tidelog_fair::{Party, Resources};
use tidelog_types::{AclOperation, ErrorCode, Refusal, Subject};

use crate::{Calls, Compiler, Draft, Host, Need, Registry, Rights};

/// A broker that applies the log only when the registry waits for it.
pub(super) struct Broker {
    leader: Arc<Mutex<ClusterImage>>,
    own: Mutex<Arc<ClusterImage>>,
    pub(super) is_cut_off: AtomicBool,
    pub(super) proposals: AtomicUsize,
}

pub(super) struct Node {
    pub(super) broker: Arc<Broker>,
    pub(super) registry: Arc<Registry>,
}

pub(super) fn cluster_at<const N: usize>(level: FeatureLevel) -> [Node; N] {
    let mut image = ClusterImage::default();
    image.replay(MetadataIndex(1), &[Change::FeatureLevel(level)]);
    let leader = Arc::new(Mutex::new(image.clone()));
    std::array::from_fn(|_| {
        let broker = Arc::new(Broker {
            leader: Arc::clone(&leader),
            own: Mutex::new(Arc::new(image.clone())),
            is_cut_off: false.into(),
            proposals: 0.into(),
        });
        let registry = Registry::new(
            Arc::clone(&broker) as _,
            Compiler::InProcess,
            &Resources::default(),
        );
        Node { broker, registry }
    })
}

pub(super) fn cluster<const N: usize>() -> [Node; N] {
    cluster_at(FeatureLevel::NEWEST)
}

impl Node {
    pub(super) fn calls(&self) -> Calls {
        Calls::new(Arc::clone(&self.registry), Box::new(FixedRights(None)))
    }

    /// Returns the calls of a user who may describe and do only this, on only this subject.
    pub(super) fn calls_with(&self, operation: AclOperation, name: &str) -> Calls {
        Calls::new(
            Arc::clone(&self.registry),
            Box::new(FixedRights(Some((operation, subject(name))))),
        )
    }

    /// Registers a schema, and returns its id.
    pub(super) async fn register(&self, name: &str, draft: &Draft) -> Result<u32, Refusal> {
        Ok(self.calls().register(&subject(name), draft).await?.version.id.0)
    }
}

pub(super) fn subject(name: &str) -> Subject {
    name.parse().unwrap()
}

/// Returns an Avro record with fields such as `id:int`, or `id:int=0` with a default.
pub(super) fn record(fields: &[&str]) -> Draft {
    let fields = fields.iter().map(|field| {
        let (name, own) = field.split_once(':').unwrap();
        let (own, default) = own.split_once('=').map_or((own, String::new()), |(own, value)| {
            (own, format!(r#","default":{value}"#))
        });
        format!(r#"{{"name":"{name}","type":"{own}"{default}}}"#)
    });
    let fields = fields.collect::<Vec<_>>().join(",");
    Draft {
        text: format!(r#"{{"type":"record","name":"Order","fields":[{fields}]}}"#),
        ..Draft::default()
    }
}

impl Host for Broker {
    fn image(&self) -> Arc<ClusterImage> {
        Arc::clone(&self.own.lock())
    }

    fn is_current(&self) -> bool {
        !self.is_cut_off.load(Relaxed)
    }

    fn propose<'a>(
        &'a self,
        edit: SchemaEdit,
        _: Option<(&'a dyn Rights, Need<'a>)>,
        _: Duration,
    ) -> BoxFuture<'a, Result<Outcome<SchemaResult>, Refusal>> {
        self.proposals.fetch_add(1, Relaxed);
        if !self.is_current() {
            return ready(Err(Refusal::new(ErrorCode::NotController, "no quorum"))).boxed();
        }
        let (mut image, proposal) = (self.leader.lock(), proposal::alter_schemas(edit));
        let index = MetadataIndex(image.index.0 + 1);
        let (changes, outcome) = decide(&image, index, proposal.command());
        image.replay(index, &changes);
        ready(Ok(proposal.read(outcome).unwrap())).boxed()
    }

    fn applied(&self, _: MetadataIndex) -> BoxFuture<'_, bool> {
        *self.own.lock() = Arc::new(self.leader.lock().clone());
        ready(true).boxed()
    }

    fn spread(&self, index: MetadataIndex) -> BoxFuture<'_, ()> {
        self.applied(index).map(drop).boxed()
    }
}

/// One right and `describe`, or all rights.
struct FixedRights(Option<(AclOperation, Subject)>);

impl Rights for FixedRights {
    fn party(&self) -> Party {
        Party::Brokers
    }

    fn require(&self, need: Need<'_>) -> Result<(), Refusal> {
        let has = self.0.as_ref().is_none_or(|(own, name)| match need {
            Need::Login => true,
            Need::Subject(operation, subject) => {
                subject == name && [*own, AclOperation::Describe].contains(&operation)
            }
            Need::Cluster => false,
        });
        has.then_some(())
            .ok_or_else(|| Refusal::new(ErrorCode::TopicAuthorizationFailed, "denied"))
    }

    fn may_read(&self, subject: &Subject) -> bool {
        self.require(Need::Subject(AclOperation::Describe, subject))
            .is_ok()
    }

    fn is_restricted(&self) -> bool {
        self.0.is_some()
    }
}
