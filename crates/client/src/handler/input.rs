//! The arguments of a handler.

use std::ops::Deref;
use std::sync::Arc;

use crate::failure::Failure;
use crate::record::ConsumedRecord;

/// One attempt at a record, which it dereferences to. A queue's record has no topic id or leader
/// epoch, so those are 0.
#[derive(Debug, Clone)]
pub struct Delivery {
    record: Arc<ConsumedRecord>,
    attempt: u32,
}

impl Delivery {
    /// Creates a delivery, also for a unit test. The first attempt is 1.
    pub fn new(record: impl Into<Arc<ConsumedRecord>>, attempt: u32) -> Self {
        Self {
            record: record.into(),
            attempt,
        }
    }

    /// Returns the number of this attempt, from 1. A queue counts across crashes. In a group, each
    /// owner of the partition begins with 1.
    pub const fn attempt(&self) -> u32 {
        self.attempt
    }

    /// Waits until the record's partition or lock is lost. The handler's result is then ignored,
    /// and another process may get the record, so a long job should stop.
    pub async fn cancelled(&self) {
        match self.record.ticket.grant() {
            Some(grant) => {
                grant.ended.cancelled().await;
                grant.report_end();
            }
            None => std::future::pending().await,
        }
    }

    /// Returns the record, whose fields can be moved.
    pub fn into_record(self) -> ConsumedRecord {
        Arc::unwrap_or_clone(self.record)
    }
}

impl Deref for Delivery {
    type Target = ConsumedRecord;

    fn deref(&self) -> &ConsumedRecord {
        &self.record
    }
}

/// The type of a handler's argument: [`Delivery`], `Json<T>`, or a tuple of them.
pub trait FromDelivery: Sized {
    /// Converts a delivery. A failure counts like one of the handler, which is then not called.
    fn from_delivery(delivery: Delivery) -> Result<Self, Failure>;
}

impl FromDelivery for Delivery {
    fn from_delivery(delivery: Delivery) -> Result<Self, Failure> {
        Ok(delivery)
    }
}

impl<A: FromDelivery, B: FromDelivery> FromDelivery for (A, B) {
    fn from_delivery(delivery: Delivery) -> Result<Self, Failure> {
        Ok((A::from_delivery(delivery.clone())?, B::from_delivery(delivery)?))
    }
}

impl<A: FromDelivery, B: FromDelivery, C: FromDelivery> FromDelivery for (A, B, C) {
    fn from_delivery(delivery: Delivery) -> Result<Self, Failure> {
        let (a, (b, c)) = FromDelivery::from_delivery(delivery)?;
        Ok((a, b, c))
    }
}
