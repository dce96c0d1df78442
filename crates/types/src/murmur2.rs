//! Kafka's murmur2 hash, which maps keys to partitions and groups to coordinators.

use crate::limits::{
    CONSUMER_OFFSETS_PARTITIONS, SHARE_GROUP_STATE_PARTITIONS, TRANSACTION_STATE_PARTITIONS,
};
use crate::{GroupId, PartitionIndex, TransactionalId};

/// 32-bit murmur2 with Kafka's seed, as `org.apache.kafka.common.utils.Utils.murmur2` computes it.
pub fn murmur2(data: &[u8]) -> u32 {
    const SEED: u32 = 0x9747_b28c;
    const M: u32 = 0x5bd1_e995;
    const R: u32 = 24;

    let mut hash = SEED ^ data.len() as u32;
    let (words, rest) = data.as_chunks();
    for word in words {
        let mut k = u32::from_le_bytes(*word);
        k = k.wrapping_mul(M);
        k ^= k >> R;
        k = k.wrapping_mul(M);
        hash = hash.wrapping_mul(M) ^ k;
    }
    for (i, byte) in rest.iter().enumerate().rev() {
        hash ^= u32::from(*byte) << (8 * i);
    }
    if !rest.is_empty() {
        hash = hash.wrapping_mul(M);
    }
    hash ^= hash >> 13;
    hash = hash.wrapping_mul(M);
    hash ^ (hash >> 15)
}

/// The partition of a key among `partition_count`, as Kafka's default partitioner chooses it.
pub fn partition_for_key(key: &[u8], partition_count: u32) -> PartitionIndex {
    PartitionIndex((murmur2(key) & 0x7fff_ffff) % partition_count.max(1))
}

/// Returns the partition of `__consumer_offsets` whose leader coordinates a group. The mapping
/// never changes.
pub fn coordinator_partition(group: &GroupId) -> PartitionIndex {
    partition_for_key(group.as_str().as_bytes(), CONSUMER_OFFSETS_PARTITIONS)
}

/// Returns the partition of `__share_group_state` whose leader coordinates a queue. The mapping
/// never changes.
pub fn queue_partition(queue: &GroupId) -> PartitionIndex {
    partition_for_key(queue.as_str().as_bytes(), SHARE_GROUP_STATE_PARTITIONS)
}

/// Returns the partition of `__transaction_state` whose leader coordinates a transactional id. The
/// mapping never changes.
pub fn transaction_partition(id: &TransactionalId) -> PartitionIndex {
    partition_for_key(id.as_str().as_bytes(), TRANSACTION_STATE_PARTITIONS)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The vectors of Kafka's own `UtilsTest.testMurmur2`.
    #[test]
    fn hashes_as_kafka_does() {
        let vectors: [(&str, i32); 6] = [
            ("21", -973_932_308),
            ("foobar", -790_332_482),
            ("a-little-bit-long-string", -985_981_536),
            ("a-little-bit-longer-string", -1_486_304_829),
            ("lkjh234lh9fiuh90y23oiuhsafujhadof229phr9h19h89h8", -58_897_971),
            ("abc", 479_470_107),
        ];
        for (key, expected) in vectors {
            assert_eq!(murmur2(key.as_bytes()) as i32, expected, "{key}");
        }
    }

    #[test]
    fn a_key_always_lands_in_range() {
        for count in [1, 2, 6, 16] {
            for key in 0..1000_u32 {
                assert!(partition_for_key(&key.to_be_bytes(), count).0 < count);
            }
        }
    }
}
