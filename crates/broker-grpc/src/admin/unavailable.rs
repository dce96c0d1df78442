//! Names the partitions that cannot be read or written.

use tidelog_broker::service::Caller;
use tidelog_cluster::{ClusterImage, PartitionCounts};
use tidelog_proto::v1;

/// Maximum number of offline partitions in a response, and of those that only refuse writes.
const MAX_NAMED: usize = 100;

pub(super) fn partitions(
    caller: &Caller,
    image: &ClusterImage,
    counts: PartitionCounts,
) -> Vec<v1::UnavailablePartition> {
    if counts.offline == 0 && counts.under_min_isr == 0 {
        return Vec::new();
    }
    let mut topics: Vec<_> = image
        .topics_by_name(None)
        .filter(|topic| caller.may_know(&topic.name))
        .collect();
    topics.sort_by_key(|topic| topic.is_internal);
    let (mut leaderless, mut unwritable) = (Vec::new(), Vec::new());
    for topic in topics {
        for (id, known) in topic.iter() {
            let offline = known.leader.is_none();
            let named = if offline { &mut leaderless } else { &mut unwritable };
            if named.len() < MAX_NAMED && (offline || known.isr.len() < known.effective_min_insync_replicas())
            {
                named.push(v1::UnavailablePartition {
                    topic: topic.name.to_string(),
                    partition: id.partition.0,
                    offline,
                    replicas: known.replicas.iter().map(|broker| broker.get()).collect(),
                });
            }
        }
    }
    leaderless.extend(unwritable);
    leaderless
}
