//! The coordinators of all kinds on one broker.

use std::sync::Arc;

use parking_lot::{Mutex, RwLock};
use tidelog_cluster::image::ClusterImage;
use tidelog_fair::Resources;
use tidelog_metadata::Metadata;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::connections::ConnectionNumbers;
use super::kind::Kind;
use super::readings;
use super::replica_log::ReplicaLog;
use super::runtime::Runtime;
use crate::partition::{ReplicaManager, RoleChange};

/// Passes role changes and metadata to every kind of coordinator. Cheap to clone.
///
/// The list begins empty, because the replicas report their roles to it, and the coordinators need
/// the replicas. All kinds must be started before the replicas get their first image.
#[derive(Clone, Default)]
pub struct Coordinators {
    kinds: Arc<RwLock<Vec<Box<dyn Follower>>>>,
    pub(crate) connections: Arc<ConnectionNumbers>,
}

/// The components that every coordinator runs on.
pub struct Host<'a> {
    pub metadata: &'a Metadata,
    pub replicas: &'a Arc<ReplicaManager>,
    pub resources: &'a Resources,
    pub tasks: &'a TaskTracker,
    /// Ends the coordinators.
    pub stop: &'a CancellationToken,
}

impl Coordinators {
    /// Starts a kind of coordinator, and adds it to the list.
    pub fn start<K: Kind>(&self, kind: K, host: &Host<'_>) -> Runtime<K, ReplicaLog> {
        let (view, views) = watch::channel(Arc::<K::View>::default());
        let metadata = host.metadata.clone();
        let log = ReplicaLog::new(
            host.replicas,
            Arc::new(move || metadata.image()),
            K::state_topic(),
        );
        let runtime = Runtime::new(kind, Arc::new(log), views, host.tasks.clone(), host.stop.clone());
        let entry = Entry {
            runtime: runtime.clone(),
            view,
            image: Mutex::default(),
        };
        entry.follow_image(&host.metadata.image());
        self.kinds.write().push(Box::new(entry));
        let reports = readings::report(runtime.clone(), host.resources.clone());
        host.tasks
            .spawn(host.stop.clone().run_until_cancelled_owned(reports));
        // The replicas own this list, and a kind may own the replicas. Emptying it lets both go.
        let (kinds, stop) = (Arc::clone(&self.kinds), host.stop.clone());
        host.tasks.spawn(async move {
            stop.cancelled().await;
            kinds.write().clear();
        });
        runtime
    }

    /// Updates the metadata that the coordinators see. Call this before applying `image` to the
    /// replicas, so that a coordinator started by that image sees it.
    pub fn follow_image(&self, image: &Arc<ClusterImage>) {
        for kind in self.kinds.read().iter() {
            kind.follow_image(image);
        }
    }

    /// Starts or stops a coordinator if the change concerns a state topic. Fast and non-blocking.
    pub fn follow_role(&self, image: &ClusterImage, change: RoleChange) {
        self.connections.follow_role(image, change);
        for kind in self.kinds.read().iter() {
            kind.follow_role(image, change);
        }
    }
}

/// One kind of coordinator, without its types.
trait Follower: Send + Sync {
    fn follow_image(&self, image: &Arc<ClusterImage>);
    fn follow_role(&self, image: &ClusterImage, change: RoleChange);
}

struct Entry<K: Kind> {
    runtime: Runtime<K, ReplicaLog>,
    view: watch::Sender<Arc<K::View>>,
    /// The image that `view` belongs to.
    image: Mutex<Arc<ClusterImage>>,
}

impl<K: Kind> Follower for Entry<K> {
    fn follow_image(&self, image: &Arc<ClusterImage>) {
        let mut earlier = self.image.lock();
        let mut view = (**self.view.borrow()).clone();
        K::update_view(&mut view, &earlier, image);
        *earlier = Arc::clone(image);
        self.view.send_if_modified(|known| {
            let changed = **known != view;
            if changed {
                *known = Arc::new(view);
            }
            changed
        });
    }

    fn follow_role(&self, image: &ClusterImage, change: RoleChange) {
        self.runtime.follow_role(image, change);
    }
}
