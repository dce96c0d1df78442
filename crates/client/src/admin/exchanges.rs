//! Admin calls for exchanges, bindings and declared queues.

use super::{Admin, Route, v1};
use crate::admin_types::exchanges::{
    Argument, Arguments, Exchange, ExchangeBinding, MessageRoute, QueueDeclaration,
};
use crate::error::Result;
use crate::wire::exchanges::{destination, encoded};

/// Declares the routing of one vhost, which AMQP's clients use.
///
/// Arguments have names as that vhost's clients write them. Results have the cluster's names:
/// `orders` in the vhost `shop` is `shop.orders`, which is also its name in `/`.
///
/// An exchange has the rights of the topic of its name, and a missing one gives
/// `RESOURCE_NOT_FOUND`. A change needs feature level 5, and may be repeated. Older brokers fail
/// with [`ErrorKind::Unsupported`](crate::ErrorKind::Unsupported).
///
/// ```no_run
/// # async fn example(client: tidelog_client::Client) -> tidelog_client::Result<()> {
/// use tidelog_client::{Destination, Exchange, ExchangeBinding, QueueDeclaration};
///
/// let shop = client.admin().exchanges("shop");
/// shop.declare(&Exchange::new("events", "topic")).await?;
/// shop.declare_queue(&QueueDeclaration::new("mail")).await?;
/// let mail = Destination::Queue("mail".into());
/// shop.bind(&ExchangeBinding::new("events", mail, "order.*")).await?;
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone)]
pub struct Exchanges {
    admin: Admin,
    vhost: String,
}

impl Admin {
    /// Returns a handle for the routing of a vhost. `/` reaches that of all vhosts.
    pub fn exchanges(&self, vhost: &str) -> Exchanges {
        Exchanges {
            admin: self.clone(),
            vhost: vhost.to_owned(),
        }
    }
}

impl Exchanges {
    /// Returns the `Admin` that makes the calls.
    pub fn admin(&self) -> &Admin {
        &self.admin
    }

    /// Returns the name of the vhost.
    pub fn vhost(&self) -> &str {
        &self.vhost
    }

    /// Returns the queues that a message would reach. It sends nothing. The default exchange has
    /// the empty name.
    pub async fn route(&self, exchange: &str, key: &str, headers: &Arguments) -> Result<MessageRoute> {
        let request = v1::RouteRequest {
            vhost: self.vhost.clone(),
            exchange: exchange.to_owned(),
            key: key.to_owned(),
            headers: encoded(headers),
        };
        let found = self.admin.call(Route::Any, request).await?;
        Ok(MessageRoute {
            queues: found.queues.into_iter().map(destination).collect::<Result<_>>()?,
            others: found.others,
        })
    }

    /// Creates an exchange. Fails with `INVALID_CONFIG` if it exists with other settings.
    pub async fn declare(&self, exchange: &Exchange) -> Result<()> {
        let new = exchange.clone();
        let texts = new
            .arguments
            .into_iter()
            .map(|(name, text)| (name, Argument::Text(text).into()));
        let exchange = Some(v1::Exchange {
            name: new.name,
            kind: new.kind,
            durable: new.durable,
            auto_delete: new.auto_delete,
            internal: new.internal,
            alternate: new.alternate,
            arguments: texts.collect(),
        });
        let request = v1::DeclareExchangeRequest {
            vhost: self.vhost.clone(),
            exchange,
        };
        self.admin.call(Route::Any, request).await.map(drop)
    }

    /// Adds a binding. It needs read on the source, and write on the destination or its topic.
    pub async fn bind(&self, binding: &ExchangeBinding) -> Result<()> {
        let request = v1::BindRequest {
            vhost: self.vhost.clone(),
            binding: Some(binding.into()),
        };
        self.admin.call(Route::Any, request).await.map(drop)
    }

    /// Creates a queue with its topic, so that an AMQP client's equal declaration succeeds. Fails
    /// with `INVALID_CONFIG` if it was declared with other settings.
    pub async fn declare_queue(&self, queue: &QueueDeclaration) -> Result<()> {
        let declaration = Some(v1::QueueDeclaration {
            name: queue.name.clone(),
            durable: queue.durable,
            auto_delete: queue.auto_delete,
            arguments: encoded(&queue.arguments),
        });
        let request = v1::DeclareQueueRequest {
            vhost: self.vhost.clone(),
            declaration,
        };
        self.admin.call(Route::Any, request).await.map(drop)
    }
}
