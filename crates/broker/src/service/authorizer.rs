//! The state that decides what a caller may do.

use std::sync::Arc;

use tidelog_cluster::image::ClusterImage;
use tokio::sync::watch;

use crate::config::SecuritySettings;
use crate::metrics::Metrics;

/// One broker's security settings, and its view of the users and rules.
pub struct Authorizer {
    pub settings: SecuritySettings,
    pub images: watch::Receiver<Arc<ClusterImage>>,
    pub metrics: Arc<Metrics>,
}

impl Authorizer {
    /// Creates the authorizer that all client listeners share.
    pub fn new(
        settings: SecuritySettings,
        images: watch::Receiver<Arc<ClusterImage>>,
        metrics: Arc<Metrics>,
    ) -> Arc<Self> {
        Arc::new(Self {
            settings,
            images,
            metrics,
        })
    }
}

impl std::fmt::Debug for Authorizer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Authorizer").finish_non_exhaustive()
    }
}
