//! Scenario actions for clusters with binaries of different versions.

use std::time::Duration;

use tidelog_cluster::{Command, FeatureLevel};
use tidelog_types::BrokerId;

use super::Cluster;
use crate::world::World;

impl Cluster {
    /// Kills a broker and restarts it on the same disk, with a binary that supports the given
    /// feature level.
    pub fn replace_program(&mut self, broker: BrokerId, level: FeatureLevel) {
        self.kill(broker);
        self.world.hosts[World::index_of(broker)].supported_level = level;
        self.start(broker);
    }

    /// Requests the newest feature level.
    #[track_caller]
    pub fn finalize(&mut self) {
        self.submit_command(Command::RaiseFeatureLevel(FeatureLevel::NEWEST));
    }

    /// Requests the newest feature level once a second until the cluster has reached it.
    ///
    /// # Panics
    /// If that takes more than 30 seconds.
    #[track_caller]
    pub fn finalize_and_wait(&mut self) {
        for _ in 0..30 {
            self.finalize();
            self.pass(Duration::from_secs(1));
            if self.feature_level() == Some(FeatureLevel::NEWEST) {
                return;
            }
        }
        self.fail("the cluster does not rise to the newest feature level");
    }

    /// Returns the cluster's current feature level.
    pub fn feature_level(&self) -> Option<FeatureLevel> {
        self.world.newest_image().map(|image| image.feature_level)
    }
}
