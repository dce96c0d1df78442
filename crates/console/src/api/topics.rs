//! Lists, describes and changes topics.

use std::collections::BTreeMap;

use axum::Json;
use axum::http::StatusCode;
use serde::Deserialize;
use serde_json::{Value, json};
use tidelog_client::admin::v1::DescribeHistoryRequest;
use tidelog_client::admin::{
    ConfigSource, InvalidName, NewPartitions, PartitionDescription, TopicId, TopicKey, v1,
};
use tidelog_client::{ErrorCode, NewTopic};
use tidelog_toolkit::admin::AdminExt as _;
use tidelog_toolkit::reordering;
use tidelog_toolkit::suggest::near;
use tidelog_toolkit::tiers::{ShownTiers, TierSizes};
use tidelog_toolkit::units::without_unit;
use tidelog_toolkit::verdict::queues::FEATURE_LEVEL;

use super::Answer;
use super::input::{MAX_ROWS, Object, PathParts, Query};
use super::transactions::Holdups;
use crate::error::ApiError;
use crate::history::{Histories, tenths};
use crate::sessions::Session;
use crate::snapshot::{BROKER_TIMEOUT, Snapshot};

pub(super) async fn list(session: Session, query: Query) -> Answer {
    let listing = query.listing(&["name", "rate", "size", "partitions", "lag"])?;
    let snapshot = session.snapshot().await?;
    let all = snapshot
        .topics
        .iter()
        .map(|topic| (topic, snapshot.topic(&topic.name)));
    let (rows, total) = listing.apply(
        all,
        |(topic, _)| &topic.name,
        |(topic, figures)| match listing.sort {
            "rate" => figures.records_per_second,
            "size" => figures.size_bytes as f64,
            "lag" => figures.lag as f64,
            _ => topic.partitions.into(),
        },
    );
    let topics = rows.iter().map(|(topic, _)| topic.name.clone()).collect();
    let histories = Histories::fetch(
        &session.admin(),
        &snapshot,
        DescribeHistoryRequest {
            topics,
            ..DescribeHistoryRequest::default()
        },
    )
    .await;
    let rows = rows.iter().enumerate().map(|(at, (topic, figures))| {
        json!({
            "name": topic.name,
            "partitions": topic.partitions,
            "size_bytes": figures.size_bytes,
            "records_per_second": tenths(figures.records_per_second),
            "lag": figures.known_lag(),
            "last_hour": histories.sum(|history| history.topics.get(at)).outline(),
        })
    });
    let similar = (total == 0)
        .then(|| {
            near(
                &listing.find,
                snapshot.topics.iter().map(|topic| topic.name.as_str()),
            )
        })
        .flatten();
    Ok(Json(json!({
        "topics": rows.collect::<Vec<_>>(),
        "total": total,
        "similar": similar,
        "brokers_missing": snapshot.brokers_missing,
    })))
}

pub(super) async fn describe(session: Session, PathParts(name): PathParts<String>, query: Query) -> Answer {
    query.allow(&[])?;
    let ((topic, tiers), snapshot) = tokio::try_join!(session.topic_with_tiers(&name), session.snapshot())?;
    let sum = |figure: fn(&PartitionDescription) -> Option<u64>| {
        topic.partitions.iter().map(figure).sum::<Option<u64>>()
    };
    let policy = topic
        .effective_configs
        .iter()
        .find(|config| config.name == "cleanup.policy");
    let offsets = sum(|partition| Some(partition.high_watermark?.saturating_sub(partition.log_start?)));
    let (holdups, queues) = tokio::join!(
        Holdups::find(&session, &topic),
        queue_names(&session, &snapshot, &name)
    );
    let partitions = topic.partitions.iter().map(|partition| {
        json!({
            "partition": partition.partition,
            "leader": partition.leader,
            "replicas": partition.replicas,
            "isr": partition.isr,
            "start": partition.log_start,
            "end": partition.high_watermark,
            "stable_offset": holdups.stable_offsets.get(&partition.partition),
            "size_bytes": partition.size_bytes,
            "tiers": tiers.get(&partition.partition).map(ShownTiers::from),
        })
    });
    let configs = topic.effective_configs.iter().map(|config| {
        json!({
            "name": config.name,
            "value": config.value,
            "default": config.source == ConfigSource::Default,
        })
    });
    let mut readers: Vec<_> = snapshot.readers(&name).collect();
    readers.sort_by_key(|(_, lag)| std::cmp::Reverse(*lag));
    let groups = readers.iter().take(MAX_ROWS).map(|(group, lag)| {
        json!({
            "name": group.group_id,
            "state": group.state,
            "members": group.members,
            "lag": lag,
        })
    });
    Ok(Json(json!({
        "name": topic.name,
        "id": topic.topic_id,
        "size_bytes": sum(|partition| partition.size_bytes),
        "tiers": TierSizes::total(&tiers).filter(|_| tiers.len() == topic.partitions.len()),
        // Compaction leaves offsets without records.
        "records": offsets.filter(|_| policy.is_some_and(|policy| !policy.value.contains("compact"))),
        "records_per_second": tenths(snapshot.topic(&name).records_per_second),
        "partitions": partitions.collect::<Vec<_>>(),
        "configs": configs.collect::<Vec<_>>(),
        "groups": groups.collect::<Vec<_>>(),
        "queues": queues.as_ref().map(|names| &names[..names.len().min(MAX_ROWS)]),
        "queue_count": queues.as_ref().map(Vec::len),
        "transactions": holdups.transactions,
        "brokers_missing": snapshot.brokers_missing,
    })))
}

/// Names a topic's queues. A failure gives `None`, so that the topic is still described.
async fn queue_names(session: &Session, snapshot: &Snapshot, topic: &str) -> Option<Vec<String>> {
    if snapshot.cluster.feature_level < FEATURE_LEVEL {
        return Some(Vec::new());
    }
    let admin = session.admin().timeout(BROKER_TIMEOUT);
    admin.tools().list_queue_names(Some(topic)).await.ok()
}

pub(super) async fn history(session: Session, PathParts(name): PathParts<String>, query: Query) -> Answer {
    let (day, snapshot) = (query.is_day()?, session.snapshot().await?);
    if !snapshot.has_topic(&name) {
        session.topic(&name).await?;
    }
    let histories = Histories::fetch(
        &session.admin(),
        &snapshot,
        DescribeHistoryRequest {
            day,
            topics: vec![name],
            groups: Vec::new(),
        },
    )
    .await;
    Ok(Json(
        json!({"records_per_second": histories.sum(|history| history.topics.first())}),
    ))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Creation {
    name: String,
    partitions: Option<u32>,
    replication_factor: Option<u32>,
    #[serde(default)]
    configs: BTreeMap<String, Value>,
}

/// Returns a config's value as text, or `None` for null.
fn config_text(name: &str, value: Value) -> Option<String> {
    match value {
        Value::Null => None,
        Value::String(text) => Some(without_unit(name, &text)),
        other => Some(other.to_string()),
    }
}

pub(super) async fn create(session: Session, Object(creation): Object<Creation>) -> Answer {
    if creation.partitions == Some(0) || creation.replication_factor == Some(0) {
        return Err(ApiError::invalid(
            "a topic needs at least one partition and one replica; omit `partitions` or \
             `replication_factor` to use the default",
        ));
    }
    let mut topic = NewTopic::new(&creation.name);
    topic = creation.partitions.into_iter().fold(topic, NewTopic::partitions);
    topic = creation
        .replication_factor
        .into_iter()
        .fold(topic, NewTopic::replication_factor);
    for (name, value) in creation
        .configs
        .into_iter()
        .filter_map(|(name, value)| Some((name.clone(), config_text(&name, value)?)))
    {
        topic = topic.config(name, value);
    }
    let created = session
        .change(async move |admin| admin.create_topic(topic).await)
        .await?;
    Ok(Json(json!({
        "name": creation.name,
        "id": created.topic_id,
        "partitions": created.partitions,
        "replication_factor": created.replication_factor,
    })))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Alteration {
    /// Null returns a config to its default.
    configs: Option<BTreeMap<String, Value>>,
    partitions: Option<u32>,
    /// True to add partitions although keys lose their order.
    #[serde(default)]
    force: bool,
}

pub(super) async fn alter(
    session: Session,
    PathParts(name): PathParts<String>,
    Object(alteration): Object<Alteration>,
) -> Answer {
    let topic = name.clone();
    match (alteration.configs, alteration.partitions) {
        (Some(configs), None) => {
            let mut change = v1::AlterTopicConfigsRequest::default();
            for (name, value) in configs {
                match config_text(&name, value) {
                    Some(value) => drop(change.set.insert(name, value)),
                    None => change.remove.push(name),
                }
            }
            session
                .change(async move |admin| admin.tools().alter_topic_configs(&topic, change).await)
                .await?;
        }
        (None, Some(total)) => add_partitions(&session, topic, total, alteration.force).await?,
        _ => {
            return Err(ApiError::invalid(
                "specify exactly one of `configs` and `partitions`",
            ));
        }
    }
    Ok(Json(json!({ "name": name })))
}

async fn add_partitions(session: &Session, topic: String, total: u32, force: bool) -> Result<(), ApiError> {
    let new = NewPartitions::increase_to(total).force(force);
    if !force {
        let admin = session.admin();
        admin.add_partitions(&topic, new.validate_only(true)).await?;
        let name = topic
            .parse()
            .map_err(|error: InvalidName| ApiError::invalid(error.to_string()))?;
        let _turn = session.limits.turns.take(&session.user, 1).await;
        if let Some(reordering) = reordering::find(&admin, &name).await {
            let text = format!("{reordering}; stop the producers until no group lags, or force the change");
            let groups = &reordering.groups[..reordering.groups.len().min(MAX_ROWS)];
            let refusal = ApiError::new(StatusCode::CONFLICT, ErrorCode::PolicyViolation, text);
            return Err(refusal.with_detail("lagging_groups", json!(groups)));
        }
    }
    session
        .change(async move |admin| admin.add_partitions(&topic, new).await)
        .await
}

pub(super) async fn delete(session: Session, PathParts(name): PathParts<String>, query: Query) -> Answer {
    query.allow(&[])?;
    let key = TopicKey::Name(name.clone());
    let deleted = session
        .change(async move |admin| admin.delete_topic(key).await)
        .await?;
    Ok(Json(
        json!({"name": name, "id": deleted.topic_id, "restorable_until": deleted.restorable_until_ms}),
    ))
}

/// Lists the topics that can be restored, the last deleted first.
pub(super) async fn deleted(session: Session, query: Query) -> Answer {
    query.allow(&["limit"])?;
    let mut topics = session.admin().list_deleted_topics().await?;
    topics.sort_by_key(|topic| std::cmp::Reverse(topic.deleted_ms));
    let rows = topics.iter().take(query.limit(100)?).map(|topic| {
        json!({
            "name": topic.name,
            "id": topic.topic_id,
            "restorable_until": topic.restorable_until_ms,
        })
    });
    Ok(Json(
        json!({"topics": rows.collect::<Vec<_>>(), "total": topics.len()}),
    ))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Restoration {
    /// Chooses among several deleted topics of one name.
    id: Option<TopicId>,
}

pub(super) async fn restore(
    session: Session,
    PathParts(name): PathParts<String>,
    Object(restoration): Object<Restoration>,
) -> Answer {
    if let Some(id) = restoration.id {
        let deleted = session.admin().list_deleted_topics().await?;
        if let Some(other) = deleted
            .iter()
            .find(|topic| topic.topic_id == id && topic.name != name)
        {
            return Err(ApiError::invalid(format!(
                "the given topic id belongs to topic {}, not to the topic in the URL",
                other.name
            )));
        }
    }
    let key = restoration.id.map_or(TopicKey::Name(name), TopicKey::Id);
    let name = session
        .change(async move |admin| admin.restore_topic(key, None).await)
        .await?;
    Ok(Json(json!({ "name": name })))
}
