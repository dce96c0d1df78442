//! Records with incompressible values.

use std::iter::Cycle;
use std::ops::Range;

use bytes::Bytes;
use tidelog_client::Record;

/// Size of the pool in bytes.
const POOL_BYTES: usize = 4 * 1024 * 1024;

/// A pool of random bytes from which record values are sliced. The slices overlap, but the repeated
/// bytes are too far apart for any compression codec to find them.
pub(super) struct Payload {
    pool: Bytes,
    size: usize,
    next: usize,
    keys: Cycle<Range<u64>>,
}

impl Payload {
    /// Creates a pool for values of `size` bytes.
    pub(super) fn new(size: u32) -> Self {
        let size = size as usize;
        // xorshift64* is random enough to be incompressible.
        let mut state = 0x9e37_79b9_7f4a_7c15_u64;
        let mut pool = Vec::with_capacity(POOL_BYTES + size);
        while pool.len() < POOL_BYTES + size {
            state ^= state >> 12;
            state ^= state << 25;
            state ^= state >> 27;
            pool.extend_from_slice(&state.wrapping_mul(0x2545_f491_4f6c_dd1d).to_le_bytes());
        }
        Self {
            pool: pool.into(),
            size,
            next: 0,
            keys: (0..0).cycle(),
        }
    }

    pub(super) fn with_keys(self, count: Option<u64>) -> Self {
        Self {
            keys: (0..count.unwrap_or(0)).cycle(),
            ..self
        }
    }

    pub(super) fn record(&mut self, topic: &str) -> Record {
        let record = Record::to(topic).value(self.next());
        match self.keys.next() {
            Some(key) => record.key(key.to_string()),
            None => record,
        }
    }

    /// Returns the next value without copying.
    fn next(&mut self) -> Bytes {
        let value = self.pool.slice(self.next..self.next + self.size);
        // The step is coprime to the pool size, so values do not repeat for a long time.
        self.next = (self.next + 4099) % POOL_BYTES;
        value
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_differ_and_do_not_compress() {
        let mut payload = Payload::new(1024);
        let values: std::collections::HashSet<Bytes> = (0..2000).map(|_| payload.next()).collect();
        assert_eq!(values.len(), 2000);
        let mut counts = [0_u32; 256];
        payload
            .pool
            .iter()
            .for_each(|byte| counts[usize::from(*byte)] += 1);
        let expected = payload.pool.len() as u32 / 256;
        assert!(
            counts
                .iter()
                .all(|count| count.abs_diff(expected) < expected / 10)
        );
    }
}
