//! A broker marks itself with [`DiskPace::Damaged`] if it has found damage in its logs, and with
//! [`DiskPace::Full`] if it refuses produces. It then leads a partition only if no in-sync replica
//! without a mark can (R8).

use tidelog_types::{BrokerId, TopicIdPartition};

use crate::broker::DiskPace;
use crate::ids::BrokerIncarnation;
use crate::image::ClusterImage;
use crate::level::{FOURTH, SEVENTH};

/// Returns the mark that a broker must propose for itself, if the image does not show its state.
/// `room` is the mark for its free space.
pub fn due_mark(
    image: &ClusterImage,
    broker: BrokerIncarnation,
    (is_damaged, room): (bool, DiskPace),
) -> Option<DiskPace> {
    let known = image
        .broker(broker.broker)
        .filter(|known| known.epoch == broker.epoch && image.feature_level >= FOURTH)?;
    let due = match known.disk {
        _ if is_damaged => DiskPace::Damaged,
        slow if slow.is_slow() => slow,
        _ if image.feature_level >= SEVENTH => room,
        _ => DiskPace::Healthy,
    };
    (due != known.disk).then_some(due)
}

/// True if another replica has the partition's committed records, and is to lead once `broker` is
/// marked. It may be away at the moment: a reader that gave up then would skip records that exist.
pub fn has_successor(image: &ClusterImage, partition: TopicIdPartition, broker: BrokerId) -> bool {
    let can_lead = |member: &BrokerId| {
        *member != broker
            && image
                .broker(*member)
                .is_some_and(|known| known.disk == DiskPace::Healthy || known.disk.is_full())
    };
    image.feature_level >= FOURTH
        && image
            .partition(partition)
            .is_some_and(|partition| partition.isr.iter().chain(&partition.elr).any(can_lead))
}
