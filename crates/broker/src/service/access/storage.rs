//! Applies the quotas of stored bytes. A topic counts for its creator, until it is purged.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use tidelog_types::Refusal;

use super::authorizer::Authorizer;
use super::authorizer::stored::Use;
use super::caller::Caller;
use crate::partition::ReplicaManager;
use crate::ticks;

const INTERVAL: Duration = Duration::from_secs(1);

impl Caller {
    /// Refuses a write by a user whose topics have reached its quota at this broker.
    pub(in crate::service) fn check_storage(&self) -> Result<(), Refusal> {
        let (Some(authorizer), Some(user)) = (&self.listener.authorizer, self.principal.user()) else {
            return Ok(());
        };
        authorizer.stored.check(user, || {
            authorizer.images.borrow().security.quota(user).stored_bytes
        })
    }
}

impl Authorizer {
    /// Keeps the counts current, until the future is dropped.
    pub(in crate::service) async fn count_stored(self: &Arc<Self>, replicas: &ReplicaManager) {
        let (own, mut ticks) = (Arc::downgrade(self), ticks::every(INTERVAL));
        replicas
            .resources()
            .report(move || Some(own.upgrade()?.stored.reading()));
        loop {
            let (image, mut users) = (Arc::clone(&self.images.borrow()), HashMap::new());
            let has_quotas = image
                .security
                .quotas()
                .any(|(_, quota)| quota.stored_bytes.is_some());
            for topic in image
                .topics()
                .chain(image.deleted_topics())
                .take_while(|_| has_quotas)
            {
                if let Some(user) = &topic.creator
                    && let Some(quota) = image.security.quota(user).stored_bytes
                {
                    let local = topic.iter().filter_map(|(id, _)| replicas.partition(id));
                    let own = users.entry(user.clone()).or_insert(Use { bytes: 0, quota });
                    own.bytes += local.map(|partition| partition.size_bytes()).sum::<u64>();
                }
            }
            self.stored.replace(users);
            ticks.tick().await;
        }
    }
}
