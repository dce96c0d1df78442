//! The cluster as a whole, its brokers, and the caller.

use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use axum::response::IntoResponse;
use serde_json::{Value, json};
use tidelog_client::ErrorCode;
use tidelog_client::admin::v1::BrokerDescription;
use tidelog_toolkit::admin::{AdminExt as _, BrokerReport, non_empty};
use tidelog_toolkit::definitions::{PRODUCT, RABBITMQ_VERSION};
use tidelog_types::{AclOperation, TroubleKind};

use super::call::Call;
use super::error::{Answer, Error};
use super::node::node_name;
use super::{connections, figures};
use crate::error::ApiError;
use crate::state::Console;

const EXCHANGE_TYPES: [&str; 6] = [
    "direct",
    "fanout",
    "headers",
    "topic",
    "x-consistent-hash",
    "x-delayed-message",
];
/// RabbitMQ's flags for the features that a client can use here.
const FEATURE_FLAGS: [&str; 3] = ["implicit_default_bindings", "quorum_queue", "stream_queue"];

pub(super) async fn overview(State(console): State<Arc<Console>>, call: Call) -> Answer {
    let mut shown = json!({
        "product_name": PRODUCT,
        "product_version": env!("CARGO_PKG_VERSION"),
        "rabbitmq_version": RABBITMQ_VERSION,
        "management_version": RABBITMQ_VERSION,
        "cluster_name": cluster_name(&call).await?,
        "node": console.settings.broker.map(node_name),
        "rates_mode": "basic",
        "disable_stats": false,
        "default_queue_type": "classic",
        "exchange_types": EXCHANGE_TYPES.map(|name| json!({"name": name, "enabled": true})),
    });
    let has_sums = call.listing.shows("queue_totals") || call.listing.shows("message_stats");
    if !has_sums && !call.listing.shows("object_totals") {
        return call.show(shown);
    }
    let (_turn, topology) = call.topology().await?;
    let open = connections::open(&call).await?;
    shown["object_totals"] = json!({
        "queues": topology.queues.len(),
        "exchanges": topology.exchanges().len(),
        "consumers": topology.queues.iter().map(|queue| queue.consumer_count).sum::<u32>(),
        "connections": open.len(),
        "channels": open.iter().map(|one| one.channel_count).sum::<u32>(),
    });
    if has_sums && let Some(counted) = figures::count_for_sums(&call.session, topology.queues).await {
        let sums = figures::sum(&counted);
        figures::add_counts(&mut shown["queue_totals"], &sums);
        figures::add_rates(&mut shown, &sums);
    }
    call.show(shown)
}

pub(super) async fn version() -> Json<&'static str> {
    Json(RABBITMQ_VERSION)
}

pub(super) async fn name(call: Call) -> Answer {
    call.show(json!({"name": cluster_name(&call).await?}))
}

pub(super) async fn whoami(call: Call) -> Answer {
    let rights = call.session.admin().tools().own_rights(None, None).await?;
    let tag = if rights.cluster.contains(&(AclOperation::Alter as i32)) {
        "administrator"
    } else if rights.cluster.contains(&(AclOperation::Describe as i32)) {
        "monitoring"
    } else {
        "management"
    };
    call.show(json!({"name": non_empty(rights.user.as_str()).unwrap_or("guest"), "tags": [tag]}))
}

pub(super) async fn feature_flags(call: Call) -> Answer {
    let render = |name: &&str| json!({"name": name, "state": "enabled", "stability": "required"});
    call.listing
        .answer(&call.session, FEATURE_FLAGS.to_vec(), render)
        .await
}

pub(super) async fn nodes(call: Call) -> Answer {
    let all = all_nodes(&call).await?;
    call.listing.answer(&call.session, all, Value::clone).await
}

pub(super) async fn node(call: Call) -> Answer {
    let found = all_nodes(&call)
        .await?
        .into_iter()
        .find(|one| one["name"] == call.name());
    call.show(found.ok_or_else(Error::missing)?)
}

/// A full disk is the only state in which a broker blocks publishers.
pub(super) async fn alarms(call: Call) -> Answer {
    let snapshot = call.session.snapshot().await?;
    if !snapshot.may_describe_cluster {
        let text = "this check needs the right describe on the cluster; use local-alarms, which needs none";
        return Err(ApiError::new(StatusCode::FORBIDDEN, ErrorCode::ClusterAuthorizationFailed, text).into());
    }
    let full = snapshot.figures.iter().filter(|(_, report)| is_full(report));
    let alarms: Vec<_> = full
        .map(|(id, _)| json!({"node": node_name(*id), "resource": "disk"}))
        .collect();
    if alarms.is_empty() {
        return call.show(json!({"status": "ok"}));
    }
    let reason = "a broker's disk is full; see `tidelog cluster health`";
    let failure = json!({"status": "failed", "reason": reason, "alarms": alarms});
    Ok((StatusCode::SERVICE_UNAVAILABLE, Json(failure)).into_response())
}

async fn cluster_name(call: &Call) -> Result<String, Error> {
    let id = call.session.admin().tools().describe_cluster().await?.id();
    Ok(id.map_or_default(|id| id.to_string()))
}

async fn all_nodes(call: &Call) -> Result<Vec<Value>, Error> {
    let snapshot = call.session.snapshot().await?;
    let show = |broker: &BrokerDescription| {
        let mut shown = json!({"name": node_name(broker.broker_id), "type": "disc", "running": broker.alive});
        if let Some(report) = snapshot.figures.get(&broker.broker_id) {
            shown["uptime"] = json!(report.figures.uptime_ms);
            shown["disk_free"] = json!(report.figures.disk_free_bytes);
            shown["disk_free_alarm"] = json!(is_full(report));
            shown["mem_alarm"] = json!(false);
            shown["partitions"] = json!([]);
        }
        shown
    };
    Ok(snapshot.cluster.brokers.iter().map(show).collect())
}

fn is_full(report: &BrokerReport) -> bool {
    report
        .troubles
        .iter()
        .any(|one| one.kind == TroubleKind::DiskFull)
}
