//! Lists and describes consumer groups.

use std::collections::BTreeMap;

use axum::Json;
use serde::Serialize;
use serde_json::json;
use tidelog_client::ErrorCode;
use tidelog_client::admin::v1::{DescribeGroupResponse, DescribeHistoryRequest};
use tidelog_toolkit::admin::{AdminExt as _, each_partition, partitions_in};
use tidelog_toolkit::lag::{self, TopicFigures, known_lag_of, lag_of, partitions_of, readable};

use super::Answer;
use super::input::{PathParts, Query};
use crate::error::ApiError;
use crate::history::{Histories, tenths};
use crate::sessions::Session;

pub(super) async fn list(session: Session, query: Query) -> Answer {
    let listing = query.listing(&["name", "lag", "members"])?;
    let snapshot = session.snapshot().await?;
    let all = snapshot.groups.iter().map(|group| (group, lag_of(group)));
    let (rows, total) = listing.apply(
        all,
        |(group, _)| &group.group_id,
        |(group, lag)| match listing.sort {
            "lag" => *lag as f64,
            _ => group.members.into(),
        },
    );
    let groups = rows.iter().map(|(group, _)| group.group_id.clone()).collect();
    let histories = Histories::fetch(
        &session.admin(),
        &snapshot,
        DescribeHistoryRequest {
            groups,
            ..DescribeHistoryRequest::default()
        },
    )
    .await;
    let rows = rows.iter().enumerate().map(|(at, (group, _))| {
        json!({
            "name": group.group_id,
            "state": group.state,
            "members": group.members,
            "lag": known_lag_of(group),
            "last_hour": histories.sum(|history| history.groups.get(at)).outline(),
        })
    });
    Ok(Json(json!({
        "groups": rows.collect::<Vec<_>>(),
        "total": total,
        "brokers_missing": snapshot.brokers_missing,
    })))
}

#[derive(Serialize)]
struct Progress<'a> {
    #[serde(flatten)]
    offsets: lag::Progress,
    member: Option<&'a str>,
}

/// Describes a group. If it does not exist, the error suggests a similar name.
pub(super) async fn find(session: &Session, name: &str) -> Result<DescribeGroupResponse, ApiError> {
    match session.admin().tools().describe_group(name).await {
        Err(error) if error.code() == Some(ErrorCode::GroupIdNotFound) => {
            let snapshot = session.snapshot().await?;
            let names = snapshot.groups.iter().map(|group| group.group_id.as_str());
            Err(ApiError::unknown(
                ErrorCode::GroupIdNotFound,
                "group",
                name,
                names,
            ))
        }
        result => Ok(result?),
    }
}

pub(super) async fn describe(session: Session, PathParts(name): PathParts<String>, query: Query) -> Answer {
    query.allow(&[])?;
    let (group, snapshot) = tokio::try_join!(find(&session, &name), session.snapshot())?;
    let bounds = readable(&session.admin(), partitions_of(&group)).await;

    let owners = group.members.iter().flat_map(|member| {
        partitions_in(&member.assigned).map(|partition| (partition, member.member_id.as_str()))
    });
    let owners: BTreeMap<_, _> = owners.collect();
    let progress = |offsets: lag::Progress| Progress {
        member: owners.get(&offsets.partition).copied(),
        offsets,
    };
    let partitions: Vec<_> = lag::progress(&group, &bounds).into_iter().map(progress).collect();
    let mut lags: BTreeMap<Option<&str>, Vec<Option<u64>>> = BTreeMap::new();
    for partition in &partitions {
        lags.entry(partition.member)
            .or_default()
            .push(partition.offsets.lag);
    }
    let members = group.members.iter().map(|member| {
        json!({
            "id": member.member_id,
            "client_id": member.client_id,
            "host": member.client_host,
            "partitions": each_partition(&member.assigned).count(),
            "lag": lag::sum(lags.get(&Some(member.member_id.as_str())).into_iter().flatten().copied()),
        })
    });
    let members: Vec<_> = members.collect();
    let mut counts: BTreeMap<&str, u32> = BTreeMap::new();
    for progress in partitions
        .iter()
        .filter(|progress| progress.offsets.committed.is_some())
    {
        *counts
            .entry(progress.offsets.partition.topic.as_str())
            .or_default() += 1;
    }
    let uncommitted = snapshot.topics.iter().filter_map(|topic| {
        let left = topic.partitions.checked_sub(*counts.get(topic.name.as_str())?)?;
        (left > 0).then(|| json!({"topic": topic.name, "partitions": left}))
    });
    let uncommitted: Vec<_> = uncommitted.collect();
    let load = snapshot.groups.iter().find(|load| load.group_id == name);
    let topics: Vec<_> = load
        .iter()
        .flat_map(|load| &load.topics)
        .map(TopicFigures::from)
        .collect();
    Ok(Json(json!({
        "name": group.group_id,
        "state": group.state,
        "lag": lag::sum(lags.values().flatten().copied()),
        "grows_since": load.and_then(|load| load.grows_since_ms),
        "growth_per_second": load.map_or(0.0, |load| tenths(load.growth_per_second)),
        "oldest_unread": topics.iter().filter_map(|topic| topic.oldest_appended).min(),
        "topics": topics,
        "uncommitted": uncommitted,
        "members": members,
        "partitions": partitions,
    })))
}

/// Deletes a group without members, and its offsets.
pub(super) async fn delete(session: Session, PathParts(name): PathParts<String>, query: Query) -> Answer {
    query.allow(&[])?;
    let group = find(&session, &name).await?.group_id;
    session
        .change(async move |admin| admin.delete_group(&group).await)
        .await?;
    Ok(Json(json!({ "name": name })))
}

pub(super) async fn history(session: Session, PathParts(name): PathParts<String>, query: Query) -> Answer {
    let (day, snapshot) = (query.is_day()?, session.snapshot().await?);
    if !snapshot.groups.iter().any(|group| group.group_id == name) {
        find(&session, &name).await?;
    }
    let lag = Histories::lag(&session.admin(), &snapshot, name, day).await;
    Ok(Json(json!({ "lag": lag })))
}
