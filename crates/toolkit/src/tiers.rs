//! The local and archived parts of a tiered topic, as JSON.

use std::collections::BTreeMap;

use serde::Serialize;
use tidelog_client::admin::PartitionTiers;

/// A record can count in both sizes.
#[derive(Debug, Clone, Copy, Serialize)]
pub struct TierSizes {
    /// Counts only the leaders' disks.
    pub local_bytes: u64,
    pub archived_bytes: u64,
}

/// The tiers of one partition.
#[derive(Debug, Clone, Copy, Serialize)]
pub struct ShownTiers {
    pub local_start: u64,
    #[serde(flatten)]
    pub sizes: TierSizes,
}

impl TierSizes {
    /// Sums up the partitions. Returns `None` if there is none.
    pub fn total(tiers: &BTreeMap<u32, PartitionTiers>) -> Option<Self> {
        (!tiers.is_empty()).then(|| Self {
            local_bytes: tiers.values().map(|one| one.local_bytes).sum(),
            archived_bytes: tiers.values().map(|one| one.archived_bytes).sum(),
        })
    }
}

impl From<&PartitionTiers> for ShownTiers {
    fn from(tiers: &PartitionTiers) -> Self {
        Self {
            local_start: tiers.local_start,
            sizes: TierSizes {
                local_bytes: tiers.local_bytes,
                archived_bytes: tiers.archived_bytes,
            },
        }
    }
}
