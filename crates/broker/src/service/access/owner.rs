//! The rights and the quota with which a queue copies dead letters after its owner has left.

use futures::future::BoxFuture;
use tidelog_cluster::queue::{QueueImage, QueueOwner};
use tidelog_cluster::security::Operation;
use tidelog_types::{ErrorCode, Refusal, TopicName, UserName};

use super::authorizer::{Authorizer, Direction, Right, SecurityMode};
use super::caller::Caller;
use crate::share::dead_letters::CopyRights;

impl Caller {
    /// Returns this caller as the owner of a queue, if it is a user.
    pub(in crate::service) fn as_owner(&self) -> Option<Box<QueueOwner>> {
        let (user, address) = (self.user()?.clone(), self.address);
        Some(Box::new(QueueOwner { user, address }))
    }
}

impl CopyRights for Authorizer {
    fn check(&self, queue: &QueueImage, from: &TopicName) -> Result<(), Refusal> {
        let (SecurityMode::Secure, Some(owner), Some(to)) = (
            self.settings.mode,
            &queue.extras.owner,
            &queue.settings.dead_letter_topic,
        ) else {
            return Ok(());
        };
        for (operation, topic) in [(Operation::Read, from), (Operation::Write, to)] {
            if !self.grants(
                Some(&owner.user),
                owner.address,
                Right::Topic(operation, topic.as_str()),
            ) {
                let (problem, remedy) = if self.grants(Some(&owner.user), owner.address, Right::Login) {
                    (
                        format!("lacks the `{operation}` right on topic {topic}"),
                        "grant that right, or ",
                    )
                } else {
                    ("was deleted".to_owned(), "")
                };
                let text = format!("the queue's owner, user {}, {problem}", owner.user);
                let advice = format!(
                    "{remedy}check who reads topic {to} and run `tidelog queue take-over` as another user"
                );
                return Err(Refusal::new(ErrorCode::TopicAuthorizationFailed, text).with_advice(advice));
            }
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
