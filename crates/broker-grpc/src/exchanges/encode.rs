//! Encodes the responses of the Exchanges service.

use std::fmt::Display;
use std::str::FromStr;

use prost::Message;
use tidelog_broker::service::exchanges::PolicyDescription;
use tidelog_broker::service::exchanges::describe::{
    self, BindingDescription, ConsumerDescription, ExchangeDescription, Recipient,
};
use tidelog_cluster::routing::{ConsumerState, QueueDeclaration};
use tidelog_proto::v1;
use tidelog_proto::v1::destination::Target;
use tidelog_types::Refusal;

use super::arguments;
use crate::page::Page;
use crate::refusals::invalid_token;

/// Returns the requested part of one of the service's pages, and the next token. A token has that
/// page's position, and the number of its entries that were sent.
pub(super) fn page<T, C: Clone + Default + Display + FromStr, M: Message>(
    request: Option<v1::PageRequest>,
    read: impl FnOnce(C) -> Result<describe::Page<T, C>, Refusal>,
    encode: impl Fn(&T) -> M,
) -> Result<(Vec<M>, String), Refusal> {
    let mut page = Page::of(request);
    let (from, sent) = position::<C>(page.token()).ok_or_else(invalid_token)?;
    let (found, mut entries) = (read(from.clone())?, Vec::new());
    let token = if page.fill(&mut entries, found.entries.iter().skip(sent).map(encode)) {
        format!("{from}.{}", sent + entries.len())
    } else {
        found.next.map_or_default(|next| format!("{next}.0"))
    };
    Ok((entries, token))
}

fn position<C: Default + FromStr>(token: &str) -> Option<(C, usize)> {
    if token.is_empty() {
        return Some((C::default(), 0));
    }
    let (from, sent) = token.rsplit_once('.')?;
    Some((from.parse().ok()?, sent.parse().ok()?))
}

pub(super) fn exchange(one: &ExchangeDescription) -> v1::ExchangeDescription {
    v1::ExchangeDescription {
        exchange: Some(v1::Exchange {
            name: one.name.to_string(),
            kind: one.exchange.type_name().to_owned(),
            arguments: arguments::encode(&one.exchange.arguments),
            durable: one.exchange.durable,
            auto_delete: one.exchange.auto_delete,
            internal: one.exchange.internal,
            alternate: one.exchange.alternate.as_ref().map(ToString::to_string),
        }),
        binding_count: one.bindings as u64,
        vhost: one.exchange.vhost.as_ref().map(|vhost| vhost.as_str().to_owned()),
        policy: one.policy.as_deref().map(str::to_owned),
        creator: one.creator.as_ref().map(ToString::to_string),
    }
}

pub(super) fn policy((policy, owner): &PolicyDescription) -> v1::Policy {
    v1::Policy {
        name: policy.name.to_string(),
        pattern: policy.pattern.as_str().to_owned(),
        apply_to: policy.apply_to.name().to_owned(),
        priority: policy.priority,
        definition: arguments::encode(&policy.definition),
        operator: policy.is_operator,
        vhost: policy.vhost.as_str().to_owned(),
        owner: owner.as_ref().map(ToString::to_string),
    }
}

pub(super) fn destination(recipient: &Recipient) -> v1::Destination {
    let target = match recipient {
        Recipient::Queue(name) => Target::Queue(name.as_str().to_owned()),
        Recipient::Exchange(name) => Target::Exchange(name.to_string()),
        Recipient::Memory(broker, name) => Target::ExclusiveQueue(v1::ExclusiveQueue {
            name: name.as_ref().map(|name| name.as_str().to_owned()),
            broker_id: broker.get(),
        }),
    };
    v1::Destination { target: Some(target) }
}

pub(super) fn binding(one: &BindingDescription) -> v1::ExchangeBinding {
    v1::ExchangeBinding {
        stopped: false,
        source: one.source.to_string(),
        destination: Some(destination(&one.destination)),
        key: one.key.to_string(),
        arguments: arguments::encode(&one.arguments),
        creator: one.creator.as_ref().map(ToString::to_string),
    }
}

pub(super) fn consumer(one: &ConsumerDescription) -> v1::QueueConsumer {
    v1::QueueConsumer {
        tag: one.consumer.tag.to_string(),
        broker_id: one.broker.get(),
        user: one.user.as_ref().map(ToString::to_string),
        exclusive: one.consumer.exclusive,
        active: one.state == ConsumerState::Active,
    }
}

pub(super) fn declaration(one: &QueueDeclaration) -> v1::QueueDeclaration {
    v1::QueueDeclaration {
        name: one.name.clone(),
        durable: one.durable,
        auto_delete: one.auto_delete,
        arguments: arguments::encode(&one.arguments),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Pages the numbers below 15, of which 5 to 9 are hidden.
    fn numbers(size: u32, token: String) -> Result<(Vec<u64>, String), Refusal> {
        let read = |from: usize| {
            Ok(describe::Page {
                entries: (from..from + 5).filter(|_| from != 5).collect::<Vec<usize>>(),
                next: (from < 10).then_some(from + 5),
            })
        };
        page(Some(v1::PageRequest { size, token }), read, |number: &usize| {
            *number as u64
        })
    }

    #[test]
    fn pages_of_any_size_give_each_entry_once() {
        for size in 0..7 {
            let (mut all, mut token) = numbers(size, String::new()).unwrap();
            while !token.is_empty() {
                let (more, next) = numbers(size, token).unwrap();
                all.extend(more);
                token = next;
            }
            assert_eq!(all, [0, 1, 2, 3, 4, 10, 11, 12, 13, 14]);
        }
        numbers(1, "5".to_owned()).unwrap_err();
    }
}
