//! This broker's warnings, for the cluster's health.

use tidelog_cluster::image::ClusterImage;
use tidelog_cluster::routing::GENERATED_PREFIX;
use tidelog_cluster::security::Operation;
use tidelog_types::advice::Explanation;
use tidelog_types::{GroupId, Refusal, Trouble, TroubleKind};

use super::QueueService;
use crate::service::Caller;
use crate::service::topics::mirrors;

impl QueueService {
    /// Returns a wrong clock, the recent losses, full quotas and shares, mirrors in trouble, and
    /// deleted topics that lack a replica.
    pub fn warnings(&self, caller: &Caller) -> Result<Vec<Trouble>, Refusal> {
        caller.authorize_cluster(Operation::Describe)?;
        let lister = caller.by_cluster_right(Operation::Describe);
        // A name that a broker made lets any user publish to its queue.
        let may_name = |name: &str| {
            !name.contains(GENERATED_PREFIX)
                && name
                    .parse::<GroupId>()
                    .is_ok_and(|name| lister.may_on_group(Operation::Describe, &name))
        };
        let clock = self
            .shared
            .replicas
            .clock()
            .warning(self.shared.metadata.broker());
        // All brokers know the metadata, so only the first that serves reports on it.
        let image = self.image();
        let first = image.brokers.keys().find(|id| image.is_unfenced(**id));
        let is_first = first == Some(&self.shared.metadata.broker());
        let mirrors = is_first.then(|| mirrors::warnings(&image, self.now_ms()));
        let deleted = is_first.then(|| deleted_at_risk(&image, &lister));
        let producers = self.shared.replicas.producer_shortage();
        // A bucket's report has this warning too.
        let rests = (is_first && image.bucket.retention_rests && !image.bucket.is_active()).then(|| {
            Explanation::new(
                "retention has deleted nothing since the recovery, so the logs grow and deleted topics stay",
                "run `tidelog bucket resume-retention`, which first shows what it would delete",
            )
        });
        let kinds = [
            (TroubleKind::RetentionRests, Vec::from_iter(rests)),
            (TroubleKind::ProducersFull, Vec::from_iter(producers)),
            (TroubleKind::DeletedTopicAtRisk, deleted.unwrap_or_default()),
            (TroubleKind::MirrorBehind, mirrors.unwrap_or_default()),
            (TroubleKind::ClockWrong, Vec::from_iter(clock)),
            (TroubleKind::RecordsLost, self.losses().recent(may_name)),
            (TroubleKind::QuotaReached, caller.reached_quotas()),
        ];
        let all = kinds
            .into_iter()
            .flat_map(|(kind, messages)| messages.into_iter().map(move |message| Trouble { kind, message }));
        Ok(all.collect())
    }
}

/// Warns of deleted topics that lack a replica. They have no leader, so nothing copies them.
fn deleted_at_risk(image: &ClusterImage, lister: &Caller) -> Vec<Explanation> {
    const MAX_NAMED: usize = 5;
    let at_risk = image.deleted_topics().filter(|topic| {
        let mut partitions = topic.partitions.iter();
        partitions.any(|own| own.isr.len() + own.elr.len() < own.origin().len())
    });
    at_risk
        .filter(|topic| lister.may_know(&topic.name))
        .take(MAX_NAMED)
        .map(|topic| {
            Explanation::new(
                format!(
                    "deleted topic {} lacks a replica, and is not copied while it is deleted",
                    topic.name
                ),
                "if you may still need it, restore it before you replace another data directory",
            )
        })
        .collect()
}
