//! Calls the handler of an action of SNS.
//!
//! - `topics`: topics, with their attributes and tags
//! - `subscriptions`: their subscriptions
//! - `publish`: checks messages, and finds their subscribers
//! - `copies`: the records that those get

mod copies;
mod publish;
mod subscriptions;
mod topics;

use tidelog_broker::service::Services;
use tidelog_sqs::Error;
use tidelog_sqs::sns::{Request, Response, SubscriptionAction, TopicAction};

use self::publish::Publishes;
use crate::call::Call;
use crate::errors::join;

pub(crate) struct Sns {
    publishes: Publishes,
}

impl Sns {
    /// Registers the metrics. Call it once for a broker.
    pub(crate) fn new(services: &Services) -> Self {
        Self {
            publishes: Publishes::new(&services.metrics),
        }
    }

    pub(crate) async fn serve(&self, call: &Call<'_>, request: Request) -> Result<Response, Error> {
        match request {
            Request::OnTopic(name, action) => self.on_topic(call, &name, action).await,
            Request::OnSubscription(name, SubscriptionAction::GetAttributes) => {
                subscriptions::attributes(call, &name)
            }
            Request::OnSubscription(name, SubscriptionAction::SetAttributes(changes)) => {
                subscriptions::alter(call, &name, &changes).await
            }
            Request::OnSubscription(name, SubscriptionAction::Unsubscribe) => {
                subscriptions::remove(call, &name).await
            }
            Request::ListTopics(token) => topics::list(call, token.as_deref()),
            Request::ListSubscriptions { topic, after } => {
                subscriptions::list(call, topic.as_deref(), after.as_deref())
            }
        }
    }

    async fn on_topic(&self, call: &Call<'_>, name: &str, action: TopicAction) -> Result<Response, Error> {
        match action {
            TopicAction::Publish(publication) => {
                let receipt = self.publishes.one(call, name, *publication).await?;
                Ok(Response::Publish(receipt))
            }
            TopicAction::PublishBatch(entries) => {
                let (ids, publications) = entries.into_iter().unzip();
                join(ids, self.publishes.batch(call, name, publications).await?).map(Response::PublishBatch)
            }
            TopicAction::Create(attributes, tags) => topics::create(call, name, attributes, tags).await,
            TopicAction::Delete => topics::delete(call, name).await,
            TopicAction::GetAttributes => topics::attributes(call, name),
            TopicAction::SetAttributes(attributes) => topics::alter(call, name, attributes).await,
            TopicAction::ListTags => topics::list_tags(call, name),
            TopicAction::Tag(tags) => topics::change_tags(call, name, tags, Vec::new()).await,
            TopicAction::Untag(keys) => topics::change_tags(call, name, [].into(), keys).await,
            TopicAction::Subscribe(endpoint, changes) => {
                subscriptions::create(call, name, &endpoint, &changes).await
            }
        }
    }
}
