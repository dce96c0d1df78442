//! The machine of one transactional id. It replaces its instance again and again, and often lets
//! the older one go on as a zombie.

use std::collections::BTreeMap;
use std::time::Duration;

use tidelog_history::event::{Owner, TransactionEvent};
use tidelog_types::{Offset, TopicIdPartition};

use super::instance::Instance;
use crate::clients::leaders::{Leaders, PendingRequest};
use crate::context::Context;
use crate::message::{Address, ClientRequest, ClientResponse, TransactionCall};

pub(in crate::clients) struct Copier {
    address: Address,
    owner: Owner,
    leaders: Leaders,
    /// The running instances, oldest first.
    instances: Vec<Instance>,
    /// The number of the newest instance.
    newest: u64,
    replace_at: Duration,
    positions: BTreeMap<TopicIdPartition, Offset>,
    read: Option<PendingRequest<TopicIdPartition>>,
    is_calm: bool,
    is_stopped: bool,
}

impl Copier {
    pub(in crate::clients) fn new(address: Address, owner: Owner) -> Self {
        Self {
            address,
            owner,
            leaders: Leaders::default(),
            instances: Vec::new(),
            newest: 0,
            replace_at: Duration::ZERO,
            positions: BTreeMap::new(),
            read: None,
            is_calm: false,
            is_stopped: false,
        }
    }

    /// Ends the replacements, the sleeps and the aborts without a cause.
    pub(in crate::clients) fn calm(&mut self) {
        self.is_calm = true;
    }

    /// True if a transaction has committed since [`Self::calm`].
    pub(in crate::clients) fn has_committed(&self) -> bool {
        self.instances
            .iter()
            .any(|instance| instance.has_committed_calmly)
    }

    /// Kills every instance, whatever it has open.
    pub(in crate::clients) fn stop(&mut self) {
        self.is_stopped = true;
        self.instances.clear();
    }

    pub(in crate::clients) fn tick(&mut self, context: &mut Context) {
        if self.is_stopped {
            return;
        }
        self.leaders.refresh(self.address, context);
        self.instances.retain(|instance| !instance.is_fenced);
        let newest = self.instances.last().filter(|last| last.number == self.newest);
        if newest.is_none_or(|newest| newest.has_begun() && !self.is_calm && self.replace_at <= context.now) {
            self.instances.retain(|_| context.random.per_mille(600));
            self.newest += 1;
            self.instances
                .push(Instance::new((self.address, self.owner), self.newest, context));
            self.replace_at = context.now + context.random.millis(500, 12_000);
        }
        for instance in &mut self.instances {
            instance.is_calm = self.is_calm;
            instance.tick(&mut self.leaders, context);
        }
        self.read_on(context);
    }

    fn read_on(&mut self, context: &mut Context) {
        if let Some(lost) = self.read.take_if(|read| read.is_expired(context)) {
            self.leaders.refused(lost.purpose, None);
        }
        let partitions = context.config.transactions().partitions();
        if self.read.is_none()
            && context.random.per_mille(300)
            && let Some(partition) = context.random.pick(&partitions)
            && let Some((leader, _)) = self.leaders.of(partition)
        {
            if context.config.bucket.is_some() && context.random.per_mille(30) {
                // Goes back to records that may be evicted.
                self.positions
                    .entry(partition)
                    .and_modify(|from| from.0 = context.random.between(0, from.0));
            }
            let from = self.positions.get(&partition).copied().unwrap_or_default();
            let request = ClientRequest::Transaction(Box::new(TransactionCall::Read(partition, from)));
            self.read = Some(PendingRequest::request(
                self.address,
                leader,
                request,
                Duration::ZERO,
                partition,
                context,
            ));
        }
    }

    pub(in crate::clients) fn receive(&mut self, id: u64, response: ClientResponse, context: &mut Context) {
        if self.leaders.take(id, &response) {
            return;
        }
        if let Some(instance) = self.instances.iter_mut().find(|instance| instance.waits_for(id)) {
            instance.receive(response, &mut self.leaders, context);
            return instance.tick(&mut self.leaders, context);
        }
        match (self.read.take_if(|read| read.has_id(id)), response) {
            (Some(read), ClientResponse::ReadCommitted(values, next)) => {
                self.positions.insert(read.purpose, next);
                if !values.is_empty() {
                    context.record_of_transactions(TransactionEvent::Read(values));
                }
            }
            (Some(read), ClientResponse::Refused(error)) => self.leaders.refused(read.purpose, Some(&error)),
            _ => {}
        }
    }
}
