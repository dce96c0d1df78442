//! The rights and the quota with which a queue copies dead letters.

use std::sync::Arc;

use futures::future::BoxFuture;
use tidelog_cluster::queue::{QueueImage, QueueOwner};
use tidelog_cluster::route::{Need, authorize_dead_letters};
use tidelog_cluster::security::Operation;
use tidelog_types::{ErrorCode, Refusal, TopicName, UserName};

use super::authorizer::{Authorizer, Direction, Right, SecurityMode};
use super::caller::{Caller, Principal};
use super::teams::Teams;
use crate::share::dead_letters::CopyRights;

impl Caller {
    /// Returns this caller as the owner of a queue, if it is a user.
    pub(in crate::service) fn as_owner(&self) -> Option<Box<QueueOwner>> {
        let (user, address) = (self.user()?.clone(), self.address);
        let teams = self.principal.teams().names().into();
        Some(Box::new(QueueOwner { user, teams, address }))
    }
}

impl Principal {
    /// Returns the identity with which a queue's dead letters are published.
    pub(in crate::service) fn of_owner(owner: &QueueOwner) -> Self {
        let user = owner.user.clone();
        if user.is_local() {
            return Self::User(user);
        }
        Self::Issued {
            user,
            teams: Teams::new(Arc::clone(&owner.teams)),
            is_console: false,
        }
    }
}

impl Authorizer {
    /// Returns the owner whose rights a queue's dead letters need. One who is deleted, or may no
    /// longer use any topic, gains nothing by them, and must not stop a team's queue. A queue that
    /// taps the topics of others does end with that owner's rights.
    pub(in crate::service) fn owner_of<'a>(&self, queue: &'a QueueImage) -> Option<&'a QueueOwner> {
        let is_tap = queue.extras.own_topic.is_none() && queue.declaration().is_none();
        queue.extras.owner.as_ref().filter(|owner| {
            let (user, teams) = (&owner.user, Teams::new(Arc::clone(&owner.teams)));
            is_tap
                || self.is_above_rules(user)
                || self.by_rules((user, &teams), |rules, grantee| {
                    let may = |operation| rules.allows_any_topic(grantee, owner.address, operation);
                    self.exists(rules, user) && (may(Operation::Read) || may(Operation::Write))
                })
        })
    }

    /// Refuses copies to `target`, which is named for the advice, if the owner lacks a right.
    fn check_owner(&self, owner: &QueueOwner, right: Right<&str>, target: &str) -> Result<(), Refusal> {
        let teams = Teams::new(Arc::clone(&owner.teams));
        let has = |right| self.grants(Some((&owner.user, &teams)), owner.address, right);
        if has(right) {
            return Ok(());
        }
        if let Some(bar) = self.bar((&owner.user, &teams), owner.address, right) {
            return Err(bar);
        }
        let (problem, remedy) = match right {
            Right::Topic(operation, topic) if has(Right::Login) => (
                format!("lacks the `{operation}` right on topic {topic}"),
                "grant that right, or ",
            ),
            _ if owner.user.is_local() => ("was deleted".to_owned(), ""),
            _ => ("belongs to no identity provider of this broker".to_owned(), ""),
        };
        let text = format!("the queue's owner, user {}, {problem}", owner.user);
        let advice =
            format!("{remedy}check who reads {target} and run `tidelog queue take-over` as another user");
        Err(Refusal::new(ErrorCode::TopicAuthorizationFailed, text).with_advice(advice))
    }
}

impl CopyRights for Authorizer {
    fn check(&self, queue: &QueueImage, from: &TopicName) -> Result<(), Refusal> {
        let (SecurityMode::Secure, Some(owner)) = (self.settings.mode, self.owner_of(queue)) else {
            return Ok(());
        };
        let read = Right::Topic(Operation::Read, from.as_str());
        if let Some(to) = &queue.settings.dead_letter_topic {
            let target = format!("topic {to}");
            self.check_owner(owner, read, &target)?;
            self.check_owner(owner, Right::Topic(Operation::Write, to.as_str()), &target)?;
        }
        if let Some(to) = &queue.settings.dead_letter_exchange {
            let (target, image) = ("its dead-letter exchange", Arc::clone(&self.images.borrow()));
            self.check_owner(owner, read, target)?;
            authorize_dead_letters(&image, to, &|need| {
                let right = match need {
                    Need::Login | Need::Exemption(_) => Right::Login,
                    Need::Name(name) => Right::Topic(Operation::Write, name),
                    Need::Topic(topic) => Right::Topic(Operation::Write, topic.name.as_str()),
                };
                self.check_owner(owner, right, target)
            })?;
        }
        Ok(())
    }

    fn admit<'a>(&'a self, owner: &'a UserName) -> BoxFuture<'a, Result<Option<usize>, Refusal>> {
        Box::pin(async move {
            match self.meter(owner, Direction::Produce) {
                Some(meter) => meter.admit_step().await.map(Some),
                None => Ok(None),
            }
        })
    }

    fn charge(&self, owner: &UserName, bytes: usize) {
        if let Some(meter) = self.meter(owner, Direction::Produce) {
            meter.pay_delivery(bytes);
        }
    }
}
