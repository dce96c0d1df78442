//! `tidelog cluster health`

use std::time::Duration;

use anyhow::Result;
use clap::Args;
use serde::{Deserialize, Serialize};
use tidelog_client::admin::v1::{DescribeClusterResponse, UnavailablePartition};
use tidelog_client::{Admin, ErrorKind};
use tidelog_toolkit::FindingKind;
use tidelog_toolkit::admin::AdminExt as _;
use tidelog_toolkit::units::duration;
use tidelog_toolkit::verdict::{Severity, findings, replacement};
use tidelog_toolkit::verdict::{bucket, groups, listeners, queues, transactions, unavailable};
use tokio::time::Instant;

use super::status::{Figures, reports_by_address};
use crate::args::ConnectFlags;
use crate::exit::{self, Exit, Failure};
use crate::output::{self, OutputFlag, OutputFormat};
use crate::probe;

/// Timeout for each step of the local health check. The container health check allows two seconds
/// in total.
const PROBE_TIMEOUT: Duration = Duration::from_millis(1500);

/// Time between two checks of `--wait`, and between two of its lines.
const INTERVAL: Duration = Duration::from_millis(500);
const REPORT_INTERVAL: Duration = Duration::from_secs(5);

/// Flags of `tidelog cluster health`.
#[derive(Debug, Args)]
pub(crate) struct Flags {
    /// Check only this host's broker, through its HTTP listener
    #[arg(long)]
    pub(super) local: bool,
    /// Ask until the cluster is healthy and every broker responds, for at most this long, e.g. 10m
    #[arg(long, value_name = "DURATION", value_parser = duration, conflicts_with = "local")]
    wait: Option<Duration>,
    /// HTTP address of this host's broker
    #[arg(
        long,
        value_name = "ADDRESS",
        default_value = "127.0.0.1:7173",
        requires = "local"
    )]
    http: String,
    #[command(flatten)]
    output: OutputFlag,
    #[command(flatten)]
    connect: ConnectFlags,
}

/// The JSON output.
#[derive(Debug, Serialize)]
struct HealthOutput<'a> {
    healthy: bool,
    troubles: &'a [String],
}

/// The readiness response of a broker's HTTP listener.
#[derive(Debug, Default, Deserialize)]
struct Readiness {
    /// Reasons why the broker is not ready.
    reasons: Vec<String>,
    /// Problems that make the broker reject some operations even though it is ready. Older brokers
    /// omit this field.
    #[serde(default)]
    troubles: Vec<String>,
}

/// The result of one look at the cluster.
#[derive(Default)]
struct Check {
    troubles: Vec<String>,
    warnings: Vec<String>,
    /// Set if the cluster can have queues.
    with_queues: Option<Admin>,
}

async fn check(flags: &Flags) -> Result<Check> {
    let admin = flags.connect.admin().await?;
    let cluster = admin.tools().describe_cluster().await?;
    let (figures, strays): (Figures, Figures) = reports_by_address(&admin, &cluster)
        .await?
        .into_iter()
        .partition(|(id, report)| report.figures.broker_id == *id);

    let (mut troubles, mut warnings) = (troubles(&cluster, &figures, &cluster.unavailable), Vec::new());
    troubles.extend(strays.iter().map(|(id, other)| {
        let other = other.figures.broker_id;
        format!("the address that broker {id} advertises leads to broker {other} (correct it, and restart broker {id})")
    }));
    warnings.extend(tidelog_toolkit::verdict::lone_voter(&cluster));
    if let Ok(listed) = admin.list_topics(true).await {
        warnings.extend(tidelog_toolkit::verdict::lone_state(&cluster, &listed.topics));
    }
    for down in cluster.brokers.iter().filter(|broker| !broker.alive) {
        warnings.extend(replacement(&cluster, &figures, down.broker_id).map(|report| report.to_string()));
    }
    let mut found = listeners::findings(&cluster, &listeners::describe(&admin, &cluster, &figures).await);
    let sick = findings(&cluster, &figures).into_iter();
    found.extend(sick.filter(|finding| finding.name == FindingKind::BrokerSick));
    found.extend(tidelog_toolkit::verdict::warnings(&figures));
    let bucket = bucket::findings(&figures).into_iter();
    found.extend(bucket.filter(|finding| finding.severity == Severity::Warning));
    // The search needs every broker and coordinator.
    if troubles.is_empty() && found.iter().all(|finding| finding.severity != Severity::Error) {
        found.extend(transactions::findings(&admin, &cluster).await);
        found.extend(groups::findings(&groups::loads(&admin, &cluster).await));
    }
    for finding in found {
        match finding.severity {
            Severity::Error => troubles.push(finding.brief),
            Severity::Warning => warnings.push(finding.brief),
        }
    }
    if flags.wait.is_some() && troubles.is_empty() {
        // The metadata shows a broker that has just restarted as it was before.
        let is_ready = |id: &u32| {
            let standing = figures.get(id).and_then(|own| own.figures.standing.as_ref());
            standing.is_some_and(|standing| standing.unready_reasons.is_empty())
        };
        let reachable = cluster.brokers.iter().filter(|broker| !broker.address.is_empty());
        let late = reachable
            .map(|broker| broker.broker_id)
            .filter(|id| !is_ready(id));
        troubles.extend(late.map(|id| format!("broker {id} is not ready")));
    }
    Ok(Check {
        troubles,
        warnings,
        with_queues: (cluster.feature_level >= queues::FEATURE_LEVEL).then_some(admin),
    })
}

/// Checks until the cluster is healthy or `limit` has passed. A cluster that does not respond is
/// unhealthy.
async fn wait(flags: &Flags, limit: Duration) -> Result<Check> {
    let (began, mut report_at) = (Instant::now(), Instant::now());
    loop {
        let checked = match check(flags).await {
            Err(error) if exit::describe(&error).0 == Exit::Unreachable => Check {
                troubles: vec![exit::describe(&error).1],
                ..Check::default()
            },
            checked => checked?,
        };
        crate::waiting::answered();
        if checked.troubles.is_empty() || began.elapsed() >= limit {
            return Ok(checked);
        }
        if report_at <= Instant::now() {
            crate::report!("tidelog: waiting: {}", checked.troubles.join(", "));
            report_at = Instant::now() + REPORT_INTERVAL;
        }
        tokio::time::sleep(INTERVAL).await;
    }
}

/// Checks the health of the cluster.
pub(super) async fn run(flags: &Flags) -> Result<()> {
    let Check {
        troubles,
        warnings,
        with_queues,
    } = match flags.wait {
        Some(limit) => wait(flags, limit).await?,
        None => check(flags).await?,
    };
    for warning in warnings {
        crate::report!("tidelog: warning: {warning}");
    }
    let healthy = troubles.is_empty();
    // In an unhealthy cluster, queues are held up as a consequence, and slow to answer.
    if let Some(admin) = with_queues.filter(|_| healthy) {
        report_queues(&admin).await;
    }
    let shown = HealthOutput {
        healthy,
        troubles: &troubles,
    };
    match flags.output.output {
        OutputFormat::Json => output::json_line(&shown)?,
        _ if healthy => output::line("healthy")?,
        _ => {}
    }
    if healthy {
        return Ok(());
    }
    let text = format!(
        "the cluster is unhealthy: {}; see `tidelog cluster status`",
        troubles.join(", ")
    );
    Err(Failure::new(Exit::Unhealthy, text).into())
}

/// Warns of the queues that need attention.
async fn report_queues(admin: &Admin) {
    match admin.tools().list_queues(None).await {
        Ok(all) => {
            for finding in queues::findings(admin, &all).await {
                crate::report!("tidelog: warning: {}", finding.brief);
            }
        }
        Err(error) if error.kind() == ErrorKind::Unsupported => {}
        Err(error) => crate::report!("tidelog: warning: the queues were not checked: {error}"),
    }
}

/// Checks the health of this host's broker.
pub(super) fn local(flags: &Flags) -> Result<()> {
    let response = probe::get(&flags.http, "/readyz", PROBE_TIMEOUT)?;
    let readiness: Readiness = serde_json::from_str(&response.body).unwrap_or_default();
    let troubles = [readiness.reasons, readiness.troubles].concat();
    let ready = response.status == 200;
    let healthy = ready && troubles.is_empty();
    if flags.output.output == OutputFormat::Json {
        output::json_line(&HealthOutput {
            healthy,
            troubles: &troubles,
        })?;
    } else {
        output::line(response.body.trim())?;
    }
    if healthy {
        return Ok(());
    }
    let text = if ready {
        format!(
            "the broker at {} is unhealthy and reports \"{}\"",
            flags.http,
            troubles.join("; ")
        )
    } else {
        format!(
            "the broker at {} is not ready (HTTP {}); wait, or check its log",
            flags.http, response.status
        )
    };
    Err(Failure::new(Exit::Unhealthy, text).into())
}

/// Returns the reasons why the cluster is unhealthy.
fn troubles(
    cluster: &DescribeClusterResponse,
    figures: &Figures,
    partitions: &[UnavailablePartition],
) -> Vec<String> {
    let mut found = findings(cluster, figures);
    unavailable::add_names(&mut found, cluster, partitions);
    let errors = found
        .into_iter()
        .filter(|finding| finding.severity == Severity::Error);
    errors.map(|finding| finding.brief).collect()
}

#[cfg(test)]
mod tests {
    use tidelog_types::{Trouble, TroubleKind};

    use super::super::status::tests::{cluster, figures};
    use super::*;
    use crate::staleness::tests::standing;

    #[test]
    fn every_trouble_is_named() {
        assert!(troubles(&cluster(), &figures(), &[]).is_empty());
        let mut sick = cluster();
        sick.metadata_leader = 0;
        sick.brokers[1].alive = false;
        sick.under_replicated = 3;
        sick.missing_voters = vec![3];
        let mut figures = figures();
        let refusal = "free disk space is below broker.reserve: produce requests are rejected";
        figures.get_mut(&1).unwrap().troubles = vec![Trouble {
            kind: TroubleKind::DiskFull,
            message: refusal.into(),
        }];
        assert_eq!(
            troubles(&sick, &figures, &[]),
            [
                "there is no metadata leader",
                "broker 2 is down",
                "broker 3 has not registered yet",
                "3 partitions under-replicated",
                &format!("broker 1: {refusal}")
            ]
        );
    }

    #[test]
    fn stale_response_is_only_trouble_reported() {
        let mut unknown = cluster();
        unknown.answered_by = Some(standing(true, Some(Duration::from_secs(9))));
        let troubles = troubles(&unknown, &figures(), &[]);
        assert_eq!(troubles.len(), 1);
        assert!(troubles[0].contains("for 9 s"), "{troubles:?}");
    }
}
