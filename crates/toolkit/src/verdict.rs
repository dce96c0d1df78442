//! Decides whether a cluster is well. The console's overview and `tidelog cluster health` both show
//! these findings. A broker's own troubles and reasons are those of its `/readyz`.

pub mod bucket;
pub mod groups;
pub mod listeners;
pub mod queues;
pub mod sick;
pub mod transactions;
pub mod unavailable;

use std::collections::BTreeMap;
use std::time::Duration;

use serde::Serialize;
use tidelog_client::admin::TopicListing;
use tidelog_client::admin::v1::{BrokerStanding, DescribeClusterResponse};
use tidelog_types::advice::{Explanation, HasAdvice};
use tidelog_types::{Trouble, TroubleKind, plural};

use crate::FindingKind;
use crate::admin::BrokerReport;

/// Each broker's description of itself, by id.
pub type Figures = BTreeMap<u32, BrokerReport>;

/// Only errors make a cluster unhealthy.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    Error,
    Warning,
}

/// One thing that needs attention.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct HealthFinding {
    pub name: FindingKind,
    pub severity: Severity,
    pub title: String,
    /// The consequence for users, in sentences.
    pub effect: String,
    /// The next step for an operator, in sentences.
    pub action: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub broker: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub group: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub queue: Option<String>,
    /// The time at which it began, in milliseconds since 1970.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub since: Option<i64>,
    /// The finding as part of a line, for the command line.
    #[serde(skip)]
    pub brief: String,
}

impl HealthFinding {
    /// Creates a finding that leaves the cluster healthy.
    pub fn warning(
        name: FindingKind,
        title: String,
        effect: impl Into<String>,
        action: impl Into<String>,
    ) -> Self {
        Self {
            name,
            severity: Severity::Warning,
            brief: title.clone(),
            title,
            effect: effect.into(),
            action: action.into(),
            broker: None,
            group: None,
            queue: None,
            since: None,
        }
    }

    fn error(self, brief: String) -> Self {
        Self {
            severity: Severity::Error,
            brief,
            ..self
        }
    }

    fn of_broker(self, broker: u32) -> Self {
        Self {
            broker: Some(broker),
            ..self
        }
    }
}

/// Maximum number of names in one finding.
const MAX_NAMES: usize = 5;
const MAJORITY: &str = "Check that a majority of the metadata voters are running and can reach each other.";

/// Returns all that needs attention, errors first.
pub fn findings(cluster: &DescribeClusterResponse, figures: &Figures) -> Vec<HealthFinding> {
    if let Some((why, standing)) = stale(cluster.answered_by.as_ref()).zip(cluster.answered_by.as_ref()) {
        // The rest of that broker's response may be out of date, so it is not judged.
        let title = format!("Broker {} has lost contact with its cluster", standing.broker_id);
        let effect =
            format!("Topics and brokers cannot be changed, and partitions will become unavailable: {why}.");
        return vec![
            HealthFinding::warning(FindingKind::NoMetadataLeader, title, effect, MAJORITY)
                .error(why)
                .of_broker(standing.broker_id),
        ];
    }
    let mut found = Vec::new();
    if cluster.leader().is_none() {
        let (title, effect) = (
            "There is no metadata leader",
            "Topics cannot be changed, and partition leaders cannot be elected.",
        );
        found.push(
            HealthFinding::warning(FindingKind::NoMetadataLeader, title.to_owned(), effect, MAJORITY)
                .error("there is no metadata leader".to_owned()),
        );
    }
    for mut absent in absent_brokers(cluster) {
        if let Some(report) = absent.broker.and_then(|id| replacement(cluster, figures, id)) {
            absent.effect = format!("{} {}", absent.effect, sentence(&report.fact()));
            absent.action = sentence(report.advice());
        }
        found.push(absent);
    }
    found.extend(partitions(cluster));
    for (id, broker) in figures {
        for trouble in &broker.troubles {
            found.push(troubled_broker(*id, trouble));
        }
    }
    found.extend(warnings(figures));
    found.extend(ailing_brokers(cluster, figures));
    found.extend(bucket::findings(figures));
    found.sort_by_key(|finding| finding.severity != Severity::Error);
    found
}

/// Returns the metadata leader's report on the replicas of a broker that is down.
pub fn replacement(cluster: &DescribeClusterResponse, figures: &Figures, broker: u32) -> Option<Explanation> {
    let report = figures.get(&cluster.leader()?)?.replacements.get(&broker)?;
    let advice = format!(
        "{}. If broker {broker} will not return, run `tidelog cluster decommission {broker}`",
        report.advice()
    );
    Some(Explanation::new(report.fact(), advice))
}

/// Returns the brokers' warnings about their clocks, and about single queues and users.
pub fn warnings(figures: &Figures) -> impl Iterator<Item = HealthFinding> {
    figures.iter().flat_map(|(id, broker)| {
        broker.warnings.iter().map(|warning| HealthFinding {
            brief: warning.message.to_string(),
            ..as_warning(*id, warning)
        })
    })
}

fn troubled_broker(id: u32, trouble: &Trouble) -> HealthFinding {
    as_warning(id, trouble).error(format!("broker {id}: {}", trouble.message))
}

fn as_warning(id: u32, Trouble { kind, message }: &Trouble) -> HealthFinding {
    let (name, state, action) = match kind {
        TroubleKind::DamagedData => (
            FindingKind::DamagedData,
            "has damaged data",
            "check its disk. If this stays, its log says why the repair fails. If the other replicas are \
             intact and in sync, restart this broker on an empty data directory",
        ),
        TroubleKind::MessageIdsFull => (
            FindingKind::MessageIdsFull,
            "has no room for message ids",
            "shorten message.id.window.ms of busy topics, or spread their partitions over more brokers",
        ),
        TroubleKind::DiskFull => (
            FindingKind::DiskFillsUp,
            "is low on disk space",
            "enlarge the disk. Otherwise give up records: reduce retention, or trim or delete a topic",
        ),
        TroubleKind::SignOnFails => (
            FindingKind::SignOnFails,
            "cannot fetch the keys of an identity provider",
            message.advice(),
        ),
        TroubleKind::SignOnUnsafe => (
            FindingKind::SignOnUnsafe,
            "has unsafe settings for single sign-on",
            message.advice(),
        ),
        TroubleKind::RecordsLost => (
            FindingKind::QueueLostRecords,
            "reports that a queue lost records",
            message.advice(),
        ),
        TroubleKind::QuotaReached => (
            FindingKind::QuotaReached,
            "refuses the writes of a user",
            message.advice(),
        ),
        TroubleKind::MirrorBehind => (
            FindingKind::MirrorBehind,
            "reports that a mirror is behind",
            message.advice(),
        ),
        TroubleKind::NoClusterTime | TroubleKind::ClockWrong => (
            FindingKind::ClocksDisagree,
            "disagrees with other brokers about the time",
            message.advice(),
        ),
        TroubleKind::LoginOptional => (
            FindingKind::BrokerTrouble,
            "serves clients without a login",
            message.advice(),
        ),
        TroubleKind::RetentionRests => (
            FindingKind::BrokerTrouble,
            "reports that retention rests",
            message.advice(),
        ),
        TroubleKind::DeletedTopicAtRisk => (
            FindingKind::BrokerTrouble,
            "reports that a deleted topic lacks a replica",
            message.advice(),
        ),
        TroubleKind::ProducersFull => (
            FindingKind::BrokerTrouble,
            "refuses new producers",
            message.advice(),
        ),
        TroubleKind::Unknown => (FindingKind::BrokerTrouble, "reports a problem", message.advice()),
    };
    let action = if action.is_empty() {
        "check its log"
    } else {
        action
    };
    let title = format!("Broker {id} {state}");
    HealthFinding::warning(name, title, sentence(&message.fact()), sentence(action)).of_broker(id)
}

fn absent_brokers(cluster: &DescribeClusterResponse) -> impl Iterator<Item = HealthFinding> {
    let dead = cluster
        .brokers
        .iter()
        .filter(|broker| !broker.alive)
        .map(|broker| {
            let id = broker.broker_id;
            let effect = match cluster.offline {
                0 => "Other brokers now lead its partitions.",
                _ => "Some of its partitions may be offline, because no other replica can become leader.",
            };
            let action = "Restart the broker. If it exits immediately, check the last line of its log. If it is \
                 running, check its network. If it will not return, run `tidelog cluster decommission`.";
            HealthFinding::warning(FindingKind::BrokerDown, format!("Broker {id} is down"), effect, action)
                .error(format!("broker {id} is down"))
                .of_broker(id)
        });
    dead.chain(cluster.missing_voters.iter().map(|id| {
        let (effect, action) = (
            "It hosts no partitions until it joins.",
            "Start it with the same cluster.voters as the other brokers.",
        );
        HealthFinding::warning(
            FindingKind::BrokerDown,
            format!("Broker {id} has not joined yet"),
            effect,
            action,
        )
        .error(format!("broker {id} has not registered yet"))
        .of_broker(*id)
    }))
}

fn partitions(cluster: &DescribeClusterResponse) -> impl Iterator<Item = HealthFinding> {
    let are_all_up = cluster.brokers.iter().all(|broker| broker.alive);
    let action = move |kind| match kind {
        _ if !are_all_up => "This resolves when the brokers are running again and have caught up.",
        FindingKind::PartitionsOffline => {
            "All brokers are up, so no replica may have all acknowledged records. If this persists, see \
             \"Partitions are offline\" in the troubleshooting guide."
        }
        _ => {
            "Replicas catch up automatically. If this persists, check for a sick broker, and check the \
             disks and the network."
        }
    };
    let kinds = [
        (
            FindingKind::PartitionsOffline,
            cluster.offline,
            "offline",
            "no leader",
            "These partitions cannot be read or written.",
        ),
        (
            FindingKind::UnderMinIsr,
            cluster.under_min_isr,
            "under min.insync.replicas",
            "too few replicas in sync",
            "Produce requests are rejected to protect acknowledged records.",
        ),
        (
            FindingKind::UnderReplicated,
            cluster.under_replicated,
            "under-replicated",
            "a replica that is not in sync",
            "If another broker fails, writes may be rejected.",
        ),
    ];
    kinds
        .into_iter()
        .filter(|(_, count, ..)| *count > 0)
        .map(move |(name, count, brief, lack, effect)| {
            let title = format!(
                "{} {} {lack}",
                counted(count.into(), "partition"),
                if count == 1 { "has" } else { "have" }
            );
            HealthFinding::warning(name, title, effect, action(name))
                .error(format!("{} {brief}", plural(count, "partition")))
        })
}

fn ailing_brokers(cluster: &DescribeClusterResponse, figures: &Figures) -> Vec<HealthFinding> {
    let mut found = Vec::new();
    for broker in cluster.brokers.iter().filter(|broker| broker.alive) {
        let id = broker.broker_id;
        if let Some(mark) = sick::mark(cluster, figures, id) {
            let (title, effect, action) = sick::texts(id, mark);
            found.push(HealthFinding {
                since: Some(mark.since_ms),
                brief: format!("broker {id} is sick: {}. {effect} {action}", mark.symptom.text()),
                ..HealthFinding::warning(FindingKind::BrokerSick, title, effect, action).of_broker(id)
            });
        } else if broker.slow_disk {
            let effect = "This broker now leads a partition only if no other broker can.";
            let title = format!("The disk of broker {id} is slow");
            found.push(
                HealthFinding::warning(
                    FindingKind::DiskSick,
                    title,
                    effect,
                    "Check the disk, and whether other processes are using it.",
                )
                .of_broker(id),
            );
        }
        let Some(own) = figures.get(&id) else { continue };
        if let Some(standing) = own
            .figures
            .standing
            .as_ref()
            .filter(|standing| !standing.unready_reasons.is_empty())
        {
            let effect = sentence(&standing.unready_reasons.join("; "));
            found.push(
                HealthFinding::warning(
                    FindingKind::BrokerDown,
                    format!("Broker {id} is not ready"),
                    effect,
                    "Wait, or check its log.",
                )
                .of_broker(id),
            );
        }
    }
    found
}

/// Returns the worst that is true of the cluster, in one or two sentences.
pub fn headline(cluster: &DescribeClusterResponse, findings: &[HealthFinding]) -> String {
    if let Some(standing) = cluster.answered_by.as_ref().filter(|standing| standing.stale) {
        return format!(
            "Broker {} has lost contact with the cluster. Its information may be out of date.",
            standing.broker_id
        );
    }
    let partitions = |count: u32| counted(count.into(), "partition");
    let has = |kind| findings.iter().any(|finding| finding.name == kind);
    match cluster {
        DescribeClusterResponse {
            offline: count @ 1.., ..
        } => format!("{} cannot be read or written.", partitions(*count)),
        DescribeClusterResponse {
            under_min_isr: count @ 1..,
            ..
        } => format!("{} cannot be written.", partitions(*count)),
        _ if has(FindingKind::TransactionHangs) => "A hanging transaction holds up readers.".to_owned(),
        _ if has(FindingKind::DamagedData) => "A broker has damaged data.".to_owned(),
        _ if findings.iter().any(|finding| {
            finding.name == FindingKind::ListenerMissing && finding.severity == Severity::Error
        }) =>
        {
            "A broker is missing a listener, so some clients cannot reach it.".to_owned()
        }
        _ if has(FindingKind::BucketLacksRecords) => "The bucket has lost records.".to_owned(),
        _ if has(FindingKind::BucketStopped) || has(FindingKind::BucketFails) => {
            "Records in the bucket may be out of reach.".to_owned()
        }
        DescribeClusterResponse {
            under_replicated: 1..,
            ..
        } => "All data is available, with fewer replicas.".to_owned(),
        _ if findings.is_empty() => "All is well.".to_owned(),
        _ => format!(
            "All data is available. {} to do.",
            counted(findings.len() as u64, "thing")
        ),
    }
}

/// Formats a count with its noun, such as "1,204 records".
pub fn counted(count: u64, noun: &str) -> String {
    let mut digits = count.to_string();
    for at in (1..digits.len()).rev().skip(2).step_by(3) {
        digits.insert(at, ',');
    }
    format!("{digits} {noun}{}", if count == 1 { "" } else { "s" })
}

/// Joins the first few names, and counts the rest of `total`. Returns `None` if there is no name.
fn first_names(names: impl Iterator<Item = String>, total: usize) -> Option<String> {
    let names: Vec<_> = names.take(MAX_NAMES).collect();
    (!names.is_empty()).then(|| match total.saturating_sub(names.len()) {
        0 => names.join(", "),
        more => format!("{} and {more} more", names.join(", ")),
    })
}

fn sentence(text: &str) -> String {
    let mut letters = text.chars();
    letters
        .next()
        .into_iter()
        .flat_map(char::to_uppercase)
        .chain(letters)
        .chain(['.'])
        .collect()
}

/// Returns the reason why a response may be out of date, if there is one.
pub fn stale(answered_by: Option<&BrokerStanding>) -> Option<String> {
    let standing = answered_by.filter(|standing| standing.stale)?;
    let broker = standing.broker_id;
    let since = match standing.contact_ms_ago.map(Duration::from_millis) {
        Some(since) => format!("has had no contact with a metadata leader for {}", rounded(since)),
        None => "has no contact with a metadata leader".to_owned(),
    };
    let reasons = match standing.unready_reasons.as_slice() {
        [] => String::new(),
        reasons => format!(" ({})", reasons.join("; ")),
    };
    Some(format!("the responding broker {broker} {since}{reasons}"))
}

fn rounded(since: Duration) -> String {
    match since.as_secs() {
        0 => format!("{} ms", since.as_millis()),
        seconds => format!("{seconds} s"),
    }
}

/// Returns a warning if one broker's failure stops a cluster that could have three voters.
pub fn lone_voter(cluster: &DescribeClusterResponse) -> Option<String> {
    let voters: Vec<_> = cluster.brokers.iter().filter(|broker| broker.voter).collect();
    let is_lone = voters.len() + cluster.missing_voters.len() == 1 && cluster.brokers.len() >= 3;
    voters.first().filter(|_| is_lone).map(|voter| {
        format!(
            "only broker {} votes on the metadata, so the cluster stops if it fails; choose three voters with \
             `tidelog cluster voters`",
            voter.broker_id
        )
    })
}

/// Returns a warning if the state of groups and queues has one copy in a cluster that has grown.
pub fn lone_state(cluster: &DescribeClusterResponse, topics: &[TopicListing]) -> Option<String> {
    let is_lone = |topic: &&TopicListing| topic.internal && topic.replication_factor == 1;
    let names: Vec<_> = topics.iter().filter(is_lone).map(|topic| &*topic.name).collect();
    (cluster.brokers.len() > 1 && !names.is_empty()).then(|| {
        format!(
            "the cluster's own topics ({}) have one replica, so the loss of one disk stops groups, queues \
             or transactions; give them more with `tidelog cluster balance`",
            names.join(", ")
        )
    })
}

#[cfg(test)]
pub(crate) mod tests {
    use tidelog_client::admin::v1::BrokerDescription;

    use super::*;

    pub(crate) fn cluster() -> DescribeClusterResponse {
        let broker = |broker_id| BrokerDescription {
            broker_id,
            alive: true,
            address: format!("broker-{broker_id}:7171"),

            broker_epoch: 1,
            voter: true,
            leaders: 2,
            replicas: 6,
            slow_disk: false,
            ..Default::default()
        };
        DescribeClusterResponse {
            metadata_leader: 1,
            metadata_term: 1,
            metadata_index: 9,
            brokers: (1..=3).map(broker).collect(),
            under_replicated: 0,
            under_min_isr: 0,
            offline: 0,
            answered_by: None,
            missing_voters: Vec::new(),
            feature_level: 3,
            ..Default::default()
        }
    }

    #[test]
    fn one_voter_is_too_few_for_three_brokers() {
        let mut cluster = cluster();
        assert_eq!(lone_voter(&cluster), None);
        (cluster.brokers[0].voter, cluster.brokers[2].voter) = (false, false);
        assert!(lone_voter(&cluster).unwrap().starts_with("only broker 2 votes"));
        cluster.brokers.pop();
        assert_eq!(lone_voter(&cluster), None);
    }

    #[test]
    fn headline_is_the_worst_that_is_true() {
        let mut cluster = cluster();
        let mut after = |change: fn(&mut DescribeClusterResponse)| {
            change(&mut cluster);
            headline(&cluster, &findings(&cluster, &Figures::new()))
        };
        assert_eq!(after(|_| {}), "All is well.");
        assert_eq!(
            after(|cluster| cluster.brokers[2].slow_disk = true),
            "All data is available. 1 thing to do."
        );
        assert_eq!(
            after(|cluster| cluster.under_replicated = 41),
            "All data is available, with fewer replicas."
        );
        assert_eq!(
            after(|cluster| cluster.under_min_isr = 1_041),
            "1,041 partitions cannot be written."
        );
        assert_eq!(
            after(|cluster| cluster.offline = 1),
            "1 partition cannot be read or written."
        );
    }

    fn finding_of(kind: TroubleKind, fact: &str, advice: &str) -> HealthFinding {
        let message = Explanation::new(fact, advice);
        troubled_broker(2, &Trouble { kind, message })
    }

    #[test]
    fn unknown_trouble_is_shown_in_its_own_words() {
        let found = finding_of(TroubleKind::Unknown, "group a; b is stuck", "delete it");
        assert_eq!(found.severity, Severity::Error);
        assert_eq!(
            [found.title, found.effect, found.action],
            ["Broker 2 reports a problem", "Group a; b is stuck.", "Delete it."]
        );
    }

    #[test]
    fn lack_of_room_for_ids_is_not_taken_for_full_disk() {
        let found = finding_of(
            TroubleKind::MessageIdsFull,
            "no room for message ids (9 of 9 are taken)",
            "shorten it",
        );
        assert_eq!(
            (found.name, found.severity),
            (FindingKind::MessageIdsFull, Severity::Error)
        );
        assert_eq!(found.effect, "No room for message ids (9 of 9 are taken).");
    }

    #[test]
    fn damage_is_not_taken_for_full_disk() {
        let found = [finding_of(
            TroubleKind::DamagedData,
            "damaged data in orders-0 at offset 7 (it is gone)",
            "",
        )];
        assert!(
            found[0].action.contains("on an empty data directory"),
            "{found:?}"
        );
        assert_eq!(headline(&cluster(), &found), "A broker has damaged data.");
    }

    #[test]
    fn missing_listener_is_an_error_only_while_it_is_used() {
        let mut cluster = cluster();
        let judge = |cluster: &DescribeClusterResponse, open| {
            let own = |all: &[(&str, u64)]| {
                all.iter()
                    .map(|(name, open)| ((*name).to_owned(), *open))
                    .collect()
            };
            let all = [(1, own(&[("a", 4), ("b", open)])), (2, own(&[("a", 0)]))];
            let found = listeners::findings(cluster, &all.into());
            let kinds: Vec<_> = found.iter().map(|one| (one.broker, one.severity)).collect();
            (kinds, headline(cluster, &found))
        };
        let unreachable = "A broker is missing a listener, so some clients cannot reach it.".to_owned();
        assert_eq!(judge(&cluster, 0).0, [(Some(2), Severity::Warning)]);
        assert_eq!(
            judge(&cluster, 1),
            (vec![(Some(2), Severity::Error)], unreachable)
        );
        cluster.brokers[2].address.clear();
        assert_eq!(judge(&cluster, 0).0[0], (Some(3), Severity::Error));
    }

    #[test]
    fn counts_have_separators() {
        let texts = [0, 999, 1_000, 100_000, 1_234_567].map(|count| counted(count, "x"));
        assert_eq!(
            texts,
            ["0 xs", "999 xs", "1,000 xs", "100,000 xs", "1,234,567 xs"]
        );
    }
}
