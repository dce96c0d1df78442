//! The routing's part of the cluster image.

use std::ops::Bound::{Excluded, Unbounded};
use std::sync::Arc;

use tidelog_types::{BrokerEpoch, BrokerId, GroupId, QueueId};

use super::binding::{Binding, Destination};
use super::entry::{Consumer, ConsumerId, Entry, Key, Stamp};
use super::exchange::Exchange;
use super::memory_id::MemoryQueueId;
use super::names::{ExchangeName, RESERVED, Vhost};
use super::policy::{Policy, PolicyId, PolicyTarget};
use super::sns::{self, Subscription};
use super::table::Table;
use super::value::{Arguments, size_bytes};
use crate::holdings::Holdings;
use crate::ids::{BrokerIncarnation, MetadataIndex};
use crate::maps::{Groups, OrdMap, OrdSet, differing_keys, set_member};

/// A clone takes constant time. Entries can be replayed in any order.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct RoutingImage {
    exchanges: OrdMap<ExchangeName, (Exchange, Stamp)>,
    bindings: OrdMap<Arc<Binding>, Stamp>,
    consumers: OrdMap<ConsumerId, (Consumer, Stamp)>,
    claims: OrdMap<MemoryQueueId, (GroupId, Stamp)>,
    pub(crate) last_uses: OrdMap<QueueId, Stamp>,
    sequences: OrdMap<BrokerId, (u64, Stamp)>,
    policies: OrdMap<PolicyId, (Arc<Policy>, Stamp)>,
    // The other fields are derived.
    names: OrdSet<ExchangeName>,
    tables: OrdMap<ExchangeName, Table>,
    by_destination: Groups<Destination, Arc<Binding>>,
    /// The SNS subscriptions by their redrive queues.
    by_redrive: Groups<QueueId, Arc<Binding>>,
    by_alternate: Groups<ExchangeName, ExchangeName>,
    by_queue: Groups<QueueId, (MetadataIndex, ConsumerId)>,
    claimants: Groups<GroupId, MemoryQueueId>,
    pub(crate) held_exchanges: Holdings,
    pub(crate) held_arguments: Holdings,
    pub(crate) held_bindings: Holdings,
    pub(crate) held_consumers: Holdings,
    pub(crate) held_claims: Holdings,
    pub(crate) held_policies: Holdings,
}

impl RoutingImage {
    /// Returns a declared or built-in exchange.
    pub fn exchange(&self, name: &ExchangeName) -> Option<&Exchange> {
        match self.exchanges.get(name) {
            Some((exchange, _)) => Some(exchange),
            None => Exchange::built_in(name),
        }
    }

    /// Returns the index from which an exchange exists. It is 0 for a built-in one.
    pub fn declared_at(&self, name: &ExchangeName) -> MetadataIndex {
        self.exchanges
            .get(name)
            .map_or(MetadataIndex(0), |(_, stamp)| stamp.index)
    }

    /// Returns the declared exchanges, and the built-in ones that have bindings, in order.
    pub fn exchange_names(&self, after: Option<ExchangeName>) -> impl Iterator<Item = &ExchangeName> {
        self.names
            .range::<_, ExchangeName>((after.map_or(Unbounded, Excluded), Unbounded))
    }

    /// True if a vhost has an exchange, a binding, a policy or a named memory queue.
    pub(crate) fn has_vhost(&self, vhost: &Vhost) -> bool {
        let prefix = vhost.prefix();
        let mut exchanges = self.exchange_names(Some(ExchangeName::new(prefix.to_owned())));
        let claimed = (prefix.parse().ok()).and_then(|first| self.claimants.keys_from(first).next());
        exchanges
            .next()
            .is_some_and(|name| name.as_str().starts_with(prefix))
            || claimed.is_some_and(|name| name.as_str().starts_with(prefix))
            || self.policies_of(vhost, false).next().is_some()
    }

    /// Returns an entry's stamp, or `None` if the entry is not stored.
    pub fn stamp(&self, key: &Key) -> Option<&Stamp> {
        match key {
            Key::Exchange(name) => self.exchanges.get(name).map(|(_, stamp)| stamp),
            Key::Binding(binding) => self.bindings.get(binding),
            Key::Consumer(id) => self.consumers.get(id).map(|(_, stamp)| stamp),
            Key::Claim(id) => self.claims.get(id).map(|(_, stamp)| stamp),
            Key::LastUse(queue) => self.last_uses.get(queue),
            Key::Sequence(broker) => self.sequences.get(broker).map(|(_, stamp)| stamp),
            Key::Policy(id) => self.policies.get(id).map(|(_, stamp)| stamp),
        }
    }

    pub fn policy(&self, id: &PolicyId) -> Option<&Arc<Policy>> {
        self.policies.get(id).map(|(policy, _)| policy)
    }

    /// Returns the policies of all vhosts.
    pub fn policies(&self) -> impl Iterator<Item = &(Arc<Policy>, Stamp)> {
        self.policies.values()
    }

    /// Returns one layer of a vhost's policies, by name.
    pub(crate) fn policies_of(
        &self,
        vhost: &Vhost,
        is_operator: bool,
    ) -> impl Iterator<Item = &(Arc<Policy>, Stamp)> {
        let first = PolicyId::new(vhost, "", is_operator);
        let later = self.policies.range::<_, PolicyId>(first.clone()..);
        let own = later.take_while(move |(id, _)| id.prefix == first.prefix && id.is_operator == is_operator);
        own.map(|(_, entry)| entry)
    }

    /// Returns the policy and the operator's policy for a name within a vhost, as far as any match.
    /// Among equal priorities, the last name wins.
    pub fn policies_for<'a>(
        &'a self,
        vhost: &'a Vhost,
        name: &'a str,
        governed: PolicyTarget,
    ) -> impl Iterator<Item = &'a (Arc<Policy>, Stamp)> {
        let layers = [false, true].into_iter().filter(|_| !self.policies.is_empty());
        layers.filter_map(move |is_operator| {
            self.policies_of(vhost, is_operator)
                .filter(|(policy, _)| policy.pattern.matches(name) && policy.suits(governed))
                .max_by_key(|(policy, _)| policy.priority)
        })
    }

    /// Returns the policy that applies to an exchange.
    pub fn policy_of(&self, name: &ExchangeName) -> Option<Arc<Policy>> {
        let exchange = self
            .exchange(name)
            .filter(|own| !self.policies.is_empty() && !own.is_sns())?;
        let vhost = exchange.vhost.clone().or_else(|| self.built_in_vhost(name))?;
        let (policy, _) = self
            .policies_for(&vhost, vhost.local(name.as_str()), PolicyTarget::Exchange)
            .next()?;
        (!policy.is_operator).then(|| Arc::clone(policy))
    }

    /// Returns an exchange's own alternate exchange, or else that of its policy.
    pub fn alternate_of(&self, name: &ExchangeName) -> Option<ExchangeName> {
        let own = self.exchange(name)?.alternate.clone();
        own.or_else(|| self.policy_of(name)?.alternate())
    }

    /// Returns the exchanges that have this alternate exchange, with repetitions.
    pub(crate) fn with_alternate<'a>(
        &'a self,
        name: &'a ExchangeName,
    ) -> impl Iterator<Item = &'a ExchangeName> {
        let is_named = self
            .policies()
            .any(|(policy, _)| policy.alternate().as_ref() == Some(name));
        let by_policy = self.names.iter().take_while(move |_| is_named);
        let by_policy = by_policy.filter(move |own| self.alternate_of(own).as_ref() == Some(name));
        self.by_alternate.of(name).chain(by_policy)
    }

    /// Returns the SNS subscriptions that have this redrive queue.
    pub(crate) fn redriving_to(&self, queue: QueueId) -> impl Iterator<Item = &Arc<Binding>> {
        self.by_redrive.of(&queue)
    }

    /// Returns the vhost of a built-in exchange, if that vhost has a policy.
    fn built_in_vhost(&self, name: &ExchangeName) -> Option<Vhost> {
        Exchange::built_in(name)?;
        let prefix = name
            .as_str()
            .strip_suffix(name.after_reserved()?)?
            .strip_suffix(RESERVED)?;
        let first = PolicyId {
            prefix: prefix.into(),
            is_operator: false,
            name: "".into(),
        };
        let (id, (policy, _)) = self.policies.range::<_, PolicyId>(first..).next()?;
        (*id.prefix == *prefix).then(|| policy.vhost.clone())
    }

    pub(crate) fn table(&self, source: &ExchangeName) -> Option<&Table> {
        self.tables.get(source)
    }

    pub fn binding_count(&self, source: &ExchangeName) -> usize {
        self.table(source).map_or(0, |table| table.count)
    }

    pub fn bindings(&self) -> impl Iterator<Item = (&Arc<Binding>, &Stamp)> {
        self.bindings.iter()
    }

    /// Returns an exchange's bindings, ordered by key.
    pub fn bindings_from(&self, source: &ExchangeName) -> impl Iterator<Item = &Arc<Binding>> {
        self.table(source).into_iter().flat_map(Table::all)
    }

    /// Returns the bindings that lead to a queue or an exchange, ordered by source.
    pub fn bindings_to(&self, destination: &Destination) -> impl Iterator<Item = &Arc<Binding>> {
        self.by_destination.of(destination)
    }

    /// Like [`Self::bindings_from`], from this key on.
    pub fn later_bindings_from(
        &self,
        source: &ExchangeName,
        key: &str,
    ) -> impl Iterator<Item = &Arc<Binding>> {
        self.table(source)
            .map(|table| table.by_key.values_from(key.into()))
            .into_iter()
            .flatten()
    }

    /// Like [`Self::bindings_to`], from this source and key on.
    pub fn later_bindings_to(
        &self,
        destination: &Destination,
        source: ExchangeName,
        key: &str,
    ) -> impl Iterator<Item = &Arc<Binding>> {
        let first = Binding {
            source,
            destination: destination.clone(),
            key: key.into(),
            arguments: Arguments::new(),
        };
        self.by_destination.of_from(destination, Arc::new(first))
    }

    /// Returns an exchange that is an SNS topic.
    pub fn sns_topic(&self, name: &ExchangeName) -> Option<&Exchange> {
        self.exchange(name).filter(|exchange| exchange.is_sns())
    }

    /// Returns an SNS topic's subscriptions, ordered by the ids of their queues.
    pub fn subscriptions(&self, topic: &ExchangeName) -> impl Iterator<Item = &Arc<Subscription>> + use<'_> {
        let table = self.sns_topic(topic).and(self.table(topic));
        table.into_iter().flat_map(|table| table.subscriptions.values())
    }

    /// Returns the subscription that has the topic and the queue of a binding.
    pub fn subscription_of(&self, binding: &Binding) -> Option<&Arc<Subscription>> {
        match binding.destination {
            Destination::Queue(queue) => self.subscription(&binding.source, queue),
            _ => None,
        }
    }

    pub fn subscription(&self, topic: &ExchangeName, queue: QueueId) -> Option<&Arc<Subscription>> {
        let destination = Destination::Queue(queue);
        let binding = self.later_bindings_to(&destination, topic.clone(), "").next()?;
        self.sns_topic(topic)
            .and(self.table(topic))?
            .subscriptions
            .get(binding)
    }

    pub fn consumer(&self, id: ConsumerId) -> Option<&Consumer> {
        self.consumers.get(&id).map(|(consumer, _)| consumer)
    }

    pub fn consumer_count(&self, queue: QueueId) -> usize {
        self.by_queue.count(&queue)
    }

    /// Returns a queue's consumers, the oldest first.
    pub fn consumers_of(&self, queue: QueueId) -> impl Iterator<Item = ConsumerId> {
        self.by_queue.of(&queue).map(|(_, id)| *id)
    }

    /// Returns the consumers of `earlier` that have ended, and those that may have succeeded them.
    pub fn affected_consumers(&self, earlier: &Self) -> Vec<ConsumerId> {
        let mut affected = Vec::new();
        for &id in differing_keys(&earlier.consumers, &self.consumers) {
            if let Some(ended) = earlier.consumer(id) {
                affected.push(id);
                affected.extend(self.consumers_of(ended.queue).next());
            }
        }
        affected
    }

    /// Returns the memory queue that has claimed a name.
    pub fn claimant(&self, name: &GroupId) -> Option<MemoryQueueId> {
        self.claimants.of(name).next().copied()
    }

    /// Returns the name that a client gave to a memory queue.
    pub fn claim(&self, id: MemoryQueueId) -> Option<&GroupId> {
        self.claims.get(&id).map(|(name, _)| name)
    }

    /// Returns the number of a broker's last command, unless the broker was fenced since.
    pub fn sequence(&self, broker: BrokerId) -> Option<u64> {
        self.sequences.get(&broker).map(|(sequence, _)| *sequence)
    }

    /// Returns a broker's consumers, and its memory queues that are claimed or bound.
    pub(crate) fn owned_by(&self, broker: BrokerId) -> (Vec<ConsumerId>, Vec<MemoryQueueId>) {
        let owner = BrokerIncarnation {
            broker,
            epoch: BrokerEpoch(0),
        };
        let (consumer, queue) = (ConsumerId { owner, number: 0 }, MemoryQueueId { owner, token: 0 });
        let consumers = self
            .consumers
            .range::<_, ConsumerId>(consumer..)
            .map(|(id, _)| *id);
        let claimed = self.claims.range::<_, MemoryQueueId>(queue..).map(|(id, _)| *id);
        let bound = self
            .by_destination
            .keys_from(Destination::Memory(queue))
            .map_while(|destination| match destination {
                Destination::Memory(id) if id.owner.broker == broker => Some(*id),
                _ => None,
            });
        (
            consumers.take_while(|id| id.owner.broker == broker).collect(),
            claimed
                .take_while(|id| id.owner.broker == broker)
                .chain(bound)
                .collect(),
        )
    }

    /// Returns all that is stored.
    pub fn entries(&self) -> impl Iterator<Item = (Entry, &Stamp)> {
        let exchanges = self
            .exchanges
            .iter()
            .map(|(name, (exchange, stamp))| (Entry::Exchange(name.clone(), exchange.clone()), stamp));
        let bindings = self
            .bindings
            .iter()
            .map(|(binding, stamp)| (Entry::Binding(Arc::clone(binding)), stamp));
        let consumers = self
            .consumers
            .iter()
            .map(|(id, (consumer, stamp))| (Entry::Consumer(*id, consumer.clone()), stamp));
        let claims = self
            .claims
            .iter()
            .map(|(id, (name, stamp))| (Entry::Claim(*id, name.clone()), stamp));
        let uses = self
            .last_uses
            .iter()
            .map(|(queue, stamp)| (Entry::LastUse(*queue), stamp));
        let sequences = self
            .sequences
            .iter()
            .map(|(broker, (sequence, stamp))| (Entry::Sequence(*broker, *sequence), stamp));
        let policies = self
            .policies()
            .map(|(policy, stamp)| (Entry::Policy(Arc::clone(policy)), stamp));
        exchanges
            .chain(bindings)
            .chain(consumers)
            .chain(claims)
            .chain(uses)
            .chain(sequences)
            .chain(policies)
    }

    pub(crate) fn set(&mut self, entry: &Entry, stamp: &Stamp) {
        self.remove(&entry.key());
        let own = stamp.clone();
        match entry.clone() {
            Entry::Exchange(name, exchange) => drop(self.exchanges.insert(name, (exchange, own))),
            Entry::Binding(binding) => drop(self.bindings.insert(binding, own)),
            Entry::Consumer(id, consumer) => drop(self.consumers.insert(id, (consumer, own))),
            Entry::Claim(id, name) => drop(self.claims.insert(id, (name, own))),
            Entry::LastUse(queue) => drop(self.last_uses.insert(queue, own)),
            Entry::Sequence(broker, sequence) => drop(self.sequences.insert(broker, (sequence, own))),
            Entry::Policy(policy) => drop(self.policies.insert(policy.id(), (policy, own))),
        }
        self.file(entry, stamp, true);
    }

    pub(crate) fn remove(&mut self, key: &Key) {
        let removed = match key.clone() {
            Key::Exchange(name) => self
                .exchanges
                .remove(&name)
                .map(|(exchange, stamp)| (Entry::Exchange(name, exchange), stamp)),
            Key::Binding(binding) => self
                .bindings
                .remove(&binding)
                .map(|stamp| (Entry::Binding(binding), stamp)),
            Key::Consumer(id) => self
                .consumers
                .remove(&id)
                .map(|(consumer, stamp)| (Entry::Consumer(id, consumer), stamp)),
            Key::Claim(id) => self
                .claims
                .remove(&id)
                .map(|(name, stamp)| (Entry::Claim(id, name), stamp)),
            Key::LastUse(queue) => self
                .last_uses
                .remove(&queue)
                .map(|stamp| (Entry::LastUse(queue), stamp)),
            Key::Sequence(broker) => self
                .sequences
                .remove(&broker)
                .map(|(sequence, stamp)| (Entry::Sequence(broker, sequence), stamp)),
            Key::Policy(id) => self
                .policies
                .remove(&id)
                .map(|(policy, stamp)| (Entry::Policy(policy), stamp)),
        };
        if let Some((entry, stamp)) = removed {
            self.file(&entry, &stamp, false);
        }
    }

    /// Updates the derived fields for an entry that was just added or removed.
    fn file(&mut self, entry: &Entry, stamp: &Stamp, is_present: bool) {
        let (holdings, weight) = match entry {
            Entry::Exchange(name, exchange) => {
                self.file_name(name);
                if let Some(alternate) = &exchange.alternate {
                    self.by_alternate.set(alternate.clone(), name.clone(), is_present);
                }
                let bytes = size_bytes(&exchange.arguments);
                let (before, after) = if is_present { (0, bytes) } else { (bytes, 0) };
                self.held_arguments.change(stamp.creator.as_ref(), before, after);
                (&mut self.held_exchanges, 1)
            }
            Entry::Binding(binding) => {
                let table = self.tables.entry(binding.source.clone()).or_default();
                table.set(binding, is_present);
                if table.count == 0 {
                    self.tables.remove(&binding.source);
                }
                self.file_name(&binding.source);
                self.by_destination
                    .set(binding.destination.clone(), Arc::clone(binding), is_present);
                if let Some(queue) = sns::redrive_queue(binding) {
                    self.by_redrive.set(queue, Arc::clone(binding), is_present);
                }
                (&mut self.held_bindings, binding.weight())
            }
            Entry::Consumer(id, consumer) => {
                self.by_queue.set(consumer.queue, (stamp.index, *id), is_present);
                (&mut self.held_consumers, 1)
            }
            Entry::Claim(id, name) => {
                self.claimants.set(name.clone(), *id, is_present);
                (&mut self.held_claims, 1)
            }
            Entry::Policy(_) => (&mut self.held_policies, 1),
            Entry::LastUse(_) | Entry::Sequence(..) => return,
        };
        let (before, after) = if is_present { (0, weight) } else { (weight, 0) };
        holdings.change(stamp.creator.as_ref(), before, after);
    }

    fn file_name(&mut self, name: &ExchangeName) {
        let is_listed = self.exchanges.contains_key(name) || self.tables.contains_key(name);
        set_member(&mut self.names, name.clone(), is_listed);
    }
}
