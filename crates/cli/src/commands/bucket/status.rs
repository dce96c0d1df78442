//! `tidelog bucket status`.

use std::time::Duration;

use anyhow::{Result, ensure};
use bytesize::ByteSize;
use clap::Args;
use serde::Serialize;
use tidelog_client::Admin;
use tidelog_toolkit::FindingKind;
use tidelog_toolkit::admin::AdminExt as _;
use tidelog_toolkit::units::{duration, rough_duration};
use tidelog_toolkit::verdict::HealthFinding;
use tidelog_toolkit::verdict::bucket::{self, BucketSummary};
use tokio::time::Instant;

use crate::args::ConnectFlags;
use crate::commands::cluster::status::figures;
use crate::exit::{Exit, Failure};
use crate::output::{self, Columns, OutputFlag};

const INTERVAL: Duration = Duration::from_millis(250);

#[derive(Debug, Args)]
pub(crate) struct Flags {
    /// Wait this long for a restore point that has everything acknowledged so far
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    wait: Option<Duration>,
    #[command(flatten)]
    output: OutputFlag,
    #[command(flatten)]
    connect: ConnectFlags,
}

#[derive(Serialize)]
struct BucketStatus {
    cluster_id: Option<String>,
    #[serde(flatten)]
    bucket: BucketSummary,
    findings: Vec<HealthFinding>,
    /// The point's age by the clock of the metadata leader, which dates the points.
    #[serde(skip)]
    age_at_leader: Option<Duration>,
}

pub(super) async fn run(flags: &Flags) -> Result<()> {
    let began = Instant::now();
    let admin = flags.connect.admin().await?;
    if flags.wait.is_some() {
        crate::report!("tidelog: waiting for the next restore point");
    }
    let mut first_point_ms = None;
    loop {
        let waited = began.elapsed();
        let status = BucketStatus::read(&admin).await?;
        crate::waiting::answered();
        let first = *first_point_ms.get_or_insert(status.bucket.point_ms);
        let is_done = flags.wait.is_none() || status.has_new_point(first, waited);
        if is_done || Some(waited) >= flags.wait {
            output::show_all(flags.output.output, &status, |_| status.tables())?;
            ensure!(is_done, Failure::new(Exit::Unhealthy, status.timeout_text()));
            return Ok(());
        }
        tokio::time::sleep(INTERVAL).await;
    }
}

impl BucketStatus {
    async fn read(admin: &Admin) -> Result<Self> {
        let cluster = admin.tools().describe_cluster().await?;
        let figures = figures(admin, &cluster).await?;
        ensure!(
            !figures.is_empty(),
            "no broker has responded; run `tidelog cluster health`"
        );
        let text = "the cluster has no bucket; start its brokers with --bucket \
                    (see docs/operating/tiered-storage.md)";
        Ok(Self {
            cluster_id: cluster.id().map(|id| id.to_string()),
            bucket: bucket::summary(&figures).ok_or_else(|| Failure::new(Exit::NotFound, text))?,
            findings: bucket::findings(&figures),
            age_at_leader: cluster
                .leader()
                .and_then(|id| figures.get(&id)?.bucket.as_ref()?.point_age),
        })
    }

    /// True if a whole point was cut within the time `waited`. Clocks may differ, so this compares
    /// ages. The point that was there at first never counts: an earlier leader may have dated it.
    fn has_new_point(&self, first_point_ms: Option<i64>, waited: Duration) -> bool {
        let is_harmless = |one: &HealthFinding| one.name == FindingKind::BucketNotice;
        self.findings.iter().all(is_harmless)
            && self.bucket.point_ms != first_point_ms
            && self.age_at_leader.is_some_and(|age| age < waited)
    }

    const fn timeout_text(&self) -> &'static str {
        if self.bucket.point_ms.is_some() && self.age_at_leader.is_none() {
            "no metadata leader has confirmed the restore point; run `tidelog cluster health`"
        } else {
            "no whole restore point was written in time; check the problems above, or wait longer"
        }
    }

    fn tables(&self) -> Vec<Columns> {
        let bucket = &self.bucket;
        let mut summary = Columns::new(&["BUCKET", "CLUSTER", "RESTORE POINT", "AGE", "STORED", "BACKLOG"]);
        summary.row([
            bucket.url.clone(),
            output::or_dash(self.cluster_id.as_ref()),
            output::or_dash(bucket.point_ms.map(output::moment)),
            output::or_dash(bucket.point_age_ms.map(|ms| rough_duration(ms as i64))),
            ByteSize(bucket.stored_bytes).to_string(),
            ByteSize(bucket.backlog_bytes).to_string(),
        ]);
        if self.findings.is_empty() {
            return vec![summary];
        }
        let mut problems = Columns::new(&["BROKER", "PROBLEM"]);
        for finding in &self.findings {
            problems.row([
                output::or_dash(finding.broker),
                format!("{} {}", finding.effect, finding.action),
            ]);
        }
        vec![summary, problems]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn status(age_at_leader: Option<Duration>) -> BucketStatus {
        BucketStatus {
            cluster_id: None,
            bucket: BucketSummary {
                url: String::new(),
                point_ms: Some(2),
                point_age_ms: Some(0),
                oldest_point_ms: None,
                stored_bytes: 0,
                backlog_bytes: 0,
            },
            findings: Vec::new(),
            age_at_leader,
        }
    }

    #[test]
    fn timeout_names_a_silent_metadata_leader() {
        let names_leader = |age| status(age).timeout_text().contains("metadata leader");
        assert!(names_leader(None) && !names_leader(Some(Duration::ZERO)));
    }

    #[test]
    fn slow_clock_makes_no_old_point_new() {
        let status = status(Some(Duration::from_secs(5)));
        let is_new = |first, seconds| status.has_new_point(first, Duration::from_secs(seconds));
        assert!(!is_new(Some(1), 4), "its round was under way");
        assert!(!is_new(Some(2), 6), "it was there at first");
        assert!(is_new(Some(1), 6) && is_new(None, 6));
    }
}
