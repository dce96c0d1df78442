//! Sums up the brokers' reports on the bucket.

use serde::Serialize;
use tidelog_types::advice::HasAdvice;
use tidelog_types::bucket::{BucketProblem, BucketReport, ProblemKind};

use super::{Figures, HealthFinding, Severity, sentence};
use crate::FindingKind;

/// The bucket of a whole cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct BucketSummary {
    pub url: String,
    /// Time of the newest restore point, in milliseconds since 1970.
    pub point_ms: Option<i64>,
    pub point_age_ms: Option<u64>,
    /// Time of the oldest restore point that is kept.
    pub oldest_point_ms: Option<i64>,
    pub stored_bytes: u64,
    /// Size of the records that are in no segment yet.
    pub backlog_bytes: u64,
}

fn reports(figures: &Figures) -> impl Iterator<Item = (u32, &BucketReport)> {
    figures
        .iter()
        .filter_map(|(id, broker)| Some((*id, broker.bucket.as_ref()?)))
}

/// Prefers a broker whose metadata has the newest restore point.
fn newest(figures: &Figures) -> Option<(u32, &BucketReport)> {
    reports(figures).max_by_key(|(_, report)| (report.point_ms, !report.url.is_empty()))
}

/// Returns `None` for a cluster without a bucket.
pub fn summary(figures: &Figures) -> Option<BucketSummary> {
    let (_, newest) = newest(figures)?;
    Some(BucketSummary {
        url: newest.url.clone(),
        point_ms: newest.point_ms,
        point_age_ms: newest.point_age.map(|age| age.as_millis() as u64),
        oldest_point_ms: newest.oldest_point_ms,
        stored_bytes: newest.stored_bytes,
        backlog_bytes: reports(figures).map(|(_, report)| report.backlog_bytes).sum(),
    })
}

/// Returns the cluster's problems once, and each broker's own, the gravest first.
pub fn findings(figures: &Figures) -> Vec<HealthFinding> {
    let speaker = newest(figures).map(|(id, _)| id);
    let mut all: Vec<_> = reports(figures)
        .flat_map(|(id, report)| report.problems.iter().map(move |problem| (id, problem)))
        .filter(|(id, problem)| problem.is_local || Some(*id) == speaker)
        .collect();
    all.sort_by_key(|(_, problem)| problem.kind);
    all.into_iter()
        .map(|(id, problem)| finding(id, problem))
        .collect()
}

fn finding(
    id: u32,
    BucketProblem {
        kind,
        is_local,
        message,
    }: &BucketProblem,
) -> HealthFinding {
    let (name, severity, title) = match kind {
        ProblemKind::Loss => (
            FindingKind::BucketLacksRecords,
            Severity::Error,
            "The bucket lacks records",
        ),
        ProblemKind::Stop => (
            FindingKind::BucketStopped,
            Severity::Error,
            "Uploads have stopped",
        ),
        ProblemKind::Failure => (FindingKind::BucketFails, Severity::Warning, "The bucket fails"),
        ProblemKind::Delay => (
            FindingKind::RestorePointLate,
            Severity::Warning,
            "The bucket is behind",
        ),
        ProblemKind::Notice => (
            FindingKind::BucketNotice,
            Severity::Warning,
            "The bucket needs attention",
        ),
    };
    let broker = is_local.then_some(id);
    let place = broker.map_or_default(|id| format!(" at broker {id}"));
    HealthFinding {
        severity,
        broker,
        brief: format!("bucket{place}: {message}"),
        ..HealthFinding::warning(
            name,
            format!("{title}{place}"),
            sentence(&message.fact()),
            sentence(message.advice()),
        )
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tidelog_client::admin::v1::DescribeBrokerResponse;
    use tidelog_types::advice::Explanation;

    use super::*;
    use crate::admin::BrokerReport;

    fn figures(buckets: impl IntoIterator<Item = Option<BucketReport>>) -> Figures {
        let report = |broker_id, bucket| BrokerReport {
            figures: DescribeBrokerResponse {
                broker_id,
                feature_level: 5,
                ..Default::default()
            },
            bucket,
            ..Default::default()
        };
        (1..)
            .zip(buckets)
            .map(|(id, bucket)| (id, report(id, bucket)))
            .collect()
    }

    fn report(url: &str, point_ms: u32, problems: &[(ProblemKind, bool)]) -> BucketReport {
        let problem = |&(kind, is_local): &(ProblemKind, bool)| BucketProblem {
            kind,
            is_local,
            message: Explanation::new(kind.name(), "check it"),
        };
        BucketReport {
            url: url.to_owned(),
            point_ms: Some(point_ms.into()),
            point_age: Some(Duration::from_millis(100 - u64::from(point_ms))),
            oldest_point_ms: None,
            stored_bytes: 2 * u64::from(point_ms),
            backlog_bytes: 7,
            cache_bytes: 0,
            problems: problems.iter().map(problem).collect(),
        }
    }

    #[test]
    fn summary_has_the_newest_point_and_all_backlogs() {
        assert_eq!(summary(&figures([None, None])), None);
        let reports = [report("/b", 90, &[]), report("", 90, &[]), report("/b", 30, &[])];
        let expected = BucketSummary {
            url: "/b".to_owned(),
            point_ms: Some(90),
            point_age_ms: Some(10),
            oldest_point_ms: None,
            stored_bytes: 180,
            backlog_bytes: 21,
        };
        assert_eq!(summary(&figures(reports.map(Some))), Some(expected));
    }

    #[test]
    fn shared_problems_come_once_from_the_newest_metadata() {
        use ProblemKind::{Delay, Failure, Loss, Stop};
        let reports = [
            report("/b", 90, &[(Delay, false), (Failure, true)]),
            report("/b", 90, &[(Delay, false)]),
            report("/b", 30, &[(Stop, false), (Loss, true)]),
        ];
        let found = findings(&figures(reports.map(Some)));
        let found: Vec<_> = found
            .iter()
            .map(|one| (one.severity, one.broker, one.brief.as_str()))
            .collect();
        assert_eq!(
            found,
            [
                (Severity::Error, Some(3), "bucket at broker 3: loss; check it"),
                (
                    Severity::Warning,
                    Some(1),
                    "bucket at broker 1: failure; check it"
                ),
                (Severity::Warning, None, "bucket: delay; check it"),
            ]
        );
    }
}
