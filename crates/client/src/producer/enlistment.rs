//! The state that ties a producer to a transactional id.

use std::sync::OnceLock;

use parking_lot::Mutex;
use tidelog_producer::Identity;
use tidelog_types::TransactionalId;

use crate::error::Error;

/// A producer's part in transactions. The producer serves one after another, as long as they
/// commit. It never raises its own epoch: a gap in its sequences fails the transaction.
#[derive(Debug)]
pub(crate) struct Enlistment {
    pub(crate) id: TransactionalId,
    identity: Mutex<Identity>,
    failure: OnceLock<Error>,
}

impl Enlistment {
    pub(crate) fn new(id: TransactionalId, identity: Identity) -> Self {
        Self {
            id,
            identity: Mutex::new(identity),
            failure: OnceLock::new(),
        }
    }

    /// Returns the producer id and epoch of the current transaction.
    pub(crate) fn identity(&self) -> Identity {
        *self.identity.lock()
    }

    /// Begins the next transaction. Every batch of the last one must be acknowledged.
    pub(crate) fn advance(&self, identity: Identity) {
        *self.identity.lock() = identity;
    }

    /// Stops the producer from sending. The first error is kept.
    pub(crate) fn fail(&self, error: Error) {
        let _ = self.failure.set(error);
    }

    /// Returns the reason why the transaction cannot commit, if the producer knows one.
    pub(crate) fn failure(&self) -> Option<&Error> {
        self.failure.get()
    }
}
