//! This broker's warnings, for the cluster's health.

use tidelog_cluster::routing::GENERATED_PREFIX;
use tidelog_cluster::security::Operation;
use tidelog_types::{GroupId, Refusal, Trouble, TroubleKind};

use super::QueueService;
use crate::service::Caller;
use crate::service::topics::mirrors;

impl QueueService {
    /// Returns a wrong clock, the recent losses, the users at their quota, and mirrors in trouble.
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
        // All brokers know of a mirror, so only the first that serves reports it.
        let image = self.image();
        let first = image.brokers.keys().find(|id| image.is_unfenced(**id));
        let is_first = first == Some(&self.shared.metadata.broker());
        let mirrors = is_first.then(|| mirrors::warnings(&image, self.now_ms()));
        let kinds = [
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
