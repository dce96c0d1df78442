//! Declares, deletes and binds exchanges.
//!
//! A binding or an alternate exchange needs read on its source and write on its destination. As in
//! RabbitMQ, it stays when its creator loses those rights: otherwise messages would vanish. Only a
//! deny stops it, and a memory queue ends with its creator's right to read.

use std::sync::Arc;

use tidelog_cluster::ClusterImage;
use tidelog_cluster::decide::check_edit;
use tidelog_cluster::route::{delay_queue, find_queue};
use tidelog_cluster::routing::{Arguments, Binding, Destination, Edit, EditRequest, Exchange, Vhost};
use tidelog_types::Refusal;

use super::claim::Claim;
use super::commit::RightsCheck;
use super::{ExchangeService, naming_queue, request};
use crate::service::Caller;
use crate::service::access::Operation;

#[derive(Debug, Clone, Copy)]
pub struct NewExchange<'a> {
    pub name: &'a str,
    pub kind: &'a str,
    pub durable: bool,
    pub auto_delete: bool,
    pub internal: bool,
    pub arguments: &'a Arguments,
}

/// A binding, with names as a vhost's clients write them.
#[derive(Clone)]
pub struct BindingRequest<'a> {
    pub source: &'a str,
    pub target: BindingTarget<'a>,
    pub key: &'a str,
    pub arguments: Arguments,
}

#[derive(Clone, Copy)]
pub enum BindingTarget<'a> {
    /// A stored queue.
    Queue(&'a str),
    Memory(&'a Claim),
    Exchange(&'a str),
}

impl<'a> BindingTarget<'a> {
    fn name(self) -> &'a str {
        match self {
            Self::Queue(name) | Self::Exchange(name) => name,
            Self::Memory(claim) => claim.name(),
        }
    }
}

impl ExchangeService {
    /// Creates an exchange, or compares it with the existing one, for which describe is enough.
    pub async fn declare_exchange(
        &self,
        caller: &Caller,
        vhost: &Vhost,
        new: NewExchange<'_>,
    ) -> Result<(), Refusal> {
        let (image, name) = (self.current_image()?, vhost.exchange(new.name));
        let exchange = Exchange {
            durable: new.durable,
            auto_delete: new.auto_delete,
            internal: new.internal,
            ..Exchange::new(vhost, new.name, new.kind, new.arguments)?
        };
        let is_known = image.routing.exchange(&name).is_some() && caller.may_describe_exchange(&name);
        let edit = request(
            caller,
            vhost,
            Edit::DeclareExchange(name.clone(), exchange.clone()),
        );
        let lacks_queue = exchange.is_delayed() && delay_queue(&image, &name).is_none();
        let rights: RightsCheck = Box::new(move |caller: &Caller| {
            if is_known {
                return caller.authorize_exchange(Operation::Describe, &name);
            }
            caller.authorize_exchange(Operation::Create, &name)?;
            if let Some(alternate) = &exchange.alternate {
                caller.authorize_exchange(Operation::Read, &name)?;
                caller.authorize_exchange(Operation::Write, alternate)?;
            }
            Ok(())
        });
        // The queue comes first, so that no publisher finds the exchange without it.
        if lacks_queue {
            rights(caller)?;
            check_edit(&image, self.tenure()?.incarnation(), &edit)?;
            let queues = &self.shared.queues;
            let index = Box::pin(queues.create_delay_queue(caller, vhost, new.name)).await?;
            self.spread(index).await?;
        }
        self.edit(caller, &image, edit, rights).await
    }

    /// Refuses an exchange that does not exist.
    pub async fn check_exchange(&self, caller: &Caller, vhost: &Vhost, name: &str) -> Result<(), Refusal> {
        let full = vhost.exchange(name);
        full.check_not_default()?;
        caller.authorize_exchange(Operation::Describe, &full)?;
        let image = self.current_image()?;
        if image.routing.exchange(&full).is_none() {
            return Err(vhost.no_exchange(name));
        }
        self.spread(image.routing.declared_at(&full)).await
    }

    /// Deletes an exchange, if it exists, with the bindings from and to it.
    pub async fn delete_exchange(
        &self,
        caller: &Caller,
        vhost: &Vhost,
        name: &str,
        if_unused: bool,
    ) -> Result<(), Refusal> {
        let (image, name) = (self.current_image()?, vhost.exchange(name));
        let own = name.clone();
        let rights: RightsCheck = Box::new(move |caller: &Caller| {
            caller
                .by_cluster_right(Operation::Delete)
                .authorize_exchange(Operation::Delete, &own)
        });
        let edit = Edit::DeleteExchange { name, if_unused };
        self.edit(caller, &image, request(caller, vhost, edit), rights)
            .await
    }

    pub async fn bind(
        &self,
        caller: &Caller,
        vhost: &Vhost,
        binding: BindingRequest<'_>,
    ) -> Result<(), Refusal> {
        let (image, target) = (self.current_image()?, binding.target);
        let Some((binding, rights)) = resolve(caller, &image, vhost, binding)? else {
            return Err(vhost.no_queue(target.name()));
        };
        if let BindingTarget::Memory(claim) = target {
            claim.note_binding();
        }
        let edit = EditRequest {
            subscriber: caller
                .as_subscriber(&image)
                .filter(|_| !matches!(target, BindingTarget::Memory(_))),
            ..request(caller, vhost, Edit::Bind(binding))
        };
        let bound = self.edit(caller, &image, edit, rights).await;
        bound.map_err(|refusal| naming_queue(refusal, vhost, target.name()))
    }

    /// Removes a binding. Succeeds too if it or one of its ends is missing.
    pub async fn unbind(
        &self,
        caller: &Caller,
        vhost: &Vhost,
        binding: BindingRequest<'_>,
    ) -> Result<(), Refusal> {
        let image = self.current_image()?;
        let source = vhost.exchange(binding.source);
        // An exchange's owner needs no right on its subscribers' queues.
        let unchecked = caller
            .owns_exchange(&image, &source)
            .then(|| caller.without_checks());
        let Some((binding, usual)) = resolve(unchecked.as_ref().unwrap_or(caller), &image, vhost, binding)?
        else {
            return Ok(());
        };
        let subscription = image.routing.subscription_of(&binding);
        let binding = subscription.map_or(binding, |own| Arc::clone(&own.binding));
        let known = Arc::clone(&image);
        let rights: RightsCheck = Box::new(move |caller: &Caller| {
            if caller.owns_exchange(&known, &source) {
                Ok(())
            } else {
                usual(caller)
            }
        });
        self.edit(
            caller,
            &image,
            request(caller, vhost, Edit::Unbind(binding)),
            rights,
        )
        .await
    }
}

/// Returns a binding with the check of its rights, or `None` if its stored queue is missing.
fn resolve(
    caller: &Caller,
    image: &Arc<ClusterImage>,
    vhost: &Vhost,
    wanted: BindingRequest<'_>,
) -> Result<Option<(Arc<Binding>, RightsCheck)>, Refusal> {
    let source = vhost.exchange(wanted.source);
    source.check_not_default()?;
    caller.authorize_exchange(Operation::Read, &source)?;
    let destination = match wanted.target {
        BindingTarget::Exchange(name) => Destination::Exchange(vhost.exchange(name)),
        BindingTarget::Memory(claim) => Destination::Memory(claim.id()),
        BindingTarget::Queue(name) => {
            match find_queue(image, vhost, name, &|need| caller.authorize_publish(need))? {
                Some(Destination::Queue(id)) => Destination::Queue(id),
                Some(Destination::Memory(id)) if image.routing.claim(id).is_some() => {
                    return Err(vhost.locked(name));
                }
                _ => return Ok(None),
            }
        }
    };
    let binding = Arc::new(Binding {
        source,
        destination,
        key: wanted.key.into(),
        arguments: wanted.arguments,
    });
    let (ends, name) = (Arc::clone(&binding), wanted.target.name().to_owned());
    let (image, vhost) = (Arc::clone(image), vhost.clone());
    let rights: RightsCheck = Box::new(move |caller: &Caller| {
        caller.authorize_exchange(Operation::Read, &ends.source)?;
        match &ends.destination {
            Destination::Exchange(exchange) => caller.authorize_exchange(Operation::Write, exchange),
            _ => find_queue(&image, &vhost, &name, &|need| caller.authorize_publish(need)).map(drop),
        }
    });
    Ok(Some((binding, rights)))
}
