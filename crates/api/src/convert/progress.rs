//! Converts a consumer group's progress in a topic.

use tidelog_types::{OldestRecord, RetentionRisk, TopicProgress};

use crate::v1;
use crate::v1::topic_progress::Risk;

impl From<TopicProgress> for v1::TopicProgress {
    fn from(progress: TopicProgress) -> Self {
        Self {
            unknown_partitions: progress.unknown_partitions,
            oldest: progress.oldest.map(|oldest| v1::OldestRecord {
                partition: oldest.partition,
                appended_ms: oldest.appended_ms,
                timestamp_ms: oldest.timestamp_ms,
                member_id: oldest.member,
            }),
            moved_ms: progress.moved_ms,
            records_per_minute: progress.records_per_minute,
            skipped: progress.skipped.by_name(),
            lost_ms: progress.lost_ms,
            is_stuck: progress.is_stuck,
            risk: progress.risk.map(|risk| match risk {
                RetentionRisk::Held { until_ms } => Risk::HeldUntilMs(until_ms),
                RetentionRisk::Unused => Risk::IsUnused(true),
                RetentionRisk::NearLimit => Risk::IsNearLimit(true),
            }),
        }
    }
}

impl From<v1::TopicProgress> for TopicProgress {
    fn from(progress: v1::TopicProgress) -> Self {
        Self {
            unknown_partitions: progress.unknown_partitions,
            oldest: progress.oldest.map(|oldest| OldestRecord {
                partition: oldest.partition,
                appended_ms: oldest.appended_ms,
                timestamp_ms: oldest.timestamp_ms,
                member: oldest.member_id,
            }),
            moved_ms: progress.moved_ms,
            records_per_minute: progress.records_per_minute,
            skipped: progress.skipped.into_iter().collect(),
            lost_ms: progress.lost_ms,
            is_stuck: progress.is_stuck,
            risk: progress.risk.map(|risk| match risk {
                Risk::HeldUntilMs(until_ms) => RetentionRisk::Held { until_ms },
                Risk::IsUnused(_) => RetentionRisk::Unused,
                Risk::IsNearLimit(_) => RetentionRisk::NearLimit,
            }),
        }
    }
}
