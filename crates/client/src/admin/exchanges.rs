//! Admin calls for exchanges, bindings and declared queues.

use std::time::Duration;

use super::{ATTEMPT_TIMEOUT, Admin};
use crate::admin_types::exchanges::{
    Arguments, BindingEnd, Exchange, ExchangeBinding, ExchangeDescription, ExchangeMessage, MessageRoute,
    Policy, QueueDeclaration, QueueUse,
};
use crate::error::Result;
use crate::wire::exchanges as wire;

/// Manages the routing of one vhost, which AMQP's clients use.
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

    /// Lists the exchanges that this client may describe, by name. A built-in one is listed while
    /// it has bindings.
    pub async fn list(&self) -> Result<Vec<ExchangeDescription>> {
        let (mut all, mut token) = (Vec::new(), None::<String>);
        loop {
            let call = |channel, left| wire::list(channel, &self.vhost, token.as_deref(), left);
            let (more, next) = self.admin.call_any_broker(ATTEMPT_TIMEOUT, call).await?;
            all.extend(more);
            if next.is_none() {
                return Ok(all);
            }
            token = next;
        }
    }

    /// Returns an exchange's settings.
    pub async fn describe(&self, exchange: &str) -> Result<ExchangeDescription> {
        let call = |channel, left| wire::describe(channel, &self.vhost, exchange, left);
        self.admin.call_any_broker(ATTEMPT_TIMEOUT, call).await
    }

    /// Lists the bindings whose two ends this client may describe. A change during a long list can
    /// repeat or skip entries.
    pub async fn bindings(&self, end: BindingEnd<'_>) -> Result<Vec<ExchangeBinding>> {
        let (mut all, mut token) = self.bindings_page(end, 0, None).await?;
        while token.is_some() {
            let (more, next) = self.bindings_page(end, 0, token.as_deref()).await?;
            all.extend(more);
            token = next;
        }
        Ok(all)
    }

    /// Returns up to `size` of the [`bindings`](Self::bindings), perhaps none, and the token of the
    /// next page. A size of 0 leaves it to the broker. `token` is `None` for the first page.
    pub async fn bindings_page(
        &self,
        end: BindingEnd<'_>,
        size: u32,
        token: Option<&str>,
    ) -> Result<(Vec<ExchangeBinding>, Option<String>)> {
        let call = |channel, left| wire::bindings(channel, &self.vhost, end, (size, token), left);
        self.admin.call_for_queue(ATTEMPT_TIMEOUT, call).await
    }

    /// Returns a queue's declaration and its AMQP consumers.
    pub async fn queue_use(&self, queue: &str) -> Result<QueueUse> {
        let (mut all, mut token) = self.queue_use_page(queue, 0, None).await?;
        while token.is_some() {
            let (more, next) = self.queue_use_page(queue, 0, token.as_deref()).await?;
            all.consumers.extend(more.consumers);
            token = next;
        }
        Ok(all)
    }

    /// Like [`queue_use`](Self::queue_use), with one page of the consumers. The pages work as in
    /// [`bindings_page`](Self::bindings_page).
    pub async fn queue_use_page(
        &self,
        queue: &str,
        size: u32,
        token: Option<&str>,
    ) -> Result<(QueueUse, Option<String>)> {
        let call = |channel, left| wire::queue_use(channel, &self.vhost, queue, (size, token), left);
        self.admin.call_for_queue(ATTEMPT_TIMEOUT, call).await
    }

    /// Returns the queues that a message would reach. It sends nothing. The default exchange has
    /// the empty name.
    pub async fn route(&self, exchange: &str, key: &str, headers: &Arguments) -> Result<MessageRoute> {
        let call = |channel, left| wire::route(channel, &self.vhost, exchange, (key, headers), left);
        self.admin.call_any_broker(ATTEMPT_TIMEOUT, call).await
    }

    /// Publishes a message, and waits until every queue of its route has it. Returns false if no
    /// queue took it, so that it was dropped. It needs write on the exchange.
    ///
    /// An attempt that may have stored the message is not repeated. Its error is
    /// [`maybe_written`](crate::Error::maybe_written).
    pub async fn publish(&self, exchange: &str, message: &ExchangeMessage) -> Result<bool> {
        let call = |channel, left| wire::publish(channel, &self.vhost, exchange, message, left);
        // A call with one of the short timeouts would be repeated if its broker became sick.
        self.admin.call_any_broker(Duration::MAX, call).await
    }

    /// Creates an exchange. Fails with `INVALID_CONFIG` if it exists with other settings.
    pub async fn declare(&self, exchange: &Exchange) -> Result<()> {
        let call = |channel, left| wire::declare(channel, &self.vhost, exchange, left);
        self.admin.call_any_broker(self.admin.timeout, call).await
    }

    /// Deletes an exchange, if it exists, with the bindings from and to it. With `if_unused`, fails
    /// with `INVALID_REQUEST` if it is the source of a binding.
    pub async fn delete(&self, exchange: &str, if_unused: bool) -> Result<()> {
        let call = |channel, left| wire::delete(channel, &self.vhost, exchange, if_unused, left);
        self.admin.call_any_broker(self.admin.timeout, call).await
    }

    /// Adds a binding. It needs read on the source, and write on the destination or its topic.
    pub async fn bind(&self, binding: &ExchangeBinding) -> Result<()> {
        let call = |channel, left| wire::bind(channel, &self.vhost, binding, left);
        self.admin.call_for_queue(self.admin.timeout, call).await
    }

    /// Removes a binding, if it exists. It needs the rights of [`bind`](Self::bind).
    pub async fn unbind(&self, binding: &ExchangeBinding) -> Result<()> {
        let call = |channel, left| wire::unbind(channel, &self.vhost, binding, left);
        self.admin.call_any_broker(self.admin.timeout, call).await
    }

    /// Creates a queue with its topic, so that an AMQP client's equal declaration succeeds. Fails
    /// with `INVALID_CONFIG` if it was declared with other settings.
    pub async fn declare_queue(&self, queue: &QueueDeclaration) -> Result<()> {
        let call = |channel, left| wire::declare_queue(channel, &self.vhost, queue, left);
        self.admin.call_any_broker(self.admin.timeout, call).await
    }

    /// Lists the policies that this client may see, by vhost and name. The vhost `/` lists those of
    /// all vhosts.
    pub async fn policies(&self) -> Result<Vec<Policy>> {
        let (mut all, mut token) = (Vec::new(), None::<String>);
        loop {
            let call = |channel, left| wire::policies(channel, &self.vhost, token.as_deref(), left);
            let (more, next) = self.admin.call_any_broker(ATTEMPT_TIMEOUT, call).await?;
            all.extend(more);
            if next.is_none() {
                return Ok(all);
            }
            token = next;
        }
    }

    /// Adds or replaces a policy, which needs feature level 6. It applies at once to the declared
    /// queues that exist, and to their waiting messages.
    pub async fn set_policy(&self, policy: &Policy) -> Result<()> {
        let call = |channel, left| wire::set_policy(channel, &self.vhost, policy, left);
        self.admin.call_any_broker(self.admin.timeout, call).await
    }

    /// Deletes a policy, or an operator's policy, if it exists.
    pub async fn delete_policy(&self, name: &str, is_operator: bool) -> Result<()> {
        let call = |channel, left| wire::delete_policy(channel, &self.vhost, (name, is_operator), left);
        self.admin.call_any_broker(self.admin.timeout, call).await
    }
}
