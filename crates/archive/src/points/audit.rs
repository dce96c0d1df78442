//! Compares a partition's folders with the list of its archive.

use std::collections::{BTreeMap, BTreeSet};

use tidelog_types::archive::{Archive, SegmentName};
use tidelog_types::{ClusterId, TopicIdPartition};

use super::host::Store;
use crate::list::Walk;
use crate::objects::{BucketError, Folder, Folders as _, ListedObject, ObjectName};

/// A partition's segments in some clusters' folders.
pub(super) struct Inventory {
    partition: TopicIdPartition,
    clusters: BTreeSet<ClusterId>,
    /// Each segment's size, and the time of its upload.
    pub(super) segments: BTreeMap<SegmentName, (u64, i64)>,
}

impl Inventory {
    pub(super) async fn of(
        store: &impl Store,
        partition: TopicIdPartition,
        clusters: &[ClusterId],
    ) -> Result<Self, BucketError> {
        let mut listing = Self {
            partition,
            clusters: BTreeSet::new(),
            segments: BTreeMap::new(),
        };
        for cluster in clusters {
            listing.include(store, *cluster).await?;
        }
        Ok(listing)
    }

    async fn include(&mut self, store: &impl Store, cluster: ClusterId) -> Result<(), BucketError> {
        if !self.clusters.insert(cluster) {
            return Ok(());
        }
        let mut visit = |object: ListedObject| {
            if let ObjectName::Segment(_, name) = object.name {
                self.segments.insert(name, (object.size_bytes, object.written_ms));
            }
        };
        store
            .objects()
            .list(Folder::Partition(cluster, self.partition), &mut visit)
            .await
    }

    /// Removes the archive's live segments from the listing. Returns false at the first one that is
    /// missing or too short.
    pub(super) async fn tick_off(
        &mut self,
        store: &impl Store,
        archive: &Archive,
    ) -> Result<bool, BucketError> {
        let mut walk = Walk::new(self.partition, archive, archive.start);
        loop {
            let Some(segment) = walk.next(store.objects()).await? else {
                return Ok(!walk.has_met_loss());
            };
            self.include(store, segment.name.cluster).await?;
            let size_bytes = segment.footer.at + u64::from(segment.footer.size_bytes);
            if self
                .segments
                .remove(&segment.name)
                .is_none_or(|(found, _)| found < size_bytes)
            {
                return Ok(false);
            }
        }
    }
}
