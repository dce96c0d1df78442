//! Ties a delivered record to the time for which its consumer owns the partition.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicUsize};

use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

/// A consumer's right to one partition, from its assignment or a rewind on.
#[derive(Debug, Default)]
pub(crate) struct Grant {
    /// The number of records that the application holds.
    held: AtomicUsize,
    /// True once the partition is being revoked.
    is_leaving: AtomicBool,
    /// Signals that a leaving partition's last record was released.
    pub(crate) released: Notify,
    /// Cancelled once the results of its records no longer count.
    pub(crate) ended: CancellationToken,
    /// True if the application has learnt of that end, and so may have left its work unfinished.
    is_end_known: AtomicBool,
}

impl Grant {
    pub(crate) fn leave(&self) {
        self.is_leaving.store(true, SeqCst);
    }

    pub(crate) fn is_leaving(&self) -> bool {
        self.is_leaving.load(SeqCst)
    }

    /// Returns true if it has ended, and notes that the application knows.
    pub(crate) fn report_end(&self) -> bool {
        let has_ended = self.ended.is_cancelled();
        self.is_end_known.fetch_or(has_ended, SeqCst);
        has_ended
    }

    pub(crate) fn is_end_known(&self) -> bool {
        self.is_end_known.load(SeqCst)
    }

    pub(crate) fn is_held(&self) -> bool {
        self.held.load(SeqCst) > 0
    }
}

/// A record's share of a [`Grant`]. It holds the partition until it is released or dropped. The
/// record itself must not implement `Drop`, because programs move its fields out.
#[derive(Default)]
pub(crate) struct Ticket {
    /// `None` for a record that no consumer has delivered.
    grant: Option<Arc<Grant>>,
    holds: AtomicBool,
}

impl Ticket {
    pub(crate) fn holding(grant: &Arc<Grant>) -> Self {
        grant.held.fetch_add(1, SeqCst);
        Self {
            grant: Some(Arc::clone(grant)),
            holds: AtomicBool::new(true),
        }
    }

    /// Returns a ticket that holds nothing up.
    pub(crate) const fn watching(grant: Option<Arc<Grant>>) -> Self {
        Self {
            grant,
            holds: AtomicBool::new(false),
        }
    }

    pub(crate) const fn grant(&self) -> Option<&Arc<Grant>> {
        self.grant.as_ref()
    }

    pub(crate) fn is_of(&self, grant: &Arc<Grant>) -> bool {
        self.grant.as_ref().is_some_and(|own| Arc::ptr_eq(own, grant))
    }

    pub(crate) fn is_current(&self) -> bool {
        self.grant.as_ref().is_none_or(|grant| !grant.report_end())
    }

    pub(crate) fn release(&self) {
        if self.holds.swap(false, SeqCst) {
            self.count_down();
        }
    }

    fn count_down(&self) {
        if let Some(grant) = &self.grant
            && grant.held.fetch_sub(1, SeqCst) == 1
            && grant.is_leaving()
        {
            grant.released.notify_waiters();
        }
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        if *self.holds.get_mut() {
            self.count_down();
        }
    }
}

impl Clone for Ticket {
    fn clone(&self) -> Self {
        match &self.grant {
            Some(grant) if self.holds.load(SeqCst) => Self::holding(grant),
            grant => Self::watching(grant.clone()),
        }
    }
}

/// Two deliveries of one record are equal.
impl PartialEq for Ticket {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for Ticket {}

impl fmt::Debug for Ticket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("..")
    }
}
