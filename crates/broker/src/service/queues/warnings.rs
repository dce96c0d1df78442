//! This broker's warnings, for the cluster's health.

use tidelog_cluster::routing::GENERATED_PREFIX;
use tidelog_cluster::security::Operation;
use tidelog_types::{GroupId, Refusal, Trouble, TroubleKind};

use super::QueueService;
use crate::service::Caller;

impl QueueService {
    /// Returns a wrong clock, the recent losses, and the users at their quota of stored bytes.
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
        let kinds = [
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
