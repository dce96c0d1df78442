//! The names and bindings of memory queues. A queue with a client's name needs the rights of a
//! stored one. A queue that the broker names needs only a login.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tidelog_cluster::ClusterImage;
use tidelog_cluster::routing::{
    Destination, Edit, MemoryQueueId, PolicyTarget, QueueDeclaration, QueueOptions, topic_of,
};
use tidelog_types::{GroupId, Refusal};

use super::commit::RightsCheck;
use super::{ExchangeService, request};
use crate::service::Caller;
use crate::service::access::Operation;

/// A memory queue's part of the metadata. The drop of its last clone removes that in the
/// background, however long it takes.
#[derive(Clone)]
pub struct Claim(Arc<Inner>);

struct Inner {
    service: ExchangeService,
    id: MemoryQueueId,
    declaration: QueueDeclaration,
    options: QueueOptions,
    /// `None` if the broker has named the queue.
    claimed: Option<GroupId>,
    /// True if the metadata may have the queue's name, or a binding to it.
    is_stored: AtomicBool,
    /// The rules that last allowed a delivery. Changed rules have another address.
    checked: Mutex<Weak<ClusterImage>>,
}

impl ExchangeService {
    /// Returns the id of a queue for direct replies, which leaves nothing in the metadata.
    pub fn new_memory_id(&self, caller: &Caller) -> Result<MemoryQueueId, Refusal> {
        caller.authorize_any_user()?;
        let id = MemoryQueueId {
            owner: self.tenure()?.incarnation(),
            token: rand::random(),
        };
        Ok(id.with_letters(false))
    }

    /// Declares a memory queue. One without a name gets one, and writes nothing until it is bound.
    pub async fn claim(&self, caller: &Caller, mut declaration: QueueDeclaration) -> Result<Claim, Refusal> {
        if declaration.options.is_stream {
            return Err(declaration
                .vhost
                .no_stream_property(&declaration.name, "exclusive-owner"));
        }
        let claimed = (!declaration.name.is_empty()).then(|| declaration.vhost.queue(&declaration.name));
        let (name, letters) = (claimed.clone(), declaration.options.dead_letter_exchange.clone());
        let rights: RightsCheck = Box::new(move |caller: &Caller| {
            if let Some(name) = &name {
                let topic = topic_of(name);
                caller.authorize_group(Operation::AlterConfigs, name)?;
                caller.authorize(Operation::Create, &topic)?;
                caller.authorize(Operation::Read, &topic)?;
            }
            caller.authorize_dead_letters(letters.as_ref())
        });
        rights(caller)?;
        let id = self.new_memory_id(caller)?;
        let options = self.options_in_force(&declaration, id);
        let id = id.with_letters(options.dead_letter_exchange.is_some());
        let edit = claimed
            .clone()
            .map(|name| request(caller, &declaration.vhost, Edit::Claim(id, name)));
        if claimed.is_none() {
            declaration.name = id.name();
        }
        // It exists before the edit, so that an error or a drop undoes whatever has happened.
        let claim = Claim(Arc::new(Inner {
            service: self.clone(),
            id,
            declaration,
            options,
            claimed,
            is_stored: AtomicBool::new(edit.is_some()),
            checked: Mutex::default(),
        }));
        if let Some(edit) = edit {
            self.commit(caller, edit, rights).await?;
        }
        Ok(claim)
    }

    fn options_in_force(&self, declared: &QueueDeclaration, id: MemoryQueueId) -> QueueOptions {
        let (image, kind) = (self.shared.queues.image(), PolicyTarget::ClassicQueue);
        let name = if declared.name.is_empty() {
            id.name()
        } else {
            declared.name.clone()
        };
        let policies = image.routing.policies_for(&declared.vhost, &name, kind);
        declared
            .under(kind, policies.map(|(policy, _)| &policy.definition))
            .options
    }
}

impl Claim {
    pub fn id(&self) -> MemoryQueueId {
        self.0.id
    }

    /// Returns the name within the vhost.
    pub fn name(&self) -> &str {
        &self.0.declaration.name
    }

    pub fn declaration(&self) -> &QueueDeclaration {
        &self.0.declaration
    }

    /// Returns the declared options, under the policies of that moment.
    pub fn options(&self) -> &QueueOptions {
        &self.0.options
    }

    /// Refuses an operation on the queue that its own connection may not perform.
    pub fn authorize(&self, caller: &Caller, operation: Operation) -> Result<(), Refusal> {
        let Some(name) = &self.0.claimed else {
            return caller.authorize_any_user();
        };
        caller.authorize_group(operation, name)?;
        if operation == Operation::Read {
            caller.authorize(operation, &topic_of(name))?;
        }
        Ok(())
    }

    /// Refuses the queue's own connection if it may not read the queue, or an exchange to which
    /// that is bound. While the metadata stays the same, a repetition only compares two addresses.
    pub fn authorize_delivery(&self, caller: &Caller) -> Result<(), Refusal> {
        if !caller.is_restricted() {
            return Ok(());
        }
        let mut checked = self.0.checked.lock();
        let image = self.0.service.shared.queues.image();
        if std::ptr::eq(checked.as_ptr(), Arc::as_ptr(&image)) {
            return Ok(());
        }
        self.authorize(caller, Operation::Read)?;
        let (destination, mut last) = (Destination::Memory(self.0.id), None);
        for binding in image.routing.bindings_to(&destination) {
            if last != Some(&binding.source) {
                caller.authorize_exchange(Operation::Read, &binding.source)?;
                last = Some(&binding.source);
            }
        }
        caller.authorize_sources(Destination::Memory(self.0.id))?;
        *checked = Arc::downgrade(&image);
        Ok(())
    }

    /// Removes the name and the bindings, and waits until every broker has that.
    pub async fn release(self) -> Result<(), Refusal> {
        // Another clone may be binding the queue, so its drop must release the queue again.
        let is_shared = Arc::strong_count(&self.0) > 1;
        if !self.0.is_stored.fetch_and(is_shared, Ordering::SeqCst) {
            return Ok(());
        }
        let service = &self.0.service;
        service
            .settle(service.shared.committer.owe(Edit::Release(self.0.id)))
            .await
    }

    /// Must be called before a binding to the queue is proposed.
    pub(super) fn note_binding(&self) {
        self.0.is_stored.store(true, Ordering::SeqCst);
    }
}

impl Drop for Inner {
    fn drop(&mut self) {
        if *self.is_stored.get_mut() {
            self.service.shared.committer.owe(Edit::Release(self.id));
        }
    }
}
