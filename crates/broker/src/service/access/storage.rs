//! Applies the quotas of stored bytes. A topic counts for its creator, until it is purged.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tidelog_cluster::image::ClusterImage;
use tidelog_types::advice::Explanation;
use tidelog_types::{BrokerId, Refusal};
use tokio::time::timeout;

use super::authorizer::Authorizer;
use super::authorizer::stored::Use;
use super::caller::Caller;
use crate::partition::ReplicaManager;
use crate::share::brokers::Brokers;
use crate::share::calls::UserBytes;
use crate::ticks;

const INTERVAL: Duration = Duration::from_secs(1);
/// A broker that takes longer keeps its last count.
const ANSWER_WAIT: Duration = Duration::from_millis(500);

impl Caller {
    /// Refuses a write by a user whose topics have reached its quota at some broker.
    pub(in crate::service) fn check_storage(&self) -> Result<(), Refusal> {
        let (Some(authorizer), Some(user)) = (&self.listener.authorizer, self.principal.user()) else {
            return Ok(());
        };
        authorizer.stored.check(user, || {
            authorizer.images.borrow().security.quota(user).stored_bytes
        })
    }

    /// Describes the users whose topics have reached their quota at this broker.
    pub(in crate::service) fn reached_quotas(&self) -> Vec<Explanation> {
        let authorizer = self.listener.authorizer.as_ref();
        authorizer.map_or_default(|own| own.stored.reached())
    }
}

/// Returns this broker's count, and true if it lacks a replica of a counted partition.
fn count_here(image: &ClusterImage, replicas: &ReplicaManager) -> (UserBytes, bool) {
    let (mut users, mut is_partial) = (UserBytes::new(), false);
    if image
        .security
        .quotas()
        .all(|(_, quota)| quota.stored_bytes.is_none())
    {
        return (users, is_partial);
    }
    for topic in image.topics().chain(image.deleted_topics()) {
        if let Some(user) = &topic.creator
            && image.security.quota(user).stored_bytes.is_some()
        {
            let bytes = users.entry(user.clone()).or_default();
            for (id, _) in topic.iter() {
                match replicas.partition(id) {
                    Some(partition) => *bytes += partition.size_bytes(),
                    None => is_partial = true,
                }
            }
        }
    }
    (users, is_partial)
}

/// Renews the counts of the `wanted` brokers, and forgets all others.
async fn ask(brokers: &Brokers, wanted: &[BrokerId], counts: &mut BTreeMap<BrokerId, UserBytes>) {
    counts.retain(|id, _| wanted.contains(id));
    let calls = wanted
        .iter()
        .map(|id| timeout(ANSWER_WAIT, brokers.stored_at(*id)));
    for (id, answer) in wanted.iter().zip(join_all(calls).await) {
        if let Ok(Ok(users)) = answer {
            counts.insert(*id, users);
        }
    }
}

impl Authorizer {
    /// Keeps the counts current, until the future is dropped. A broker passes AMQP's and SQS's
    /// messages on, so it also needs the counts of the partitions that it lacks.
    pub(in crate::service) async fn count_stored(
        self: &Arc<Self>,
        replicas: &ReplicaManager,
        brokers: &Brokers,
    ) {
        let (own, mut ticks) = (Arc::downgrade(self), ticks::every(INTERVAL));
        replicas
            .resources()
            .report(move || Some(own.upgrade()?.stored.reading()));
        let (this, mut others) = (brokers.own_id(), BTreeMap::<BrokerId, UserBytes>::new());
        loop {
            let image = Arc::clone(&self.images.borrow());
            let (here, is_partial) = count_here(&image, replicas);
            brokers.stored_bytes.lock().clone_from(&here);
            let mut users = HashMap::new();
            for (user, bytes) in here {
                let elsewhere = others
                    .iter()
                    .filter_map(|(id, count)| Some((*count.get(&user)?, *id)));
                let fullest = elsewhere
                    .filter(|(more, _)| *more > bytes)
                    .max()
                    .unwrap_or((bytes, this));
                let quota = image.security.quota(&user).stored_bytes.unwrap_or(u64::MAX);
                users.insert(
                    user,
                    Use {
                        bytes,
                        fullest,
                        quota,
                    },
                );
            }
            self.stored.replace(users);
            let active = image
                .brokers
                .values()
                .filter(|broker| is_partial && broker.is_active());
            let wanted: Vec<_> = active.map(|broker| broker.id).filter(|id| *id != this).collect();
            tokio::join!(ticks.tick(), ask(brokers, &wanted, &mut others));
        }
    }
}
