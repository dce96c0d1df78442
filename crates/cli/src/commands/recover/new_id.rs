//! The id of a recovered cluster. `recover --join` has only this id to go by, so the id carries a
//! Bloom filter of the directories that may join: those of the old cluster's named survivors.

use sha2::{Digest as _, Sha256};
use tidelog_types::{BrokerId, ClusterId};
use uuid::Uuid;

/// The filter is the id's last seven bytes, which leaves 66 random bits.
const FILTER_BITS: u8 = 56;
/// Number of bits for each survivor. With three survivors, one stranger in a thousand passes.
const BITS_PER_SURVIVOR: usize = 4;
/// The UUID version for custom layouts.
const VERSION: usize = 8;

fn bits(old: Option<ClusterId>, survivor: BrokerId) -> u128 {
    let old = old.map_or_default(|old| old.0);
    let hash = Sha256::new()
        .chain_update(old)
        .chain_update(survivor.get().to_be_bytes())
        .finalize();
    let places = hash.iter().take(BITS_PER_SURVIVOR);
    places.fold(0, |bits, place| bits | 1 << (place % FILTER_BITS))
}

/// Returns a new id that admits these brokers of the cluster `old`.
pub(super) fn admitting(old: Option<ClusterId>, survivors: impl IntoIterator<Item = BrokerId>) -> ClusterId {
    let random = Uuid::new_v4().as_u128() >> FILTER_BITS << FILTER_BITS;
    let id = survivors
        .into_iter()
        .fold(random, |id, survivor| id | bits(old, survivor));
    let custom = uuid::Builder::from_u128(id).with_version(uuid::Version::Custom);
    ClusterId(custom.into_uuid())
}

/// Returns an id that also admits those whom `earlier` admits. They may not have joined it yet.
pub(super) fn repeating(id: ClusterId, earlier: ClusterId) -> ClusterId {
    let filter = earlier.0.as_u128() & ((1 << FILTER_BITS) - 1);
    ClusterId(Uuid::from_u128(id.0.as_u128() | filter))
}

/// False if this broker of the cluster `old` was not named. An id of 1.0.0 admits every broker.
pub(super) fn admits(id: ClusterId, old: Option<ClusterId>, broker: BrokerId) -> bool {
    let needed = bits(old, broker);
    id.0.get_version_num() != VERSION || id.0.as_u128() & needed == needed
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn id_admits_only_the_named_survivors_of_its_old_cluster() {
        let cluster = |number| Some(ClusterId(Uuid::from_u128(number)));
        let broker = |id| BrokerId::new(id).unwrap();
        let id = admitting(cluster(1), [broker(1), broker(2)]);
        assert_ne!(id, admitting(cluster(1), [broker(1), broker(2)]));
        assert!(admits(id, cluster(1), broker(1)) && admits(id, cluster(1), broker(2)));
        assert!(!admits(id, cluster(1), broker(3)) && !admits(id, cluster(2), broker(2)));
        let again = repeating(admitting(Some(id), [broker(2)]), id);
        assert!(admits(again, cluster(1), broker(2)) && admits(again, Some(id), broker(2)));
        assert!(admits(ClusterId(Uuid::new_v4()), cluster(2), broker(3)));
    }
}
