//! The cluster as a whole: the caller's session, the overview, brokers and traffic.

use std::cmp::Reverse;
use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use axum::http::Extensions;
use serde_json::{Value, json};
use tidelog_client::{BrokerDescription, HistoryQuery};
use tidelog_toolkit::verdict::{Severity, headline, queues};
use tidelog_types::UserName;

use super::Answer;
use super::input::Query;
use crate::Logins;
use crate::history::{Histories, tenths};
use crate::sessions::Session;
use crate::snapshot::{Snapshot, lag_of};
use crate::state::Console;

/// Number of rows in each short list of the overview.
const TOP: usize = 3;

pub(super) async fn session(State(console): State<Arc<Console>>, extensions: Extensions) -> Json<Value> {
    let settings = &console.settings;
    Json(json!({
        "broker": settings.broker,
        "user": extensions.get::<UserName>(),
        "audience": settings.audience,
        "has_login": matches!(settings.logins, Logins::PerRequest { .. }),
        "read_only": settings.is_read_only,
    }))
}

pub(super) async fn overview(session: Session, query: Query) -> Answer {
    query.allow(&[])?;
    let snapshot = session.snapshot().await?;
    let mut findings = snapshot.findings();
    // In an unhealthy cluster, queues are held up as a consequence, and slow to answer.
    let is_healthy = findings.iter().all(|finding| finding.severity != Severity::Error);
    if is_healthy
        && snapshot.brokers_missing.is_empty()
        && snapshot.cluster.feature_level >= queues::FEATURE_LEVEL
    {
        findings.extend(super::queues::findings::findings(&session).await);
    }
    let mut topics: Vec<_> = snapshot
        .topics
        .iter()
        .map(|topic| (&topic.name, snapshot.topic(&topic.name)))
        .collect();
    topics.sort_by_key(|(_, figures)| Reverse((figures.records_per_second.to_bits(), figures.size_bytes)));
    let busiest = topics.iter().take(TOP).map(
        |(name, figures)| json!({"name": name, "records_per_second": tenths(figures.records_per_second)}),
    );
    let mut groups: Vec<_> = snapshot
        .groups
        .iter()
        .map(|group| (Reverse(lag_of(group)), &group.group_id))
        .collect();
    groups.sort_unstable();
    let lagging = groups
        .iter()
        .take(TOP)
        .map(|(lag, name)| json!({"name": name, "lag": lag.0}));
    let mut brokers: Vec<_> = snapshot.cluster.brokers.iter().collect();
    brokers.sort_by_key(|broker| {
        snapshot
            .figures
            .get(&broker.broker_id)
            .map_or(u64::MAX, |own| own.disk_free_bytes)
    });
    let verdict = match snapshot.brokers_missing.first() {
        Some(broker) if findings.is_empty() => {
            format!("Some information from broker {broker} is unavailable.")
        }
        _ => headline(&snapshot.cluster, &findings),
    };
    Ok(Json(json!({
        "verdict": verdict,
        "findings": findings,
        "brokers": brokers.len(),
        "topics": topics.len(),
        "groups": groups.len(),
        "busiest_topics": busiest.collect::<Vec<_>>(),
        "largest_lag": lagging.collect::<Vec<_>>(),
        "fullest_disks": brokers.iter().take(TOP).map(|own| broker(&snapshot, own)).collect::<Vec<_>>(),
        "brokers_missing": snapshot.brokers_missing,
    })))
}

pub(super) async fn brokers(session: Session, query: Query) -> Answer {
    query.allow(&[])?;
    let snapshot = session.snapshot().await?;
    let brokers: Vec<_> = snapshot
        .cluster
        .brokers
        .iter()
        .map(|own| broker(&snapshot, own))
        .collect();
    Ok(Json(json!({
        "brokers": brokers,
        "may_describe_cluster": snapshot.may_describe_cluster,
        "brokers_missing": snapshot.brokers_missing,
    })))
}

fn broker(snapshot: &Snapshot, broker: &BrokerDescription) -> Value {
    let own = snapshot.figures.get(&broker.broker_id);
    json!({
        "id": broker.broker_id,
        "address": broker.address,
        "alive": broker.alive,
        "down_since": snapshot.down_since_ms.get(&broker.broker_id).filter(|_| !broker.alive),
        "leads_metadata": snapshot.cluster.metadata_leader == Some(broker.broker_id),
        "slow_disk": broker.slow_disk,
        "leaders": broker.leaders,
        "replicas": broker.replicas,
        "version": own.map(|own| &own.version),
        "uptime_ms": own.map(|own| own.uptime.as_millis() as u64),
        "disk_used_bytes": own.map(|own| own.disk_used_bytes),
        "disk_free_bytes": own.map(|own| own.disk_free_bytes),
    })
}

pub(super) async fn history(session: Session, query: Query) -> Answer {
    let (day, snapshot) = (query.is_day()?, session.snapshot().await?);
    let histories = Histories::fetch(
        &session.admin(),
        &snapshot,
        HistoryQuery {
            day,
            ..HistoryQuery::default()
        },
    )
    .await;
    Ok(Json(json!({
        "produced_bytes_per_second": histories.sum(|history| Some(&history.produced)),
        "fetched_bytes_per_second": histories.sum(|history| Some(&history.fetched)),
        "may_describe_cluster": snapshot.may_describe_cluster,
    })))
}
