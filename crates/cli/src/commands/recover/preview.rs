//! Shows what a recovery keeps and loses.

use anyhow::Result;
use serde::Serialize;
use tidelog_broker_server::offline::{Gaps, SavedMetadata};
use tidelog_cluster::level::SIXTH;
use tidelog_cluster::recovery::{Loss, Recovery};
use tidelog_types::{BrokerId, TopicIdPartition, plural};

use crate::output;
use crate::output::some_of;

/// The JSON output.
#[derive(Debug, Serialize)]
pub(super) struct Preview {
    /// The new cluster's id. `None` after a dry run.
    pub(super) cluster_id: Option<String>,
    broker_id: u32,
    metadata_position: u64,
    backup_began_ms: Option<i64>,
    topics: usize,
    queues: usize,
    /// The partitions that go on from a replica that was out of sync.
    behind: Vec<String>,
    /// The partitions that begin empty.
    lost: Vec<String>,
    /// The partitions that lack records which a group or a queue had got.
    gaps: Vec<String>,
    /// The new cluster's feature level, if that is higher than the old one's.
    raised_feature_level: Option<u32>,
    /// True if nothing expires until `bucket resume-retention`.
    retention_rests: bool,
}

impl Preview {
    pub(super) fn of(
        (broker, backup_began_ms): (BrokerId, Option<i64>),
        old: &SavedMetadata,
        Recovery { image, losses }: &Recovery,
        gaps: &Gaps,
    ) -> Self {
        let name = |id: &TopicIdPartition| match image.deleted_topic(id.topic_id) {
            Some(topic) => Some(format!("{}-{} (deleted)", topic.name, id.partition)),
            None => Some(format!("{}-{}", image.topic(id.topic_id)?.name, id.partition)),
        };
        let with_loss = |is_whole: bool| {
            let chosen = losses
                .iter()
                .filter(|(_, loss)| (*loss == Loss::Everything) == is_whole);
            let mut names: Vec<_> = chosen.filter_map(|(id, _)| name(id)).collect();
            // The cluster's own topics come last.
            names.sort_by_key(|name| name.starts_with("__"));
            names
        };
        Self {
            cluster_id: None,
            broker_id: broker.get(),
            metadata_position: old.position(),
            backup_began_ms,
            topics: image.topics().filter(|topic| !topic.is_internal).count(),
            queues: image.queues.len(),
            behind: with_loss(false),
            lost: with_loss(true),
            gaps: gaps.keys().filter_map(name).collect(),
            raised_feature_level: (image.feature_level > old.image().feature_level)
                .then_some(image.feature_level.0),
            retention_rests: image.bucket.retention_rests
                || (old.image().bucket.is_active() && image.feature_level >= SIXTH),
        }
    }

    pub(super) fn print(&self) -> Result<()> {
        let began = self
            .backup_began_ms
            .map(|ms| format!(", backed up at {}", output::moment(ms)));
        output::line(&format!(
            "broker {} at metadata position {}{}: {} and {}",
            self.broker_id,
            self.metadata_position,
            began.unwrap_or_default(),
            plural(self.topics, "topic"),
            plural(self.queues, "queue"),
        ))?;
        for (names, what) in [
            (
                &self.behind,
                "out of sync, so acknowledged records may be missing",
            ),
            (
                &self.lost,
                "neither here nor on a broker of --with, so all records are lost",
            ),
            (
                &self.gaps,
                "without some records that readers had got, whose offsets stay unused unless another survivor has them",
            ),
        ] {
            if !names.is_empty() {
                output::line(&format!("{what}: {}", some_of(names)))?;
            }
        }
        if let Some(level) = self.raised_feature_level {
            output::line(&format!(
                "the feature level rises to {level}, so all brokers need this version"
            ))?;
        }
        let retention = if self.retention_rests {
            "rests until `tidelog bucket resume-retention`"
        } else {
            "deletes what has expired since"
        };
        output::line(&format!(
            "Everything later is undone, also deletions and revocations. Retention {retention}. Clients \
             must restart, and the old cluster's other brokers must stay off."
        ))
    }
}
