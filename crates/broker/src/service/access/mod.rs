//! Authorization: the checks that the services make before they act for a [`Caller`].
//!
//! A method named `authorize…` is for a right that the call needs. If the right is missing, it
//! records that, and on a secure broker it fails. Only services can call these methods. A method
//! named `may…` is for leaving something out of a response, and records nothing.
//!
//! A right is checked by name before the resource is looked up, so that a refusal does not reveal
//! whether the resource exists. The rules for internal topics hold on every broker and for every
//! user: clients cannot change them, and only clients that understand their format can see them.
//!
//! - [`caller`]: the caller's identity
//! - [`authorizer`]: the rules and the state of quotas
//! - `exchanges`: the rights of exchanges and publishers
//! - [`next_fetches`]: a caller's positions between two fetches
//! - `owner`: the rights of a queue's owner
//! - `quota`, `storage`: apply quotas to a caller
//! - [`teams`]: the teams of a user of single sign-on
//! - [`topic_ref`]: a request's reference to a topic, by name or id

pub mod authorizer;
pub mod caller;
mod exchanges;
pub mod next_fetches;
mod owner;
mod quota;
mod storage;
pub mod teams;
#[cfg(test)]
mod tests;
pub mod topic_ref;

use std::sync::Arc;

use tidelog_cluster::image::{ClusterImage, TopicImage};
use tidelog_cluster::level;
pub use tidelog_cluster::security::Operation;
use tidelog_group::{Subscription, Topics};
use tidelog_types::{Actor, ErrorCode, GroupId, Refusal, TopicName, TransactionalId, UserName};

use self::authorizer::{RefusalKind, Right, SecurityMode};
pub(super) use self::quota::Meter;
use crate::service::{Caller, Principal};

impl Caller {
    /// Returns this caller for a call in which, as in Kafka, an operation on the cluster stands for
    /// the rights on every topic and group. A rule that denies such a right still wins.
    #[must_use]
    pub fn by_cluster_right(&self, operation: Operation) -> Self {
        Self {
            cluster_right: Some(operation),
            ..self.clone()
        }
    }

    /// Returns this caller for a step that another right covers, or that only undoes its own.
    pub(super) fn without_checks(&self) -> Self {
        Self {
            principal: Principal::Broker,
            ..self.clone()
        }
    }

    /// Waits until a change of the rules makes `check` fail.
    pub(super) async fn denial(&self, check: impl Fn() -> Result<(), Refusal>) -> Refusal {
        if let Some(authorizer) = self.listener.authorizer.as_ref().filter(|_| self.is_restricted()) {
            let mut images = authorizer.images.clone();
            loop {
                images.mark_unchanged();
                if let Err(refusal) = check() {
                    return refusal;
                }
                if images.changed().await.is_err() {
                    break;
                }
            }
        }
        std::future::pending().await
    }

    /// Refuses an operation that the caller may not perform on `topic`, with
    /// TOPIC_AUTHORIZATION_FAILED. For an internal topic, the error may be INVALID_TOPIC_EXCEPTION.
    pub(super) fn authorize(&self, operation: Operation, topic: &TopicName) -> Result<(), Refusal> {
        self.check_internal(operation, topic)?;
        self.authorize_by_rules(operation, topic.as_str())
    }

    /// Like [`Self::authorize`], for a topic that was looked up. A deleted topic may have a name
    /// that has become internal since.
    pub(super) fn authorize_found(&self, operation: Operation, topic: &TopicImage) -> Result<(), Refusal> {
        if topic.is_internal {
            self.check_internal(operation, &topic.name)?;
        }
        self.authorize_by_rules(operation, topic.name.as_str())
    }

    fn authorize_by_rules(&self, operation: Operation, topic: &str) -> Result<(), Refusal> {
        if self.creates_by_cluster_right(operation, topic) {
            return Ok(());
        }
        self.require(Right::Topic(operation, topic))
    }

    /// True if this is a creation that the right to create on the cluster covers.
    fn creates_by_cluster_right(&self, operation: Operation, topic: &str) -> bool {
        operation == Operation::Create
            && self
                .by_cluster_right(operation)
                .has(Right::Topic(operation, topic))
    }

    /// Like [`Self::authorize`], for a topic that the request identifies by its id. The refusal
    /// names the topic only if the caller may describe it.
    pub(super) fn authorize_by_id(&self, operation: Operation, topic: &TopicImage) -> Result<(), Refusal> {
        self.authorize_found(operation, topic).map_err(|refused| {
            if self.may_know(&topic.name) {
                return refused;
            }
            let refused = Right::Topic(operation, "NAME").refusal(self.user());
            let advice = format!(
                "{} (NAME stands for the topic's name. For a queue from SQS's CreateQueue, it is the \
                 queue's)",
                refused.advice
            );
            refused
                .with_advice(advice)
                .context(format!("cannot access the topic with id {}", topic.id))
        })
    }

    /// Refuses access to a group's offsets in `topic`. The rules for internal topics do not apply,
    /// because offsets reveal no records.
    pub(super) fn authorize_offsets(&self, operation: Operation, topic: &TopicName) -> Result<(), Refusal> {
        self.require(Right::Topic(operation, topic.as_str()))
    }

    /// Refuses an operation by the rules for a topic of this name, which need not be a valid one.
    pub(super) fn authorize_topic_name(&self, operation: Operation, name: &str) -> Result<(), Refusal> {
        self.require(Right::Topic(operation, name))
    }

    /// Refuses an operation on a group with GROUP_AUTHORIZATION_FAILED.
    pub(super) fn authorize_group(&self, operation: Operation, group: &GroupId) -> Result<(), Refusal> {
        self.require(Right::Group(operation, group.as_str()))
    }

    /// Refuses an operation on a transactional id with TRANSACTIONAL_ID_AUTHORIZATION_FAILED.
    pub(super) fn authorize_transaction(
        &self,
        operation: Operation,
        id: &TransactionalId,
    ) -> Result<(), Refusal> {
        self.require(Right::TransactionalId(operation, id.as_str()))
    }

    /// Refuses an operation on the cluster with CLUSTER_AUTHORIZATION_FAILED.
    pub(super) fn authorize_cluster(&self, operation: Operation) -> Result<(), Refusal> {
        self.require(Right::Cluster(operation))
    }

    /// Refuses a change to users, tokens, rules or quotas without these rights on the cluster. A
    /// migrating broker refuses it too, because the change would outlast the migration.
    pub(super) fn authorize_security_change(&self, operations: &[Operation]) -> Result<(), Refusal> {
        for right in operations.iter().copied().map(Right::Cluster) {
            self.require(right)?;
            if !self.has(right) {
                return Err(right.refusal(self.user()));
            }
        }
        if self.principal.is_console() && operations.contains(&Operation::Alter) {
            let text = "a web console login cannot change users, tokens or ACL rules";
            return Err(Refusal::new(ErrorCode::ClusterAuthorizationFailed, text)
                .with_advice("authenticate with a password, a certificate or an API token"));
        }
        Ok(())
    }

    /// Refuses a caller that is no user, with CLUSTER_AUTHORIZATION_FAILED. This is the check for
    /// calls that need no rule.
    pub(super) fn authorize_any_user(&self) -> Result<(), Refusal> {
        self.require(Right::Login)
    }

    /// Refuses a producer id to a caller that may write to no topic.
    pub(super) fn authorize_producer_id(&self) -> Result<(), Refusal> {
        self.require(Right::ProducerId)
    }

    /// Refuses a member that may not read its group and topics, or may not describe every topic
    /// that its pattern can cover. It would keep partitions from the others.
    pub(super) fn authorize_member(
        &self,
        group: &GroupId,
        (subscription, topics): (&Subscription, &Topics),
    ) -> Result<(), Refusal> {
        self.authorize_group(Operation::Read, group)?;
        let read = |topic: &TopicName| self.authorize_offsets(Operation::Read, topic);
        subscription.topics().iter().try_for_each(read)?;
        let Some(prefix) = subscription.pattern_prefix() else {
            return Ok(());
        };
        self.require(Right::Pattern(prefix))?;
        if self.is_allowed(Right::Topics(Operation::Read, prefix)) {
            return Ok(());
        }
        let matches = subscription.resolve(topics).into_iter();
        matches.filter_map(|id| topics.name(id)).try_for_each(read)
    }

    /// True if [`Self::authorize`] would succeed.
    pub fn may(&self, operation: Operation, topic: &TopicName) -> bool {
        self.check_internal(operation, topic).is_ok()
            && (self.is_allowed(Right::Topic(operation, topic.as_str()))
                || self.creates_by_cluster_right(operation, topic.as_str()))
    }

    /// True if the rules let the caller learn this topic's name, even if it is an internal one.
    pub fn may_know(&self, topic: &TopicName) -> bool {
        self.is_allowed(Right::Topic(Operation::Describe, topic.as_str()))
    }

    /// True if [`Self::authorize_group`] would succeed.
    pub fn may_on_group(&self, operation: Operation, group: &GroupId) -> bool {
        self.is_allowed(Right::Group(operation, group.as_str()))
    }

    /// True if the caller may describe a transactional id.
    pub fn may_describe_transaction(&self, id: &TransactionalId) -> bool {
        self.is_allowed(Right::TransactionalId(Operation::Describe, id.as_str()))
    }

    /// True if [`Self::authorize_cluster`] would succeed.
    pub fn may_on_cluster(&self, operation: Operation) -> bool {
        self.is_allowed(Right::Cluster(operation))
    }

    /// True if the caller may describe the cluster.
    pub fn may_describe_cluster(&self) -> bool {
        self.may_on_cluster(Operation::Describe)
    }

    /// Returns the topics that the caller may see, sorted by name, starting after `after`.
    pub fn topics<'a>(
        &'a self,
        image: &'a ClusterImage,
        after: Option<&TopicName>,
    ) -> impl Iterator<Item = &'a Arc<TopicImage>> {
        let topics = image.topics_by_name(after);
        topics.filter(|topic| self.may(Operation::Describe, &topic.name))
    }

    /// Returns the user to whose share a new topic, group or transactional id counts.
    pub(super) fn creator(&self, image: &ClusterImage) -> Option<UserName> {
        self.user()
            .filter(|_| image.feature_level >= level::FIFTH)
            .cloned()
    }

    /// Returns the user to store with a lock or transaction, if that user can be deleted. A super
    /// user with a certificate need not be in the metadata, and a provider's user never is.
    pub(super) fn actor(&self, image: &ClusterImage) -> Option<Arc<Actor>> {
        let user = self
            .user()
            .filter(|user| user.is_local() && image.feature_level >= level::FIFTH)?;
        let super_users = &self.listener.authorizer.as_ref()?.settings.super_users;
        (image.security.user(user).is_some() || !super_users.contains(user)).then(|| {
            Arc::new(Actor {
                user: user.clone(),
                known_at: image.index.0,
            })
        })
    }

    /// Returns the user to store with a transaction. From level 7 on, that is any user whom a deny
    /// can stop.
    pub(super) fn transaction_actor(&self, image: &ClusterImage) -> Option<Arc<Actor>> {
        if image.feature_level < level::SEVENTH {
            return self.actor(image);
        }
        let user = self.user().filter(|user| self.applies_rules_to(user))?.clone();
        let known_at = image.index.0;
        Some(Arc::new(Actor { user, known_at }))
    }

    /// True if a missing right makes this caller's calls fail.
    pub(super) fn is_restricted(&self) -> bool {
        let authorizer = self.listener.authorizer.as_ref();
        self.principal != Principal::Broker
            && authorizer.is_none_or(|authorizer| authorizer.settings.mode == SecurityMode::Secure)
    }

    pub(super) const fn user(&self) -> Option<&UserName> {
        self.principal.user()
    }

    /// True if the caller has a right. Without an authorizer, only brokers have any.
    fn has(&self, right: Right<&str>) -> bool {
        let user = self.user().map(|user| (user, self.principal.teams()));
        self.principal == Principal::Broker
            || self.listener.authorizer.as_ref().is_some_and(|authorizer| {
                authorizer.settings.mode == SecurityMode::Open
                    || authorizer.grants(user, self.address, right)
                    || self.cluster_right.is_some_and(|operation| {
                        authorizer.grants_by_cluster(user, self.address, operation, right)
                    })
            })
    }

    fn is_allowed(&self, right: Right<&str>) -> bool {
        !self.is_restricted() || self.has(right)
    }

    /// Returns the refusal of a right that an exchange withholds.
    fn bar(&self, right: Right<&str>) -> Option<Refusal> {
        let user = (self.user()?, self.principal.teams());
        self.listener.authorizer.as_ref()?.bar(user, self.address, right)
    }

    fn require(&self, right: Right<&str>) -> Result<(), Refusal> {
        if self.has(right) {
            return Ok(());
        }
        if let Some(bar) = self.bar(right).filter(|_| self.is_restricted()) {
            if let Some(authorizer) = &self.listener.authorizer {
                authorizer.metrics.denials.inc();
            }
            return Err(bar);
        }
        if let Some(authorizer) = &self.listener.authorizer {
            authorizer.record(RefusalKind {
                user: self.user().cloned(),
                teams: self.principal.teams().clone(),
                address: self.address,
                client_id: Arc::clone(&self.client_id),
                right: right.owned(),
            });
        }
        if self.is_restricted() {
            return Err(right.refusal(self.user()));
        }
        Ok(())
    }

    /// True if this name belongs to the cluster itself, by this broker's metadata.
    pub(super) fn is_internal(&self, topic: &TopicName) -> bool {
        match &self.listener.authorizer {
            Some(authorizer) if topic.as_str() == TopicName::SHARE_GROUP_STATE => {
                authorizer.images.borrow().is_internal(topic)
            }
            _ => topic.is_internal(),
        }
    }

    /// Refuses an operation that no client may perform on an internal topic.
    pub(super) fn check_internal(&self, operation: Operation, topic: &TopicName) -> Result<(), Refusal> {
        use Operation::{AlterConfigs, Create, Describe, DescribeConfigs, Read, Write};
        let what = match operation {
            _ if !self.is_internal(topic) => return Ok(()),
            Read | Describe | DescribeConfigs if self.sees_internal_topics => return Ok(()),
            Read | Describe | DescribeConfigs | AlterConfigs if !self.sees_internal_topics => {
                let text = format!("internal topic {topic} is hidden from Kafka clients");
                return Err(Refusal::new(ErrorCode::UnknownTopicOrPartition, text)
                    .with_advice("use the consumer group APIs to read offsets"));
            }
            Write => "clients cannot produce to it",
            Create => "choose another name",
            _ => "it cannot be altered or deleted",
        };
        tracing::debug!(%topic, ?operation, caller = %self, "rejected an operation on an internal topic");
        let text = format!("{topic} is an internal topic");
        Err(Refusal::new(ErrorCode::InvalidTopicException, text).with_advice(what))
    }
}
