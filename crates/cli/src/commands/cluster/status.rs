//! `tidelog cluster status`

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::Result;
use clap::Args;
use futures::StreamExt;
use indicatif::{BinaryBytes, HumanDuration};
use serde::Serialize;
use tidelog_client::Admin;
use tidelog_client::admin::v1::{BrokerDescription, BrokerRole, DescribeClusterResponse};
use tidelog_toolkit::admin::{AdminExt as _, BrokerReport};
use tidelog_toolkit::verdict::sick;
use tidelog_types::TroubleKind;
use tidelog_types::sickness::Sickness;

use crate::args::ConnectFlags;
use crate::output::{self, Columns, OutputFlag, OutputFormat, join, or_dash};
use crate::report;
use crate::staleness::refuse_stale;

/// Timeout for the request that describes one broker. A broker that does not respond in time is
/// shown without its own statistics.
const FIGURES_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum number of concurrent broker requests.
const MAX_CONCURRENT_REQUESTS: usize = 16;
/// Maximum number of partitions that are named below the table.
const MAX_PARTITION_LINES: usize = 20;

/// Flags of `tidelog cluster status`.
#[derive(Debug, Args)]
pub(crate) struct Flags {
    #[command(flatten)]
    output: OutputFlag,
    #[command(flatten)]
    connect: ConnectFlags,
}

/// The cluster in the JSON output.
#[derive(Debug, Serialize)]
struct ShownCluster {
    cluster_id: Option<String>,
    metadata_leader: Option<u32>,
    metadata_term: u64,
    metadata_index: u64,
    brokers: Vec<ShownBroker>,
    under_replicated: u32,
    under_min_isr: u32,
    offline: u32,
    /// The first partitions that are offline or under `min.insync.replicas`.
    unavailable: Vec<ShownPartition>,
    /// Voters that have not registered yet.
    missing_voters: Vec<u32>,
    /// The cluster's feature level. Features that need a higher level are refused.
    feature_level: u32,
    /// The id of the broker that sent this description. The next three fields show whether that
    /// broker's metadata is stale, and any reasons why it is not ready.
    answered_by: Option<u32>,
    stale: bool,
    contact_ms_ago: Option<u64>,
    unready_reasons: Vec<String>,
}

#[derive(Debug, Serialize)]
struct ShownPartition {
    topic: String,
    partition: u32,
    offline: bool,
    replicas: Vec<u32>,
}

#[derive(Debug, Serialize)]
struct ShownBroker {
    id: u32,
    /// True if the cluster metadata lists the broker as alive. If that metadata is stale, the
    /// broker must also have responded to this command.
    alive: bool,
    address: String,
    voter: bool,
    epoch: u64,
    directory_id: Option<String>,
    leaders: u32,
    replicas: u32,
    /// True if the cluster has flagged this broker because its disk is far slower than those of the
    /// other brokers.
    slow_disk: bool,
    /// The symptom, if the broker is marked as sick.
    sick: Option<&'static str>,
    /// Null without the right to describe the cluster, like the next.
    rack: Option<String>,
    /// True if the broker is being decommissioned.
    retiring: Option<bool>,
    // The remaining fields come from the broker itself. They are null if it does not respond.
    version: Option<String>,
    /// The highest feature level that the broker supports.
    feature_level: Option<u32>,
    uptime_ms: Option<u64>,
    disk_used_bytes: Option<u64>,
    disk_free_bytes: Option<u64>,
    /// Problems that make the broker reject some operations even though it is ready.
    troubles: Vec<String>,
    #[serde(skip)]
    trouble_kinds: Vec<TroubleKind>,
}

/// Each broker's description of itself, by broker id.
pub(super) type Figures = BTreeMap<u32, BrokerReport>;

/// Runs the command.
pub(super) async fn run(flags: &Flags) -> Result<()> {
    let admin = flags.connect.admin().await?;
    let cluster = admin.tools().describe_cluster().await?;
    let figures = figures(&admin, &cluster).await.unwrap_or_else(|denied| {
        report!("tidelog: broker statistics are omitted: {}", denied.message());
        Figures::default()
    });
    let answered_by = cluster.answered_by.clone();
    let roles = roles(&admin, &cluster, &figures).await;
    let partitions = cluster.unavailable.clone();
    let mut shown = ShownCluster::new(cluster, &figures);
    shown
        .unavailable
        .extend(partitions.into_iter().map(|one| ShownPartition {
            topic: one.topic,
            partition: one.partition,
            offline: one.offline,
            replicas: one.replicas,
        }));
    for role in roles {
        if let Some(broker) = shown
            .brokers
            .iter_mut()
            .find(|broker| broker.id == role.broker_id)
        {
            (broker.rack, broker.retiring) = (role.rack, Some(role.retirement.is_some()));
        }
    }
    output::show(flags.output.output, &shown, |wide| brokers(&shown, wide))?;
    if flags.output.output != OutputFormat::Json {
        crate::report!("{}", shown.summary());
        report_partitions(&shown.unavailable);
        for trouble in troubles(&figures) {
            crate::report!("{trouble}");
        }
    }
    Ok(refuse_stale(answered_by.as_ref())?)
}

fn report_partitions(unavailable: &[ShownPartition]) {
    for one in unavailable.iter().take(MAX_PARTITION_LINES) {
        let state = if one.offline { "offline" } else { "under min ISR" };
        report!(
            "partition {}-{} is {state}; replicas: {}",
            one.topic,
            one.partition,
            join(&one.replicas)
        );
    }
    if unavailable.len() > MAX_PARTITION_LINES {
        report!("more partitions are unavailable; see `tidelog cluster status -o json`");
    }
}

/// Asks one broker that has responded for the brokers' roles. An older version has none.
async fn roles(admin: &Admin, cluster: &DescribeClusterResponse, figures: &Figures) -> Vec<BrokerRole> {
    let Some(broker) = cluster
        .brokers
        .iter()
        .find(|broker| figures.contains_key(&broker.broker_id))
    else {
        return Vec::new();
    };
    let quick = admin.clone().timeout(FIGURES_TIMEOUT);
    quick
        .tools()
        .list_placements(&broker.address, true)
        .await
        .unwrap_or_default()
        .brokers
}

/// Lists the problems that make otherwise ready brokers reject operations. Each entry starts with
/// the broker's id.
pub(super) fn troubles(figures: &Figures) -> Vec<String> {
    let reported = |(id, broker): (&u32, &BrokerReport)| {
        let sentences = broker.figures.troubles.iter();
        sentences
            .map(|trouble| format!("broker {id}: {trouble}"))
            .collect::<Vec<_>>()
    };
    figures.iter().flat_map(reported).collect()
}

/// Requests each broker's description of itself. Brokers that do not respond are omitted. Fails
/// only if the caller lacks the right.
pub(crate) async fn figures(
    admin: &Admin,
    cluster: &DescribeClusterResponse,
) -> tidelog_client::Result<Figures> {
    let mut all = reports_by_address(admin, cluster).await?;
    all.retain(|id, report| report.figures.broker_id == *id);
    Ok(all)
}

/// Like [`figures`], but has the response of whichever broker a broker's address leads to.
pub(super) async fn reports_by_address(
    admin: &Admin,
    cluster: &DescribeClusterResponse,
) -> tidelog_client::Result<Figures> {
    let admin = admin.clone().timeout(FIGURES_TIMEOUT);
    let there = cluster
        .brokers
        .iter()
        .filter(|broker| broker.alive && !broker.address.is_empty());
    let request = there.map(|broker| {
        let (admin, broker) = (admin.clone(), broker.clone());
        async move {
            let request = admin.tools().broker_report(&broker.address);
            let reported = tokio::time::timeout(FIGURES_TIMEOUT, request).await.ok()?;
            match reported {
                Ok(reported) => Some(Ok((broker.broker_id, reported))),
                Err(error) => error.is_denied().then_some(Err(error)),
            }
        }
    });
    futures::stream::iter(request)
        .buffer_unordered(MAX_CONCURRENT_REQUESTS)
        .filter_map(futures::future::ready)
        .collect::<Vec<_>>()
        .await
        .into_iter()
        .collect()
}

impl ShownCluster {
    fn new(cluster: DescribeClusterResponse, figures: &Figures) -> Self {
        let standing = cluster.answered_by.clone();
        let stale = standing.as_ref().is_some_and(|standing| standing.stale);
        let brokers = cluster.brokers.iter().cloned();
        Self {
            cluster_id: cluster.id().map(|id| id.to_string()),
            metadata_leader: cluster.leader().filter(|_| !stale),
            metadata_term: cluster.metadata_term,
            metadata_index: cluster.metadata_index,
            brokers: brokers
                .map(|broker| {
                    ShownBroker::new(
                        sick::mark(&cluster, figures, broker.broker_id),
                        broker,
                        figures,
                        stale,
                    )
                })
                .collect(),
            under_replicated: cluster.under_replicated,
            under_min_isr: cluster.under_min_isr,
            offline: cluster.offline,
            unavailable: Vec::new(),
            missing_voters: cluster.missing_voters,
            feature_level: cluster.feature_level,
            answered_by: standing.as_ref().map(|standing| standing.broker_id),
            stale,
            contact_ms_ago: standing.as_ref().and_then(|standing| standing.contact_ms_ago),
            unready_reasons: standing.map_or_default(|standing| standing.unready_reasons),
        }
    }

    fn summary(&self) -> String {
        let missing = match self.missing_voters.as_slice() {
            [] => String::new(),
            voters => format!("; not registered yet: {}", join(voters)),
        };
        let upgrade = self.upgrade();
        format!(
            "cluster {}: metadata leader {}; partitions under-replicated {}, under min ISR {}, offline {}{missing}{upgrade}",
            or_dash(self.cluster_id.as_ref()),
            or_dash(self.metadata_leader),
            self.under_replicated,
            self.under_min_isr,
            self.offline
        )
    }

    /// Returns a note if an upgrade is in progress: some brokers support a higher feature level
    /// than the cluster has enabled.
    fn upgrade(&self) -> String {
        let supported = self.brokers.iter().filter_map(|broker| broker.feature_level);
        let at = self.feature_level;
        match supported.max() {
            Some(newest) if newest > at => format!(
                "; upgrade from feature level {at} to {newest} in progress: finish it with `tidelog \
                 cluster finalize`"
            ),
            _ => String::new(),
        }
    }

    fn state_of(&self, broker: &ShownBroker) -> &'static str {
        let has = |kind: TroubleKind| broker.trouble_kinds.contains(&kind);
        match (self.stale, broker.alive, self.metadata_leader == Some(broker.id)) {
            (true, true, _) => "answers",
            (true, false, _) => "no answer",
            (false, true, _) if has(TroubleKind::DamagedData) => "alive, damaged data",
            (false, true, _) if has(TroubleKind::DiskFull) || has(TroubleKind::MessageIdsFull) => {
                "alive, refuses writes"
            }
            (false, true, _) if !broker.troubles.is_empty() => "alive, has a problem",
            (false, true, _) if broker.retiring == Some(true) => "alive, retiring",
            (false, false, _) if broker.retiring == Some(true) => "dead, retiring",
            (false, true, true) => "alive, leads metadata",
            (false, true, false) if broker.slow_disk => "alive, slow disk",
            (false, true, false) => "alive",
            (false, false, _) => "dead",
        }
    }
}

impl ShownBroker {
    fn new(mark: Option<Sickness>, broker: BrokerDescription, figures: &Figures, stale: bool) -> Self {
        let own = figures.get(&broker.broker_id);
        let figures = own.map(|own| &own.figures);
        let troubles = own.into_iter().flat_map(|own| &own.troubles);
        Self {
            id: broker.broker_id,
            directory_id: broker.directory().map(|id| id.to_string()),
            alive: broker.alive && (!stale || figures.is_some()),
            address: broker.address,
            voter: broker.voter,
            epoch: broker.broker_epoch,

            leaders: broker.leaders,
            replicas: broker.replicas,
            slow_disk: broker.slow_disk,
            sick: mark.map(|mark| mark.symptom.name()),
            rack: None,
            retiring: None,
            version: figures.map(|figures| figures.version.clone()),
            feature_level: figures.map(|figures| figures.feature_level),
            uptime_ms: figures.map(|figures| figures.uptime_ms),
            disk_used_bytes: figures.map(|figures| figures.disk_used_bytes),
            disk_free_bytes: figures.map(|figures| figures.disk_free_bytes),
            troubles: figures.map_or_else(Vec::new, |figures| figures.troubles.clone()),
            trouble_kinds: troubles.map(|trouble| trouble.kind).collect(),
        }
    }
}

fn brokers(cluster: &ShownCluster, wide: bool) -> Columns {
    let names = [
        "BROKER",
        "STATE",
        "ADDRESS",
        "LEADERS",
        "REPLICAS",
        "DISK-USED",
        "DISK-FREE",
        "UPTIME",
        "VERSION",
        "VOTER",
        "EPOCH",
        "DIRECTORY-ID",
    ];
    let has_racks = cluster.brokers.iter().any(|broker| broker.rack.is_some());
    let mut names = names[..if wide { 12 } else { 9 }].to_vec();
    names.extend(has_racks.then_some("RACK"));
    let mut columns = Columns::new(&names);
    for broker in &cluster.brokers {
        let uptime = broker.uptime_ms.map(Duration::from_millis);
        let mut row = vec![
            broker.id.to_string(),
            match broker.sick.filter(|_| !broker.slow_disk) {
                Some(symptom) => format!("{}, sick ({symptom})", cluster.state_of(broker)),
                None => cluster.state_of(broker).to_owned(),
            },
            broker.address.clone(),
            broker.leaders.to_string(),
            broker.replicas.to_string(),
            or_dash(broker.disk_used_bytes.map(BinaryBytes)),
            or_dash(broker.disk_free_bytes.map(BinaryBytes)),
            or_dash(uptime.map(|uptime| format!("{:#}", HumanDuration(uptime)))),
            or_dash(broker.version.as_ref()),
        ];
        if wide {
            row.push(broker.voter.to_string());
            row.push(broker.epoch.to_string());
            row.push(or_dash(broker.directory_id.as_ref()));
        }
        row.extend(has_racks.then(|| or_dash(broker.rack.as_ref())));
        columns.row(row);
    }
    columns
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use crate::staleness::tests::standing;

    pub(in super::super) fn cluster() -> DescribeClusterResponse {
        let broker = |id| BrokerDescription {
            broker_id: id,
            alive: true,
            address: format!("127.0.0.1:7{id}71"),

            broker_epoch: 4,
            voter: true,
            leaders: 2,
            replicas: 6,
            slow_disk: id == 3,
            ..Default::default()
        };
        DescribeClusterResponse {
            metadata_leader: 2,
            metadata_term: 1,
            metadata_index: 9,
            brokers: vec![broker(1), broker(2), broker(3)],
            under_replicated: 0,
            under_min_isr: 0,
            offline: 0,
            answered_by: Some(standing(false, Some(Duration::ZERO))),
            missing_voters: Vec::new(),
            feature_level: 2,
            ..Default::default()
        }
    }

    pub(in super::super) fn figures() -> Figures {
        let figures = tidelog_client::admin::v1::DescribeBrokerResponse {
            broker_id: 1,
            version: "0.1.0 (1a2b3c4d5e6f)".to_owned(),
            uptime_ms: 3 * 3_600_000,
            disk_total_bytes: 3 << 30,
            disk_free_bytes: 1 << 30,
            disk_used_bytes: 2 << 30,
            feature_level: 2,
            ..Default::default()
        };
        let report = BrokerReport {
            figures,
            ..Default::default()
        };
        BTreeMap::from([(1, report)])
    }

    fn rows(cluster: &ShownCluster) -> Vec<String> {
        let text = brokers(cluster, false).text();
        text.lines()
            .map(|line| line.split_whitespace().collect::<Vec<_>>().join(" "))
            .collect()
    }

    #[test]
    fn status_json_has_documented_field_names() {
        let shown = serde_json::to_value(ShownCluster::new(cluster(), &figures())).unwrap();
        assert_eq!(shown["brokers"][0]["id"], 1);
        assert_eq!(shown["brokers"][0]["alive"], true);
        assert_eq!(shown["brokers"][0]["address"], "127.0.0.1:7171");
        assert_eq!(shown["brokers"][0]["disk_used_bytes"], 2_u64 << 30);
        assert_eq!(shown["brokers"][1]["uptime_ms"], serde_json::Value::Null);
        assert_eq!(
            (&shown["stale"], &shown["answered_by"]),
            (&false.into(), &3.into())
        );
        assert_eq!(
            (
                &shown["metadata_leader"],
                &shown["under_replicated"],
                &shown["offline"]
            ),
            (&2.into(), &0.into(), &0.into())
        );
    }

    #[test]
    fn missing_broker_figures_show_as_dash() {
        let mut cluster = cluster();
        cluster.missing_voters = vec![3];
        let shown = ShownCluster::new(cluster, &figures());
        assert!(
            shown.summary().ends_with("not registered yet: 3"),
            "{}",
            shown.summary()
        );
        let rows = rows(&shown);
        assert_eq!(
            rows[1],
            "1 alive 127.0.0.1:7171 2 6 2.00 GiB 1.00 GiB 3h 0.1.0 (1a2b3c4d5e6f)"
        );
        assert_eq!(rows[2], "2 alive, leads metadata 127.0.0.1:7271 2 6 - - - -");
        assert_eq!(rows[3], "3 alive, slow disk 127.0.0.1:7371 2 6 - - - -");
    }

    #[test]
    fn upgrade_in_progress_is_reported() {
        let mut cluster = cluster();
        assert!(
            !ShownCluster::new(cluster.clone(), &figures())
                .summary()
                .contains("upgraded")
        );
        cluster.feature_level = 1;
        let summary = ShownCluster::new(cluster, &figures()).summary();
        assert!(summary.contains("from feature level 1 to 2"), "{summary}");
    }

    #[test]
    fn stale_metadata_shows_only_responding_brokers_alive() {
        let mut old = cluster();
        old.answered_by = Some(standing(true, Some(Duration::from_secs(9))));
        let shown = ShownCluster::new(old, &figures());
        let rows = rows(&shown);
        assert!(
            rows[1].contains("answers") && rows[2].contains("no answer"),
            "{rows:?}"
        );
        assert!(shown.brokers[0].alive && !shown.brokers[1].alive);
        assert_eq!(shown.metadata_leader, None);
    }
}
