//! Hashes for record keys and message ids.

use std::hash::{BuildHasher, RandomState};

use tidelog_record::RecordView;
use tidelog_replica::compaction::{KeyHash, Record};
use tidelog_types::message_id;

/// Hashes keys to 128 bits with a random seed, so that producers cannot provoke collisions. In a
/// log with a billion keys, the probability of a collision is below 1 in 10^20.
#[derive(Clone, Default)]
pub(super) struct KeyHasher(RandomState, RandomState);

impl KeyHasher {
    pub(super) fn hash(&self, key: Option<&[u8]>) -> Option<KeyHash> {
        key.map(|key| (self.0.hash_one(key), self.1.hash_one(key)))
    }

    pub(super) fn record(&self, record: &RecordView<'_>) -> Record {
        Record {
            offset: record.offset,
            key: self.hash(record.key),
            is_deletion: record.value.is_none(),
        }
    }

    pub(super) fn message_id(&self, record: &RecordView<'_>) -> Option<KeyHash> {
        self.hash(message_id(
            record.headers().map(|header| (header.key, header.value)),
        ))
    }
}
