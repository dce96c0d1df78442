//! The exchanges, bindings, queues and policies of a vhost. Arguments have names as its clients
//! write them, and results have the cluster's names.

use std::collections::BTreeMap;

use tidelog_client::admin::v1::list_bindings_request::End;
use tidelog_client::admin::{Exchanges, Route, v1};
use tidelog_client::{Arguments, Error, ErrorCode, ErrorKind, ExchangeBinding, Result};

use super::{QUEUE_ATTEMPT_TIMEOUT, Tools, malformed, non_empty, page};

/// The most queues that a broker counts in one request.
const MAX_NAMES: usize = 200;
/// Maximum size of a published message's body.
pub const MAX_BODY_BYTES: usize = 3 * 1024 * 1024;

/// The operators' calls for one vhost.
#[derive(Debug, Clone, Copy)]
pub struct VhostTools<'a> {
    tools: Tools<'a>,
    vhost: &'a str,
}

/// Adds [`VhostTools`] to the client's `Exchanges`.
pub trait ExchangesExt {
    fn tools(&self) -> VhostTools<'_>;
}

impl ExchangesExt for Exchanges {
    fn tools(&self) -> VhostTools<'_> {
        VhostTools {
            tools: Tools(self.admin()),
            vhost: self.vhost(),
        }
    }
}

/// Returns a message's arguments in the client's form.
pub fn arguments_of(all: &BTreeMap<String, v1::Argument>) -> Arguments {
    all.iter()
        .map(|(name, one)| (name.clone(), one.clone().into()))
        .collect()
}

/// Returns arguments as messages have them.
pub fn encoded(all: Arguments) -> BTreeMap<String, v1::Argument> {
    all.into_iter().map(|(name, one)| (name, one.into())).collect()
}

/// Returns an ordinary policy for all queues and exchanges that match, with the priority 0.
pub fn new_policy(name: impl Into<String>, pattern: impl Into<String>, definition: Arguments) -> v1::Policy {
    v1::Policy {
        name: name.into(),
        pattern: pattern.into(),
        apply_to: "all".to_owned(),
        definition: encoded(definition),
        ..Default::default()
    }
}

impl VhostTools<'_> {
    /// Lists the exchanges by name. A built-in one is listed while it has bindings.
    pub async fn list_exchanges(self) -> Result<Vec<v1::ExchangeDescription>> {
        let request = v1::ListExchangesRequest {
            vhost: self.vhost.to_owned(),
            page: None,
        };
        Ok(self.tools.list(request).await?.exchanges)
    }

    pub async fn describe_exchange(self, exchange: &str) -> Result<v1::ExchangeDescription> {
        let (vhost, exchange) = (self.vhost.to_owned(), exchange.to_owned());
        let found = self
            .tools
            .call(v1::DescribeExchangeRequest { vhost, exchange })
            .await?;
        found.description.ok_or_else(|| malformed("exchange"))
    }

    /// Deletes an exchange, if it exists, with the bindings from and to it.
    pub async fn delete_exchange(self, exchange: &str, if_unused: bool) -> Result<()> {
        let request = v1::DeleteExchangeRequest {
            vhost: self.vhost.to_owned(),
            exchange: exchange.to_owned(),
            if_unused,
        };
        self.tools.call(request).await.map(drop)
    }

    /// Publishes `message` to this exchange. Returns false if no queue took it. An attempt that may
    /// have stored the message is not repeated, and its error is [`Error::maybe_written`].
    pub async fn publish(self, exchange: &str, message: &v1::PublishRequest) -> Result<bool> {
        if message.body.len() > MAX_BODY_BYTES {
            let error = Error::new(
                ErrorKind::Refused(ErrorCode::MessageTooLarge),
                "the message's body has more than 3 MiB",
            );
            return Err(error.with_advice("publish it with an AMQP client"));
        }
        let request = v1::PublishRequest {
            vhost: self.vhost.to_owned(),
            exchange: exchange.to_owned(),
            ..message.clone()
        };
        let review =
            |_: &mut _, outcome: Result<v1::PublishResponse>, refused: Option<v1::PublishResponse>| {
                let maybe_stored = refused.map(|refused| refused.maybe_stored);
                match outcome {
                    Err(error) if maybe_stored.unwrap_or(error.is_outcome_unknown()) => {
                        Ok(Err(error.into_final().with_maybe_written(true)))
                    }
                    outcome => Ok(Ok(outcome?.routed)),
                }
            };
        self.tools
            .0
            .call_with_refusal(Route::Any, request, review)
            .await?
    }

    /// Returns a queue's declaration and its AMQP consumers.
    pub async fn queue_use(self, queue: &str) -> Result<v1::DescribeDeclaredQueueResponse> {
        self.tools.list(self.use_of(queue, 0, None)).await
    }

    /// Like [`queue_use`](Self::queue_use), with one [`page`] of the consumers.
    pub async fn queue_use_page(
        self,
        queue: &str,
        size: u32,
        token: Option<&str>,
    ) -> Result<v1::DescribeDeclaredQueueResponse> {
        self.tools.call(self.use_of(queue, size, token)).await
    }

    fn use_of(self, queue: &str, size: u32, token: Option<&str>) -> v1::DescribeDeclaredQueueRequest {
        v1::DescribeDeclaredQueueRequest {
            vhost: self.vhost.to_owned(),
            queue: queue.to_owned(),
            page: Some(page(size, token)),
        }
    }

    /// Lists the policies by vhost and name. The vhost `/` lists those of all vhosts.
    pub async fn policies(self) -> Result<Vec<v1::Policy>> {
        let request = v1::ListPoliciesRequest {
            vhost: self.vhost.to_owned(),
            page: None,
        };
        Ok(self.tools.list(request).await?.policies)
    }

    pub async fn set_policy(self, policy: &v1::Policy) -> Result<()> {
        let (vhost, policy) = (self.vhost.to_owned(), Some(policy.clone()));
        self.tools
            .call(v1::SetPolicyRequest { vhost, policy })
            .await
            .map(drop)
    }

    /// Deletes a policy, or an operator's policy, if it exists.
    pub async fn delete_policy(self, name: &str, operator: bool) -> Result<()> {
        let request = v1::DeletePolicyRequest {
            vhost: self.vhost.to_owned(),
            name: name.to_owned(),
            operator,
        };
        self.tools.call(request).await.map(drop)
    }

    /// Lists the stored queues by name. It waits for no coordinator, and gives no figures.
    pub async fn list_queues(self) -> Result<Vec<v1::VhostQueue>> {
        Ok(self.tools.list(self.naming(&[])).await?.queues)
    }

    /// Describes those of the named queues that exist, in the order of the names and with their
    /// figures. That does not keep a queue from expiring.
    pub async fn count_queues(self, names: &[String]) -> Result<Vec<v1::VhostQueue>> {
        let mut all = Vec::with_capacity(names.len());
        for some in names.chunks(MAX_NAMES) {
            all.extend(
                self.tools
                    .call_within(QUEUE_ATTEMPT_TIMEOUT, self.naming(some))
                    .await?
                    .queues,
            );
        }
        Ok(all)
    }

    fn naming(self, queues: &[String]) -> v1::ListVhostQueuesRequest {
        v1::ListVhostQueuesRequest {
            vhost: self.vhost.to_owned(),
            page: None,
            queues: queues.to_vec(),
        }
    }

    /// Drops a queue's waiting messages. Consumers keep those that they hold.
    pub async fn purge_queue(self, queue: &str) -> Result<()> {
        let (vhost, queue) = (self.vhost.to_owned(), queue.to_owned());
        self.tools
            .insist(v1::PurgeVhostQueueRequest { vhost, queue })
            .await
            .map(drop)
    }

    /// Deletes a queue, if it exists, as an AMQP client does.
    pub async fn delete_queue(self, queue: &str, if_unused: bool, if_empty: bool) -> Result<()> {
        let (vhost, queue) = (self.vhost.to_owned(), queue.to_owned());
        self.tools
            .call(v1::DeleteVhostQueueRequest {
                vhost,
                queue,
                if_unused,
                if_empty,
            })
            .await
            .map(drop)
    }

    pub async fn all_bindings(self) -> Result<Vec<ExchangeBinding>> {
        self.bindings(End::All(true)).await
    }

    pub async fn bindings_to_exchange(self, exchange: &str) -> Result<Vec<ExchangeBinding>> {
        self.bindings(End::ToExchange(exchange.to_owned())).await
    }

    /// A change during a long list can repeat or skip entries.
    pub async fn bindings(self, end: End) -> Result<Vec<ExchangeBinding>> {
        let all = self.tools.list(self.bindings_of(end, 0, None)).await?.bindings;
        all.into_iter().map(TryInto::try_into).collect()
    }

    /// Returns one [`page`] of the bindings, perhaps empty, and the token of the next.
    pub async fn bindings_page(
        self,
        end: End,
        size: u32,
        token: Option<&str>,
    ) -> Result<(Vec<ExchangeBinding>, Option<String>)> {
        let found = self.tools.call(self.bindings_of(end, size, token)).await?;
        let some = found.bindings.into_iter().map(TryInto::try_into);
        Ok((some.collect::<Result<_>>()?, non_empty(found.next_token)))
    }

    fn bindings_of(self, end: End, size: u32, token: Option<&str>) -> v1::ListBindingsRequest {
        v1::ListBindingsRequest {
            vhost: self.vhost.to_owned(),
            end: Some(end),
            page: Some(page(size, token)),
        }
    }

    /// Removes a binding, if it exists.
    pub async fn unbind(self, binding: &ExchangeBinding) -> Result<()> {
        let (vhost, binding) = (self.vhost.to_owned(), Some(binding.into()));
        self.tools
            .call(v1::UnbindRequest { vhost, binding })
            .await
            .map(drop)
    }
}
