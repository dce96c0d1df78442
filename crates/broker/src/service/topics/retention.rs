//! Keeps a longer retention from deleting the records for which the default one has waited.

use tidelog_cluster::configs::TopicConfigs;
use tidelog_cluster::image::TopicImage;
use tidelog_group::holds::Needs;
use tidelog_group::progress::{FirstRecord, ends_wait};
use tidelog_types::{ErrorCode, Offset, Refusal};

use super::TopicService;

impl TopicService {
    /// Refuses new configs whose `retention.ms` is no shorter, but would delete records that groups
    /// hold. Without an answer, a group counts as holding, and a record as old enough.
    pub(super) async fn check_holds(&self, topic: &TopicImage, new: &TopicConfigs) -> Result<(), Refusal> {
        let Some(kept_ms) = ends_wait(&self.image(), topic, new) else {
            return Ok(());
        };
        let first_kept_ms = self.settings.clock.stamp_ms().saturating_sub(kept_ms);
        if topic.id.created_ms().unwrap_or_default() >= first_kept_ms {
            return Ok(());
        }
        let partitions: Vec<_> = topic.iter().map(|(id, _)| id).collect();
        let needs = self.brokers.group_needs(&partitions).await;
        let needs = needs.unwrap_or_else(|_| vec![Needs::EVERYTHING; partitions.len()]);
        let held = partitions
            .into_iter()
            .zip(needs)
            .map(|(id, needs)| (id, needs.monthly));
        let held: Vec<_> = held.filter(|(_, offset)| *offset < Offset::MAX).collect();
        let backlogs = self.brokers.backlogs(held.clone()).await;
        let problem = held.iter().find_map(|position| {
            let verb = match backlogs.get(position).and_then(|(_, first)| *first) {
                Some(FirstRecord::Record { appended_ms, .. }) if appended_ms < first_kept_ms => "would",
                Some(_) => return None,
                None => "may",
            };
            Some(format!(
                "the configs were not changed, because this retention.ms {verb} delete records of {}-{} \
                 that a group has not read: only the default retention waits for groups",
                topic.name, position.0.partition
            ))
        });
        problem.map_or(Ok(()), |text| {
            Err(Refusal::new(ErrorCode::InvalidConfig, text).with_advice(
                "let the group catch up, or choose a longer time. To delete them, set retention.ms=-1 first",
            ))
        })
    }
}
