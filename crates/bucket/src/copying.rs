//! Gives a partition the segments of another. No pointer names a topic, so they fit as they are.
//!
//! Only listings show what is left to do. Azure may finish a copy after its response, and stores
//! differ in their errors for a missing source.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::join_all;
use tidelog_archive::list::Walk;
use tidelog_archive::objects::{BucketError, FailureKind, Folder, Folders as _, ListedObject, ObjectName};
use tidelog_types::TopicIdPartition;
use tidelog_types::archive::{Archive, SegmentName};
use tokio::time::{Instant, sleep};

use crate::bucket::Bucket;

const COPIES_AT_ONCE: usize = 32;
/// Time without a new copy after which the work fails, and the pause before it is tried again.
const PATIENCE: Duration = Duration::from_secs(30);
const PAUSE: Duration = Duration::from_secs(1);

/// Segments with their sizes in bytes.
type Sizes = BTreeMap<SegmentName, u64>;

impl Bucket {
    /// Copies the segments that the second partition lacks. Returns false if any is lost.
    pub async fn copy_archive(
        &self,
        ends @ (from, to): (TopicIdPartition, TopicIdPartition),
        archive: &Archive,
    ) -> Result<bool, BucketError> {
        let (mut walk, mut wanted) = (Walk::new(from, archive, archive.start), Sizes::new());
        while let Some(segment) = walk.next(self).await? {
            wanted.insert(
                segment.name,
                segment.footer.at + u64::from(segment.footer.size_bytes),
            );
        }
        wanted = self.lacking(to, &wanted).await?;
        let (mut is_whole, mut deadline) = (true, Instant::now() + PATIENCE);
        loop {
            let lost = self.lacking(from, &wanted).await?;
            wanted.retain(|name, _| !lost.contains_key(name));
            is_whole &= lost.is_empty();
            let result = self.copy_all(ends, &wanted).await;
            let left = self.lacking(to, &wanted).await?;
            if left.is_empty() {
                return Ok(is_whole);
            }
            if left.len() < wanted.len() {
                deadline = Instant::now() + PATIENCE;
            } else if Instant::now() >= deadline {
                let text = "the store has confirmed copies that it does not list; repeat the command";
                return result.and(Err(BucketError::new(FailureKind::Unavailable, text)));
            }
            wanted = left;
            sleep(PAUSE).await;
        }
    }

    async fn copy_all(
        &self,
        (from, to): (TopicIdPartition, TopicIdPartition),
        all: &Sizes,
    ) -> Result<(), BucketError> {
        for some in all.keys().copied().collect::<Vec<_>>().chunks(COPIES_AT_ONCE) {
            let mut pending = Vec::new();
            for &name in some {
                pending.push(self.copy(ObjectName::Segment(from, name), ObjectName::Segment(to, name)));
            }
            join_all(pending).await.into_iter().collect::<Result<(), _>>()?;
        }
        Ok(())
    }

    /// Returns those of the segments that a partition does not have in full.
    async fn lacking(&self, partition: TopicIdPartition, all: &Sizes) -> Result<Sizes, BucketError> {
        let (clusters, mut left): (BTreeSet<_>, _) =
            (all.keys().map(|name| name.cluster).collect(), all.clone());
        for cluster in clusters {
            let mut visit = |object: ListedObject| {
                if let ObjectName::Segment(_, name) = object.name
                    && all.get(&name) <= Some(&object.size_bytes)
                {
                    left.remove(&name);
                }
            };
            self.list(Folder::Partition(cluster, partition), &mut visit)
                .await?;
        }
        Ok(left)
    }
}
