//! The rights of exchanges. An exchange takes those of the topic of its name.

use std::sync::Arc;

use tidelog_cluster::queue::QueueSettings;
use tidelog_cluster::route::{self, Need};
use tidelog_cluster::routing::{
    DeadLetterExchange, Destination, Edit, ExchangeName, Key, Policy, PolicyId, PolicyTarget, Subscriber,
    Vhost, sns,
};
use tidelog_cluster::security::Operation;
use tidelog_cluster::ways::{Stop, letter_stops, locked_topic, topics_behind};
use tidelog_cluster::{ClusterImage, TopicImage, level};
use tidelog_types::{ErrorCode, Refusal, UserName};

use super::authorizer::{Right, SecurityMode};
use super::caller::Caller;

/// Maximum number of teams that a binding keeps.
const MAX_TEAMS: usize = 32;

impl Caller {
    pub(in crate::service) fn authorize_exchange(
        &self,
        operation: Operation,
        name: &ExchangeName,
    ) -> Result<(), Refusal> {
        self.authorize_by_rules(operation, name.as_str())
    }

    pub fn may_describe_exchange(&self, name: &ExchangeName) -> bool {
        self.is_allowed(Right::Topic(Operation::Describe, name.as_str()))
    }

    pub(in crate::service) fn may_describe_configs_of(&self, name: &ExchangeName) -> bool {
        self.is_allowed(Right::Topic(Operation::DescribeConfigs, name.as_str()))
    }

    pub(in crate::service) fn authorize_publish(&self, need: Need<'_>) -> Result<(), Refusal> {
        match need {
            Need::Login => self.authorize_any_user(),
            Need::Name(name) => self.authorize_topic_name(Operation::Write, name),
            Need::Topic(topic) => self.authorize_by_id(Operation::Write, topic),
            Need::Exemption(user) if self.applies_rules_to(user) => Err(Refusal::new(
                ErrorCode::TopicAuthorizationFailed,
                "the binding is denied",
            )),
            Need::Exemption(_) => Ok(()),
        }
    }

    /// Refuses to cut a way to a topic from which the caller is barred, because it could read there
    /// afterwards. A new way must pass [`Self::authorize_way`].
    pub(in crate::service) fn authorize_ways(
        &self,
        image: &ClusterImage,
        edit: &Edit,
    ) -> Result<(), Refusal> {
        let first = match edit {
            _ if !self.is_restricted() => return Ok(()),
            Edit::Unbind(binding) => Stop::Routed(binding.destination.clone()),
            Edit::DeleteExchange { name, .. } => Stop::exchange(name.clone()),
            Edit::Bind(new) | Edit::Subscribe(new, _)
                if image.routing.stamp(&Key::Binding(Arc::clone(new))).is_none() =>
            {
                let mut to = vec![Stop::Routed(new.destination.clone())];
                to.extend(sns::redrive_queue(new).map(Stop::queue));
                return self.authorize_way(image, Stop::exchange(new.source.clone()), to);
            }
            _ => return Ok(()),
        };
        let mut topics = topics_behind(image, vec![first]).into_iter();
        let bar = topics.find_map(|topic| self.bar(Right::Topic(Operation::Delete, topic.name.as_str())));
        bar.map_or(Ok(()), Err)
    }

    /// Refuses a way that would bar the readers of a topic to which the caller may only write.
    fn authorize_way(&self, image: &ClusterImage, from: Stop, to: Vec<Stop>) -> Result<(), Refusal> {
        let is_foreign = |topic: &TopicImage| !self.may(Operation::Read, &topic.name);
        let Some(topic) = locked_topic(image, (from, to), is_foreign) else {
            return Ok(());
        };
        let target = if self.may_know(&topic.name) {
            format!("topic {}", topic.name)
        } else {
            "a topic behind it".to_owned()
        };
        let text = format!(
            "this route would lock a reader out of {target}, because a rule denies that reader an exchange \
             whose messages it carries"
        );
        Err(Refusal::new(ErrorCode::TopicAuthorizationFailed, text)
            .with_advice("ask a user who may read that topic to add the route"))
    }

    /// Refuses dead-letter settings for a queue on these topics as [`Self::authorize_way`] does.
    pub(in crate::service) fn authorize_letter_ways(
        &self,
        topics: &[Arc<TopicImage>],
        settings: &QueueSettings,
    ) -> Result<(), Refusal> {
        let Some(authorizer) = self.listener.authorizer.as_ref().filter(|_| self.is_restricted()) else {
            return Ok(());
        };
        let image = Arc::clone(&authorizer.images.borrow());
        let check = |id| self.authorize_way(&image, Stop::Topic(id), letter_stops(&image, settings));
        topics.iter().try_for_each(|topic| check(topic.id))
    }

    /// Refuses to change a vhost's policies while the caller is barred from one of its queues. They
    /// can cut an alternate or dead-letter exchange, or let that queue expire.
    pub(in crate::service) fn authorize_rerouting(
        &self,
        image: &ClusterImage,
        vhost: &Vhost,
    ) -> Result<(), Refusal> {
        let (prefix, is_restricted) = (vhost.prefix(), self.is_restricted());
        let later = image.queues_by_name(prefix.parse().ok().as_ref());
        let mut own = later.take_while(|queue| is_restricted && queue.name.as_str().starts_with(prefix));
        let bar = own.find_map(|queue| self.bar(Right::Group(Operation::Delete, queue.name.as_str())));
        bar.map_or(Ok(()), Err)
    }

    /// Refuses a memory queue that a denied exchange reaches.
    pub(in crate::service) fn authorize_sources(&self, queue: Destination) -> Result<(), Refusal> {
        let reader = self.listener.authorizer.as_ref().zip(self.user());
        let bar = reader.and_then(|(authorizer, user)| {
            authorizer.bar_at((user, self.principal.teams()), self.address, Stop::Routed(queue))
        });
        bar.map_or(Ok(()), Err)
    }

    /// True if this caller's broker holds a user to the rules.
    pub(in crate::service) fn applies_rules_to(&self, user: &UserName) -> bool {
        let authorizer = self.listener.authorizer.as_ref();
        authorizer.is_some_and(|own| own.settings.mode == SecurityMode::Secure && !own.is_above_rules(user))
    }

    /// Returns what a new binding keeps about its creator. The teams that have rules come first.
    pub(in crate::service) fn as_subscriber(&self, image: &ClusterImage) -> Option<Arc<Subscriber>> {
        self.user().filter(|_| image.feature_level >= level::SIXTH)?;
        let mut teams = self.principal.teams().names().to_vec();
        teams.sort_by_key(|team| !image.security.has_rules_of(team));
        teams.truncate(MAX_TEAMS);
        teams.shrink_to_fit();
        Some(Arc::new(Subscriber {
            teams,
            address: self.address,
        }))
    }

    /// True if the caller may see and remove all bindings of an exchange: it may alter the
    /// exchange, or has created it and may still publish. A built-in one belongs to all.
    pub(in crate::service) fn owns_exchange(&self, image: &ClusterImage, name: &ExchangeName) -> bool {
        let may = |operation| self.is_allowed(Right::Topic(operation, name.as_str()));
        let stamp = image.routing.stamp(&Key::Exchange(name.clone()));
        stamp.is_some_and(|own| {
            may(Operation::Alter) || (own.creator.as_ref() == self.user() && may(Operation::Write))
        })
    }

    /// Refuses a caller that may not change all queues of a vhost.
    pub(in crate::service) fn authorize_policies(&self, id: &PolicyId) -> Result<(), Refusal> {
        self.require(Right::Groups(Operation::AlterConfigs, &id.prefix))?;
        if id.is_operator {
            self.authorize_cluster(Operation::AlterConfigs)?;
        }
        Ok(())
    }

    /// Checks the right to change the retention of a vhost's streams.
    pub(in crate::service) fn authorize_retention(&self, id: &PolicyId) -> Result<(), Refusal> {
        self.require(Right::Topics(Operation::AlterConfigs, &id.prefix))
    }

    /// Refuses a policy that does more than the caller may do itself, to any name of the vhost.
    pub(in crate::service) fn authorize_policy(&self, policy: &Policy) -> Result<(), Refusal> {
        self.authorize_policies(&policy.id())?;
        let on_topics = |operation| self.require(Right::Topics(operation, policy.vhost.prefix()));
        for key in policy.definition.keys() {
            match key.as_str() {
                "alternate-exchange" | "dead-letter-exchange" | "message-ttl" | "max-length" => {
                    on_topics(Operation::Read)?;
                }
                // It also redirects the letters of queues that name an exchange themselves.
                "dead-letter-routing-key" => on_topics(Operation::Write)?,
                "expires" => {
                    self.require(Right::Groups(Operation::Delete, policy.vhost.prefix()))?;
                    on_topics(Operation::Delete)?;
                }
                "max-age" | "max-length-bytes" => {
                    on_topics(Operation::Read)?;
                    if policy.suits(PolicyTarget::Stream) {
                        self.authorize_retention(&policy.id())?;
                    }
                }
                _ => {}
            }
        }
        if let Some(alternate) = policy.alternate() {
            self.authorize_exchange(Operation::Write, &alternate)?;
        }
        self.authorize_dead_letters(policy.dead_letter_exchange().as_ref())
    }

    pub(in crate::service) fn may_see_policies(&self, vhost: &Vhost) -> bool {
        self.is_allowed(Right::Groups(Operation::DescribeConfigs, vhost.prefix()))
    }

    /// Refuses a dead-letter exchange to which the caller may not publish.
    pub(in crate::service) fn authorize_dead_letters(
        &self,
        target: Option<&DeadLetterExchange>,
    ) -> Result<(), Refusal> {
        let Some(target) = target else {
            return Ok(());
        };
        let image = match &self.listener.authorizer {
            Some(authorizer) => Arc::clone(&authorizer.images.borrow()),
            None => Arc::default(),
        };
        route::authorize_dead_letters(&image, target, &|need| self.authorize_publish(need))
    }
}
