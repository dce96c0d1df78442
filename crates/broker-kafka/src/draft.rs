//! Builds a response of many results in steps, and charges it while it grows.
//!
//! The number of threads bounds the responses that are built in one step. Nothing else would bound
//! those that wait or pause, because a result can be far larger than its entry in the request.

use futures::future::BoxFuture;
use tidelog_broker_net::{Charge, Memory};
use tidelog_fair::Pacer;
use tidelog_kafka::{Encodable, RequestInfo};

use crate::call::Call;

/// Maximum number of entries of one request that are worked on concurrently.
pub(crate) const MAX_CONCURRENT: usize = 32;
/// Estimated memory of a result for each of its encoded bytes.
const HELD_PER_BYTE: usize = 4;
/// The unit of the charge, so that most results touch no shared counter.
const CHARGE_BYTES: usize = 16 * 1024;

/// The memory and the pace of an unfinished response. Keep it until the handler's last wait.
pub(crate) struct Draft {
    info: RequestInfo,
    bytes: usize,
    charge: Charge,
    pacer: Pacer,
}

impl Draft {
    pub(crate) fn of(call: &Call) -> Self {
        Self {
            info: call.info,
            bytes: 0,
            charge: call.usage.charge(Memory::Responses, 0),
            pacer: Pacer::start(),
        }
    }

    /// Charges a result and appends it, and lets other work run.
    pub(crate) async fn push<T: Encodable>(&mut self, results: &mut Vec<T>, result: T) {
        self.count(&result);
        results.push(result);
        self.pacer.pause().await;
    }

    pub(crate) fn count(&mut self, result: &impl Encodable) {
        self.bytes += HELD_PER_BYTE * self.info.encoded_bytes(result);
        self.charge.set(self.bytes - self.bytes % CHARGE_BYTES);
    }

    /// Works on several entries at once, and returns their results in order.
    pub(crate) fn gather<'a, T: Encodable + Send + 'a, F: Future<Output = T> + Send + 'a>(
        mut self,
        entries: impl Iterator<Item = F> + Send + 'a,
    ) -> BoxFuture<'a, Vec<T>> {
        tidelog_fair::gather(entries, MAX_CONCURRENT, move |result: &T| self.count(result))
    }
}
