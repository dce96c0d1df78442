//! A user who has lost an exchange can neither read the queues behind it, nor free their topics by
//! deleting or changing them. [`tidelog_cluster::subscription`] has the rule.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, Weak};

use tidelog_cluster::ClusterImage;
use tidelog_cluster::routing::{Destination, ExchangeName};
use tidelog_cluster::security::Operation;
use tidelog_cluster::subscription::{barred_source, entrances, may_bar};
use tidelog_types::{ErrorCode, Refusal, TopicName, UserName};

use super::{Authorizer, Right, Teams};

/// Maximum number of results that are remembered.
const MAX_RESULTS: usize = 50_000;

type Reader<'a> = (&'a UserName, &'a Teams);
/// A queue, and its reader's name, teams and address.
type Question = (Destination, UserName, Vec<UserName>, Option<IpAddr>);

/// The results for one version of the metadata. A queue may have many bindings.
#[derive(Default)]
pub(super) struct Bars {
    image: Weak<ClusterImage>,
    results: BTreeMap<Question, Option<ExchangeName>>,
}

impl Authorizer {
    /// Returns the refusal of a right on a topic or queue, if only an exchange keeps the user from
    /// reading that topic.
    pub(in crate::service) fn bar(
        &self,
        user: Reader<'_>,
        address: Option<IpAddr>,
        right: Right<&str>,
    ) -> Option<Refusal> {
        use Operation::{AlterConfigs, Delete, Read};
        if !matches!(
            right,
            Right::Topic(Read | Delete, _) | Right::Group(Delete | AlterConfigs, _)
        ) {
            return None;
        }
        let image = Arc::clone(&self.images.borrow());
        if !may_bar(&image, user.0) {
            return None;
        }
        let at_topic = |id| {
            let topic = image.topic(id).or_else(|| image.deleted_topic(id))?;
            let at = |(queue, _)| self.bar_at(user, address, Destination::Queue(queue));
            let bar = match entrances(&image, id).next()? {
                routed @ (_, true) => at(routed),
                _ => entrances(&image, id).find_map(at),
            }?;
            let read = Right::Topic(Read, topic.name.as_str());
            self.by_rules(user, |rules, grantee| read.is_granted(rules, grantee, address))
                .then_some(bar)
        };
        match right {
            Right::Topic(_, name) => {
                let name: TopicName = name.parse().ok()?;
                let deleted = || {
                    image
                        .deleted_topics_named(name.clone())
                        .find_map(|topic| at_topic(topic.id))
                };
                image
                    .topic_by_name(&name)
                    .map_or_else(deleted, |topic| at_topic(topic.id))
            }
            Right::Group(_, name) => {
                let queue = image.queue_by_name(&name.parse().ok()?)?;
                queue.topics.iter().find_map(|topic| at_topic(topic.id))
            }
            _ => None,
        }
    }

    /// Returns the refusal for a reader of this queue, if an exchange bars it.
    pub(in crate::service) fn bar_at(
        &self,
        user: Reader<'_>,
        address: Option<IpAddr>,
        queue: Destination,
    ) -> Option<Refusal> {
        let image = Arc::clone(&self.images.borrow());
        if self.is_above_rules(user.0) {
            return None;
        }
        let question = (queue.clone(), user.0.clone(), user.1.names().to_vec(), address);
        let known = self.bars.lock().of(&image).get(&question).cloned();
        let source = known.unwrap_or_else(|| {
            let source = self.by_rules(user, |_, grantee| {
                barred_source(&image, (grantee, address), queue)
            });
            self.bars.lock().of(&image).insert(question, source.clone());
            source
        })?;
        let text = format!(
            "user {} cannot read or change a queue that gets messages from exchange \"{source}\", because it \
             may not read that exchange",
            user.0
        );
        let advice = "ask an administrator for that right, or to unbind and purge the queue";
        Some(Refusal::new(ErrorCode::TopicAuthorizationFailed, text).with_advice(advice))
    }
}

impl Bars {
    fn of(&mut self, image: &Arc<ClusterImage>) -> &mut BTreeMap<Question, Option<ExchangeName>> {
        let is_current = std::ptr::eq(self.image.as_ptr(), Arc::as_ptr(image));
        if !is_current || self.results.len() >= MAX_RESULTS {
            *self = Self {
                image: Arc::downgrade(image),
                results: BTreeMap::new(),
            };
        }
        &mut self.results
    }
}
