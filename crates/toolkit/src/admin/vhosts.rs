//! All queues and bindings of a vhost. Brokers of version 1.0 refuse these calls.

use std::collections::BTreeMap;

use tidelog_client::admin::v1::list_bindings_request::End;
use tidelog_client::admin::{Exchanges, v1};
use tidelog_client::{Arguments, ExchangeBinding, Result};

use super::{QUEUE_ATTEMPT_TIMEOUT, Tools};

/// The most queues that a broker counts in one request.
const MAX_NAMES: usize = 200;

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

impl VhostTools<'_> {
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

    async fn bindings(self, end: End) -> Result<Vec<ExchangeBinding>> {
        let request = v1::ListBindingsRequest {
            vhost: self.vhost.to_owned(),
            end: Some(end),
            page: None,
        };
        let all = self.tools.list(request).await?.bindings;
        all.into_iter().map(TryInto::try_into).collect()
    }
}
