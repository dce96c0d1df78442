//! Turns the cluster's names into those of vhosts.
//!
//! Brokers store no vhosts, and `shop.orders` may be a name in `/` or in `shop`. A declared queue
//! or exchange knows its vhost. Any other name belongs to the vhost in use that has its prefix.

use std::collections::{BTreeMap, HashMap, HashSet};

use serde_json::{Map, Value};
use tidelog_client::admin::v1::{ExchangeDescription, VhostQueue};
use tidelog_client::{Destination, ExchangeBinding};

use super::entries::{BindingEntry, DestinationKind, ExchangeEntry, QueueEntry, is_built_in};
use crate::admin::arguments_of;
use crate::exchanges::arguments_json;

/// The vhost without a prefix.
pub const ROOT: &str = "/";

#[derive(Debug, Default)]
pub struct Names {
    /// If set, every name is in this vhost, which is not [`ROOT`].
    only: Option<String>,
    /// The vhosts in use, by prefix.
    vhosts: BTreeMap<String, String>,
    /// The vhosts and names of the declared queues for which the prefixes give others.
    exceptions: HashMap<String, (String, String)>,
    /// The exchanges that were declared in [`ROOT`].
    root_exchanges: HashSet<String>,
}

impl Names {
    /// Gives the names that the clients of a vhost use. Those of `/` reach every other vhost.
    pub fn within(vhost: &str) -> Self {
        Self {
            only: Some(vhost.to_owned()).filter(|name| name != ROOT),
            ..Self::default()
        }
    }

    /// Notes a vhost that is in use, with the cluster's name for one of its things.
    pub(super) fn note_vhost(&mut self, vhost: &str, full: &str) {
        if !matches!(vhost, "" | ROOT) && !self.vhosts.contains_key(prefix_of(full)) {
            self.vhosts.insert(prefix_of(full).to_owned(), vhost.to_owned());
        }
    }

    /// Notes an exchange's vhost. A built-in one, such as `shop.amq.topic`, has that in its name.
    pub(super) fn note_exchange(&mut self, one: &ExchangeDescription) {
        let full = one.exchange().name.as_str();
        match (one.vhost.as_deref(), full.split_once('.')) {
            (Some(ROOT), _) if self.only.is_none() => {
                self.root_exchanges.insert(full.to_owned());
            }
            (Some(vhost), _) => self.note_vhost(vhost, full),
            (None, Some((vhost, name))) if !name.is_empty() && is_built_in(name) => {
                self.note_vhost(vhost, full);
            }
            (None, _) => {}
        }
    }

    /// Notes a queue's declared name. All vhosts must be noted before.
    pub(super) fn note_queue(&mut self, queue: &VhostQueue) {
        let (vhost, name) = self.place_of(queue);
        if (vhost, name) != self.place(&queue.name) {
            let place = (vhost.to_owned(), name.to_owned());
            self.exceptions.insert(queue.name.clone(), place);
        }
    }

    pub(super) fn vhosts(&self) -> impl Iterator<Item = &str> {
        self.vhosts.values().map(String::as_str)
    }

    /// Returns the vhost of one of the cluster's names, and the name within that vhost.
    fn place<'a>(&'a self, full: &'a str) -> (&'a str, &'a str) {
        let prefix = prefix_of(full);
        match self.only.as_ref().or_else(|| self.vhosts.get(prefix)) {
            Some(vhost) => (vhost, &full[prefix.len()..]),
            None => (ROOT, full),
        }
    }

    fn place_of_exchange<'a>(&'a self, full: &'a str) -> (&'a str, &'a str) {
        if self.root_exchanges.contains(full) {
            (ROOT, full)
        } else {
            self.place(full)
        }
    }

    /// Returns a queue's vhost, and its name within that.
    pub fn place_of<'a>(&'a self, queue: &'a VhostQueue) -> (&'a str, &'a str) {
        let (vhost, name) = self.place(&queue.name);
        match &queue.declaration {
            Some(declared) if (queue.vhost == ROOT) == (vhost == ROOT) => (vhost, &declared.name),
            Some(declared) if queue.vhost == ROOT && self.only.is_none() => (ROOT, &declared.name),
            _ => (vhost, name),
        }
    }

    pub fn queue(&self, queue: &VhostQueue) -> QueueEntry {
        let ((vhost, name), declared) = (self.place_of(queue), queue.declaration.as_ref());
        let mut arguments = declared.map_or_default(|own| arguments_json(&arguments_of(&own.arguments)));
        arguments.insert("x-queue-type".to_owned(), queue.kind.as_str().into());
        QueueEntry {
            name: name.to_owned(),
            vhost: vhost.to_owned(),
            durable: declared.is_none_or(|own| own.durable),
            auto_delete: declared.is_some_and(|own| own.auto_delete),
            arguments,
        }
    }

    pub fn exchange(&self, one: &ExchangeDescription) -> ExchangeEntry {
        let exchange = one.exchange();
        let (vhost, name) = self.place_of_exchange(&exchange.name);
        let own = exchange.texts().into_iter();
        let mut arguments: Map<_, _> = own.map(|(name, text)| (name, Value::from(text))).collect();
        if let Some(full) = &exchange.alternate {
            let prefix = &exchange.name[..exchange.name.len() - name.len()];
            let alternate = match full.strip_prefix(prefix).unwrap_or(full) {
                "amq.default" => "",
                other => other,
            };
            arguments.insert("alternate-exchange".to_owned(), alternate.into());
        }
        ExchangeEntry {
            name: name.to_owned(),
            vhost: vhost.to_owned(),
            kind: exchange.kind.clone(),
            durable: exchange.durable,
            auto_delete: exchange.auto_delete,
            internal: exchange.internal,
            policy: one.policy.clone(),
            arguments,
        }
    }

    /// Returns `None` for a binding to an exclusive queue. A binding between two vhosts exists only
    /// for the clients of `/`.
    pub fn binding(&self, binding: &ExchangeBinding) -> Option<BindingEntry> {
        let (destination_type, full, to) = match &binding.destination {
            Destination::Queue(full) => match self.exceptions.get(full) {
                Some((vhost, name)) => (DestinationKind::Queue, full, (vhost.as_str(), name.as_str())),
                None => (DestinationKind::Queue, full, self.place(full)),
            },
            Destination::Exchange(full) => (DestinationKind::Exchange, full, self.place_of_exchange(full)),
            Destination::ExclusiveQueue { .. } => return None,
        };
        if self.only.is_some() && prefix_of(full) != prefix_of(&binding.source) {
            return None;
        }
        let (vhost, source, destination) = match self.place_of_exchange(&binding.source) {
            (vhost, source) if vhost == to.0 => (vhost, source, to.1),
            _ => (ROOT, binding.source.as_str(), full.as_str()),
        };
        Some(BindingEntry {
            source: source.to_owned(),
            vhost: vhost.to_owned(),
            destination: destination.to_owned(),
            destination_type,
            routing_key: binding.key.clone(),
            arguments: arguments_json(&binding.arguments),
        })
    }
}

/// Returns the part of a name that may be a vhost's prefix, which has only its final dot.
fn prefix_of(full: &str) -> &str {
    full.find('.').map_or("", |dot| &full[..=dot])
}

#[cfg(test)]
mod tests {
    use tidelog_client::admin::v1::QueueDeclaration;

    use super::*;

    fn declared(full: &str, vhost: &str, name: &str) -> VhostQueue {
        let declaration = QueueDeclaration {
            name: name.to_owned(),
            durable: true,
            ..Default::default()
        };
        VhostQueue {
            name: full.to_owned(),
            vhost: vhost.to_owned(),
            declaration: Some(declaration),
            ..Default::default()
        }
    }

    fn ends(names: &Names, source: &str, queue: &str) -> Option<String> {
        let binding = ExchangeBinding::new(source, Destination::Queue(queue.to_owned()), "");
        let entry = names.binding(&binding)?;
        Some(format!("{}: {} {}", entry.vhost, entry.source, entry.destination))
    }

    #[test]
    fn declared_queue_keeps_its_vhost_despite_a_prefix() {
        let queues = [
            declared("mail.in", "mail", "in"),
            declared("mail.send", "/", "mail.send"),
            declared("eu_1-f00.q", "eu.1", "q"),
        ];
        let mut all = Names::default();
        for queue in &queues {
            all.note_vhost(&queue.vhost, &queue.name);
        }
        for queue in &queues {
            all.note_queue(queue);
        }
        let places = queues.each_ref().map(|queue| all.place_of(queue));
        assert_eq!(places, [("mail", "in"), ("/", "mail.send"), ("eu.1", "q")]);
        assert_eq!(Names::within("mail").place_of(&queues[1]), ("mail", "send"));
        assert_eq!(Names::within("/").place_of(&queues[0]), ("/", "mail.in"));
        assert_eq!(ends(&all, "mail.x", "mail.in").unwrap(), "mail: x in");
        assert_eq!(ends(&all, "a.x", "mail.send").unwrap(), "/: a.x mail.send");
        assert_eq!(ends(&all, "mail.x", "other").unwrap(), "/: mail.x other");
        assert_eq!(ends(&Names::within("mail"), "mail.x", "other"), None);
    }
}
