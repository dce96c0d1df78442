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
    let place = broker.map(|id| format!(" at broker {id}")).unwrap_or_default();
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
