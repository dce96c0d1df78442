//! Lists and describes brokers, with their replicas and traffic.

use axum::Json;
use serde_json::{Value, json};
use tidelog_client::ErrorCode;
use tidelog_client::admin::v1::{BrokerDescription, DescribeHistoryRequest, Placement};
use tidelog_toolkit::moves::Survey;
use tidelog_toolkit::verdict::sick;

use super::Answer;
use super::input::{PathParts, Query};
use crate::error::ApiError;
use crate::history::Histories;
use crate::sessions::Session;
use crate::snapshot::{BROKER_TIMEOUT, Snapshot};

pub(super) async fn list(session: Session, query: Query) -> Answer {
    query.allow(&[])?;
    let snapshot = session.snapshot().await?;
    let all: Vec<_> = snapshot.cluster.brokers.iter().collect();
    Ok(Json(json!({
        "brokers": details(&session, &snapshot, &all).await,
        "may_describe_cluster": snapshot.may_describe_cluster,
        "brokers_missing": snapshot.brokers_missing,
    })))
}

pub(super) async fn describe(session: Session, PathParts(id): PathParts<u32>, query: Query) -> Answer {
    query.allow(&[])?;
    let snapshot = session.snapshot().await?;
    let broker = find(&snapshot.cluster.brokers, id)?;
    Ok(Json(json!({
        "broker": details(&session, &snapshot, &[broker]).await.pop(),
        "shared_limits": snapshot.figures.get(&id).map(|own| &own.shared_limits),
        "may_describe_cluster": snapshot.may_describe_cluster,
        "brokers_missing": snapshot.brokers_missing,
    })))
}

fn find(brokers: &[BrokerDescription], id: u32) -> Result<&BrokerDescription, ApiError> {
    let unknown = || {
        ApiError::not_found(
            ErrorCode::BrokerIdNotRegistered,
            format!("broker {id} is not in the cluster"),
        )
    };
    brokers
        .iter()
        .find(|broker| broker.broker_id == id)
        .ok_or_else(unknown)
}

/// Adds racks and retirements to the summaries, if the caller may see them and they come in time.
async fn details(session: &Session, snapshot: &Snapshot, brokers: &[&BrokerDescription]) -> Vec<Value> {
    // A call without the right would be logged as a refusal, every few seconds.
    let moves = if snapshot.may_describe_cluster {
        let asking = tokio::time::timeout(3 * BROKER_TIMEOUT, session.moves());
        asking.await.ok().and_then(Result::ok)
    } else {
        None
    };
    let survey = moves.as_ref().map(|moves| &moves.survey);
    let roles = survey.map_or(&[][..], |survey| survey.newest.brokers.as_slice());
    let retiring = survey.map_or_default(Survey::retiring);
    let detail = |broker: &&BrokerDescription| {
        let (id, mut shown) = (broker.broker_id, summary(snapshot, broker));
        let role = roles.iter().find(|role| role.broker_id == id);
        shown["rack"] = json!(role.and_then(|role| role.rack.as_ref()));
        shown["retiring"] = json!(retiring.iter().find(|one| one.broker == id));
        shown["voter"] = json!(broker.voter);
        shown["troubles"] = json!(snapshot.figures.get(&id).map(|own| &own.figures.troubles));
        shown
    };
    brokers.iter().map(detail).collect()
}

pub(super) fn summary(snapshot: &Snapshot, broker: &BrokerDescription) -> Value {
    let own = snapshot.figures.get(&broker.broker_id).map(|own| &own.figures);
    let mark = sick::mark(&snapshot.cluster, &snapshot.figures, broker.broker_id);
    json!({
        "id": broker.broker_id,
        "address": broker.address,
        "alive": broker.alive,
        "down_since": snapshot.down_since_ms.get(&broker.broker_id).filter(|_| !broker.alive),
        "leads_metadata": snapshot.cluster.leader() == Some(broker.broker_id),
        "slow_disk": broker.slow_disk,
        "sick": mark.map(|mark| mark.symptom.name()),
        "leaders": broker.leaders,
        "replicas": broker.replicas,
        "version": own.map(|own| &own.version),
        "uptime_ms": own.map(|own| own.uptime_ms),
        "disk_used_bytes": own.map(|own| own.disk_used_bytes),
        "disk_free_bytes": own.map(|own| own.disk_free_bytes),
    })
}

pub(super) async fn replicas(session: Session, PathParts(id): PathParts<u32>, query: Query) -> Answer {
    let listing = query.listing(&["name", "size", "in_sync"])?;
    let survey = session.placements().await?;
    find(&survey.cluster.brokers, id)?;
    let all = survey.newest.placements.iter();
    let (rows, total) = listing.apply(
        all.filter(|one| one.from.contains(&id) || one.to.contains(&id)),
        |one| &one.topic,
        |one| match listing.sort {
            "size" => survey.size_at(one, id).unwrap_or(0) as f64,
            _ => u8::from(one.isr.contains(&id)).into(),
        },
    );
    let row = |one: &Placement| {
        json!({
            "topic": one.topic,
            "partition": one.partition,
            "internal": one.internal,
            "leads": one.leader == id,
            "in_sync": one.isr.contains(&id),
            "arriving": !one.from.contains(&id),
            "leaving": !one.to.contains(&id),
            "size_bytes": survey.size_at(one, id),
        })
    };
    let rows: Vec<_> = rows.into_iter().map(row).collect();
    Ok(Json(json!({"replicas": rows, "total": total})))
}

pub(super) async fn history_of_all(session: Session, query: Query) -> Answer {
    traffic(&session, None, &query).await
}

pub(super) async fn history(session: Session, PathParts(id): PathParts<u32>, query: Query) -> Answer {
    traffic(&session, Some(id), &query).await
}

async fn traffic(session: &Session, only: Option<u32>, query: &Query) -> Answer {
    let (day, snapshot) = (query.is_day()?, session.snapshot().await?);
    if let Some(id) = only {
        find(&snapshot.cluster.brokers, id)?;
    }
    let query = DescribeHistoryRequest {
        day,
        ..DescribeHistoryRequest::default()
    };
    let histories = Histories::of_brokers(&session.admin(), &snapshot, only, query).await;
    Ok(Json(json!({
        "produced_bytes_per_second": histories.sum(|history| history.produced.as_ref()),
        "fetched_bytes_per_second": histories.sum(|history| history.fetched.as_ref()),
        "may_describe_cluster": snapshot.may_describe_cluster,
    })))
}
