//! Conversions for a broker's report on the bucket.

use std::time::Duration;

use tidelog_types::advice::{Explanation, HasAdvice};
use tidelog_types::bucket::{BucketProblem, BucketReport, PartitionTiers, ProblemKind, RestorePoint};

use crate::v1;

impl From<BucketReport> for v1::BucketReport {
    fn from(report: BucketReport) -> Self {
        let problems = report.problems.into_iter().map(|problem| v1::BucketProblem {
            kind: problem.kind.name().to_owned(),
            local: problem.is_local,
            advice: problem.message.advice().to_owned(),
            message: problem.message.into(),
        });
        Self {
            url: report.url,
            point_ms: report.point_ms,
            oldest_point_ms: report.oldest_point_ms,
            point_age_ms: report.point_age.map(|age| age.as_millis() as u64),
            stored_bytes: report.stored_bytes,
            backlog_bytes: report.backlog_bytes,
            cache_bytes: report.cache_bytes,
            problems: problems.collect(),
        }
    }
}

impl From<v1::BucketReport> for BucketReport {
    fn from(report: v1::BucketReport) -> Self {
        let problems = report.problems.into_iter().map(|problem| {
            let kind = ProblemKind::ALL
                .into_iter()
                .find(|kind| kind.name() == problem.kind);
            BucketProblem {
                kind: kind.unwrap_or(ProblemKind::Notice),
                is_local: problem.local,
                message: Explanation::from_whole(problem.message, &problem.advice),
            }
        });
        Self {
            url: report.url,
            point_ms: report.point_ms,
            oldest_point_ms: report.oldest_point_ms,
            point_age: report.point_age_ms.map(Duration::from_millis),
            stored_bytes: report.stored_bytes,
            backlog_bytes: report.backlog_bytes,
            cache_bytes: report.cache_bytes,
            problems: problems.collect(),
        }
    }
}

impl From<RestorePoint> for v1::RestorePoint {
    fn from(point: RestorePoint) -> Self {
        Self {
            time_ms: point.time_ms,
            cluster_id: point.cluster_id,
            whole: point.is_whole,
            erased_topics: point.erased_topics,
        }
    }
}

impl From<v1::RestorePoint> for RestorePoint {
    fn from(point: v1::RestorePoint) -> Self {
        Self::new(point.time_ms, point.cluster_id, point.whole, point.erased_topics)
    }
}

impl From<PartitionTiers> for v1::PartitionTiers {
    fn from(tiers: PartitionTiers) -> Self {
        Self {
            local_start_offset: tiers.local_start,
            local_bytes: tiers.local_bytes,
            archived_bytes: tiers.archived_bytes,
        }
    }
}

impl From<v1::PartitionTiers> for PartitionTiers {
    fn from(tiers: v1::PartitionTiers) -> Self {
        Self {
            local_start: tiers.local_start_offset,
            local_bytes: tiers.local_bytes,
            archived_bytes: tiers.archived_bytes,
        }
    }
}
