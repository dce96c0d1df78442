//! Finds a restore point in a bucket, without a cluster.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Result, anyhow, ensure};
use tidelog_broker_server::restore::{FailureKind, FindError, Plan, Query, RestoreError};
use tidelog_types::BrokerId;

use super::AccessFlags;
use crate::exit::{Exit, Failure};

const FIRST_REPORT: Duration = Duration::from_secs(1);
const REPORT_INTERVAL: Duration = Duration::from_secs(5);

/// Returns the plan for the point, and the configured time between points.
pub(crate) async fn find_point(
    access: &AccessFlags,
    url: &str,
    query: Query,
    chosen: BTreeSet<BrokerId>,
) -> Result<(Plan, Duration)> {
    let config = access.load(Some(url))?.expect("a URL gives a bucket or an error");
    ensure!(
        !config.settings.is_missing_directory(),
        Failure::new(Exit::NotFound, format!("the directory {url} does not exist"))
    );
    let found = reporting(Plan::find(config.open()?, query, chosen), || {
        format!("reading {url}")
    })
    .await;
    found.map(|plan| (plan, config.interval))
        .map_err(|error| match error {
            RestoreError::Find(FindError::Several(_)) => {
                Failure::usage(format!("{error} with --cluster-id")).into()
            }
            RestoreError::Find(FindError::NoPoint | FindError::TooEarly) | RestoreError::UnknownBroker(_) => {
                Failure::new(Exit::NotFound, error.to_string()).into()
            }
            RestoreError::Find(FindError::Bucket(failure)) => match failure.kind {
                FailureKind::Damaged => {
                    anyhow!("{failure}; put back an intact copy, or move it away if its folder has an earlier point")
                }
                FailureKind::Forbidden if query.cluster.is_none() => {
                    anyhow!("{failure}. To skip other clusters' folders, pass --cluster-id")
                }
                _ => failure.into(),
            },
            other => other.into(),
        })
}

/// Awaits `work`, and reports on it if that takes long.
pub(crate) async fn reporting<T>(work: impl Future<Output = T>, text: impl Fn() -> String) -> T {
    let (mut work, mut pause) = (Box::pin(work), FIRST_REPORT);
    loop {
        if let Ok(result) = tokio::time::timeout(pause, &mut work).await {
            return result;
        }
        crate::waiting::answered();
        crate::report!("tidelog: {}", text());
        pause = REPORT_INTERVAL;
    }
}
