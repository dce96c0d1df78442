//! Lets the copy go on where the source's retention has overtaken it. A gap is counted in Tidelog's
//! metadata before it is filled, so no crash hides it.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use anyhow::Result;
use tidelog_client::Admin;
use tidelog_client::admin::v1;
use tidelog_client::admin::v1::Mirror;
use tidelog_client::admin::v1::alter_mirror_request::Edit;
use tidelog_toolkit::admin::{AdminExt as _, id_bytes};
use tidelog_types::{TopicName, TopicPartition};
use tokio::time::Instant;

use crate::lane::Shared;

pub(crate) async fn settle(shared: &Shared) -> Result<()> {
    let mut topics = BTreeMap::<_, Vec<(TopicPartition, Range<u64>, u64)>>::new();
    let now = Instant::now();
    for (partition, own) in shared.board.lock().iter() {
        if let Some(gap) = own.gap(now) {
            let first = if gap.start == 0 {
                own.origin.unwrap_or(0)
            } else {
                gap.start
            };
            let lost = gap.end.saturating_sub(first);
            topics
                .entry(own.topic_id)
                .or_default()
                .push((partition.clone(), gap, lost));
        }
    }
    if topics.is_empty() {
        return Ok(());
    }
    let (admin, Mirror { name, epoch, .. }) = (&shared.admin, &shared.mirror);
    let read = if shared.accepts_gaps {
        BTreeSet::new()
    } else {
        read_by_groups(admin).await?
    };
    for (id, gaps) in topics {
        let topic = &gaps[0].0.topic;
        let is_refused = read.contains(topic)
            || !(shared.accepts_gaps
                || admin
                    .tools()
                    .list_queue_names(Some(topic.as_str()))
                    .await?
                    .is_empty());
        let count = gaps.iter().map(|(.., lost)| lost).sum();
        if count > 0 && !is_refused {
            admin
                .tools()
                .alter_mirror(
                    name,
                    *epoch,
                    Edit::Skip(v1::MirrorTopic {
                        topic_id: id_bytes(id),
                        skipped: count,
                        ..Default::default()
                    }),
                )
                .await?;
        }
        for (partition, gap, _) in &gaps {
            shared.update(partition, id, |own| {
                if is_refused {
                    own.refuse_gap(gap, Instant::now());
                } else {
                    own.skip_to(gap.end);
                }
            });
        }
    }
    Ok(())
}

/// Returns the topics of the groups that have members.
async fn read_by_groups(admin: &Admin) -> Result<BTreeSet<TopicName>> {
    let mut read = BTreeSet::new();
    for group in admin
        .list_groups()
        .await?
        .groups
        .iter()
        .filter(|group| group.members > 0)
    {
        let offsets = admin.group_offsets(&group.group_id).await?;
        read.extend(offsets.into_iter().map(|one| one.partition.topic));
    }
    Ok(read)
}
