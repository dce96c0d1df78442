//! A broker that has found damage in its logs marks itself with [`DiskPace::Damaged`]. It then
//! leads a partition only if no in-sync replica without a mark can (R8).

use tidelog_types::{BrokerId, TopicIdPartition};

use crate::broker::DiskPace;
use crate::ids::BrokerIncarnation;
use crate::image::ClusterImage;
use crate::level::FOURTH;

/// Returns the mark that a broker must propose for itself, if the image does not show whether it
/// `is_damaged`.
pub fn due_mark(image: &ClusterImage, broker: BrokerIncarnation, is_damaged: bool) -> Option<DiskPace> {
    let known = image
        .broker(broker.broker)
        .filter(|known| known.epoch == broker.epoch)?;
    let is_due = image.feature_level >= FOURTH && is_damaged != (known.disk == DiskPace::Damaged);
    is_due.then_some(if is_damaged {
        DiskPace::Damaged
    } else {
        DiskPace::Healthy
    })
}

/// True if another replica has the partition's committed records, and is to lead once `broker` is
/// marked. It may be away at the moment: a reader that gave up then would skip records that exist.
pub fn has_successor(image: &ClusterImage, partition: TopicIdPartition, broker: BrokerId) -> bool {
    let can_lead = |member: &BrokerId| {
        *member != broker
            && image
                .broker(*member)
                .is_some_and(|known| known.disk == DiskPace::Healthy)
    };
    image.feature_level >= FOURTH
        && image
            .partition(partition)
            .is_some_and(|partition| partition.isr.iter().chain(&partition.elr).any(can_lead))
}
