//! The cluster as a whole: the caller's session and rights, and the overview.

use std::cmp::Reverse;
use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use axum::http::Extensions;
use serde_json::{Value, json};
use tidelog_client::admin::v1::Mirror;
use tidelog_toolkit::admin::AdminExt as _;
use tidelog_toolkit::admin::MirrorExt as _;
use tidelog_toolkit::lag::lag_of;
use tidelog_toolkit::verdict::{Severity, bucket, headline, queues};
use tidelog_types::{AclOperation, UserName};

use super::input::Query;
use super::{Answer, brokers};
use crate::Logins;
use crate::history::tenths;
use crate::sessions::Session;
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

pub(super) async fn rights(session: Session, query: Query) -> Answer {
    query.allow(&["topic", "group"])?;
    let (topic, group) = (query.all("topic").last(), query.all("group").last());
    let rights = session.admin().tools().own_rights(topic, group).await?;
    let names = |codes: &[i32]| {
        let known = codes.iter().copied().filter_map(AclOperation::from_code);
        known.map(|operation| operation.to_string()).collect::<Vec<_>>()
    };
    Ok(Json(json!({
        "cluster": names(&rights.cluster),
        "topic": names(&rights.topic),
        "group": names(&rights.group),
    })))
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
        let (hanging, queues) = tokio::join!(
            session.hanging(&snapshot),
            super::queues::findings::findings(&session)
        );
        findings.splice(..0, hanging);
        findings.extend(queues);
    }
    let mirrors = if snapshot.brokers_missing.is_empty() {
        session.mirrors(&snapshot).await
    } else {
        Arc::default()
    };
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
            .map_or(u64::MAX, |own| own.figures.disk_free_bytes)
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
        "bucket": bucket::summary(&snapshot.figures),
        "mirrors": mirrors.iter().filter(|one| one.topic_count > 0).map(mirror).collect::<Vec<_>>(),
        "brokers": brokers.len(),
        "brokers_alive": brokers.iter().filter(|broker| broker.alive).count(),
        "topics": topics.len(),
        "groups": groups.len(),
        "busiest_topics": busiest.collect::<Vec<_>>(),
        "largest_lag": lagging.collect::<Vec<_>>(),
        "fullest_disks": brokers.iter().take(TOP).map(|own| brokers::summary(&snapshot, own)).collect::<Vec<_>>(),
        "brokers_missing": snapshot.brokers_missing,
    })))
}

fn mirror(one: &Mirror) -> Value {
    json!({
        "name": one.name,
        "topics": one.topic_count,
        "running": one.is_running(),
        "lag": one.report().lag,
        "round_age_ms": one.report().round_age_ms,
        "problems": one.report().problems,
    })
}
