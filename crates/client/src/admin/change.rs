//! Retries topic changes whose response was lost.
//!
//! A request whose response was lost may still have been applied. Its retry is then refused, for
//! example because the topic is already deleted or the partitions are already added. In that case
//! the client looks at the topic's current state, and reports success if the change is there.

use std::time::Duration;

use tidelog_types::{ErrorCode, TopicId};
use tokio::time::Instant;

use super::{Admin, METADATA_LAG, Retry};
use crate::admin_types::{DeletedListing, DeletedTopic, TopicDescription, TopicKey, TopicListings};
use crate::connection::Channel;
use crate::error::{Error, ErrorKind, Result};

impl Admin {
    /// Retries `call` until the change is made or refused. After an attempt with an unknown
    /// outcome, `found` checks whether the change was made and, if so, supplies the result.
    pub(super) async fn change<T, F, L>(
        &self,
        call: impl Fn(Channel, Duration) -> F,
        found: impl Fn() -> L,
    ) -> Result<T>
    where
        F: Future<Output = Result<T>>,
        L: Future<Output = Option<Result<T>>>,
    {
        let mut tries = Retry::within(self.timeout);
        let (mut is_unclear, mut unknown_since) = (false, None);
        loop {
            let channel = self.client.inner.any_channel()?;
            let error = match call(channel, tries.left()).await {
                Ok(answer) => return Ok(answer),
                Err(error) => error,
            };
            is_unclear |= error.is_outcome_unknown();
            if is_unclear && let Some(applied_change) = found().await {
                return applied_change;
            }
            // This client may have just created the topic through another broker, and this broker's
            // metadata may still lag behind.
            if error.is_unknown_topic() {
                let since: &Instant = unknown_since.get_or_insert_with(Instant::now);
                if since.elapsed() >= METADATA_LAG {
                    return Err(error.into_final());
                }
            }
            tries.backoff(error).await?;
        }
    }

    /// Checks whether a change to a topic was applied. Returns `None` unless the topic's
    /// description satisfies `is_made`. Otherwise returns the description, or an error if some of
    /// the topic's partitions have no leader yet.
    pub(super) async fn applied_change(
        &self,
        topic: &str,
        is_made: impl Fn(&TopicDescription) -> bool,
    ) -> Option<Result<TopicDescription>> {
        let now = self.describe_topic(topic).await.ok().filter(is_made)?;
        let leaderless = now
            .partitions
            .iter()
            .filter(|partition| partition.leader.is_none());
        Some(match leaderless.count() {
            0 => Ok(now),
            count => Err(Error::new(
                ErrorKind::Refused(ErrorCode::RequestTimedOut),
                format!(
                    "the change was applied, but topic {topic} has no leader for {count} of its {} \
                     partitions, because the brokers that host them are down",
                    now.partitions.len()
                ),
            )),
        })
    }
}

impl TopicKey {
    pub(super) fn matches(&self, name: &str, id: TopicId) -> bool {
        match self {
            Self::Name(own) => own == name,
            Self::Id(own) => *own == id,
        }
    }
}

/// Checks the lists of live and restorable topics to see whether a deletion took effect. If so,
/// returns the result of the deletion.
pub(super) fn deleted(
    topic: &TopicKey,
    at_once: bool,
    living: &TopicListings,
    restorable: &[DeletedListing],
) -> Option<DeletedTopic> {
    let is_stale = living.answered_by.as_ref().is_some_and(|broker| broker.stale);
    let lives = living
        .topics
        .iter()
        .any(|it| topic.matches(&it.name, it.topic_id));
    let kept = restorable
        .iter()
        .filter(|it| topic.matches(&it.name, it.topic_id));
    let kept = kept.max_by_key(|it| it.deleted_ms);
    if is_stale || lives || (at_once && kept.is_some()) {
        return None;
    }
    Some(DeletedTopic {
        topic_id: kept.map(|it| it.topic_id),
        restorable_until_ms: kept.map(|it| it.restorable_until_ms),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admin::v1::BrokerStanding;
    use crate::admin_types::TopicListing;

    #[test]
    fn unanswered_deletion_succeeds_once_topic_is_gone() {
        let id = |number| TopicId::from_slice(&[number; 16]).unwrap();
        let kept = [1, 3, 2].map(|number| DeletedListing {
            name: "orders".to_owned(),
            topic_id: id(number),
            partitions: 1,
            deleted_ms: number.into(),
            restorable_until_ms: 100,
        });
        let orders = TopicKey::Name("orders".to_owned());
        let mut living = TopicListings {
            topics: Vec::new(),
            answered_by: None,
        };
        let newest = deleted(&orders, false, &living, &kept).unwrap();
        assert_eq!(newest.topic_id, Some(id(3)));
        assert!(deleted(&orders, true, &living, &kept).is_none());
        let for_good = deleted(&orders, true, &living, &[]).unwrap();
        assert_eq!(for_good.restorable_until_ms, None);

        let mut cut_off = living.clone();
        cut_off.answered_by = Some(BrokerStanding {
            broker_id: 1,
            contact_ms_ago: None,
            stale: true,
            unready_reasons: Vec::new(),
        });
        assert!(deleted(&orders, false, &cut_off, &kept).is_none());
        living.topics.push(TopicListing {
            name: "orders".to_owned(),
            topic_id: id(4),
            partitions: 1,
            replication_factor: 1,
            internal: false,
        });
        assert!(deleted(&orders, false, &living, &kept).is_none());
        assert!(deleted(&TopicKey::Id(id(1)), false, &living, &kept).is_some());
    }
}
