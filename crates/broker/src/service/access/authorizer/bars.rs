//! A user who has lost an exchange can neither read the queues behind it, nor free their topics by
//! deleting or changing them. [`tidelog_cluster::ways`] has the rule.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, Weak};

use tidelog_cluster::ClusterImage;
use tidelog_cluster::routing::ExchangeName;
use tidelog_cluster::security::Operation;
use tidelog_cluster::ways::{Stop, barred_source, may_bar};
use tidelog_types::{ErrorCode, Refusal, TopicName, UserName};

use super::{Authorizer, Right, Teams};

/// Maximum number of results that are remembered.
const MAX_RESULTS: usize = 50_000;

type Reader<'a> = (&'a UserName, &'a Teams);
/// A place, and its reader's name, teams and address.
type Question = (Stop, UserName, Vec<UserName>, Option<IpAddr>);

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
            let bar = self.bar_at(user, address, Stop::Topic(id))?;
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

    /// Returns the refusal for a reader at this stop, if an exchange bars it.
    pub(in crate::service) fn bar_at(
        &self,
        user: Reader<'_>,
        address: Option<IpAddr>,
        stop: Stop,
    ) -> Option<Refusal> {
        let image = Arc::clone(&self.images.borrow());
        if self.is_above_rules(user.0) {
            return None;
        }
        let question = (stop.clone(), user.0.clone(), user.1.names().to_vec(), address);
        let known = self.bars.lock().of(&image).get(&question).cloned();
        let source = known.unwrap_or_else(|| {
            let source = self.by_rules(user, |_, grantee| barred_source(&image, (grantee, address), stop));
            self.bars.lock().of(&image).insert(question, source.clone());
            source
        })?;
        let text = format!(
            "user {} cannot read or change a queue or topic that has messages from exchange \"{source}\", \
             because it may not read that exchange",
            user.0
        );
        let advice = "ask an administrator for that right, or to delete the queue with its topic";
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
