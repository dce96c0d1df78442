//! Lists and closes clients' connections.

use std::collections::BTreeMap;

use axum::Json;
use serde_json::json;
use tidelog_toolkit::admin::AdminExt as _;
use tidelog_types::ConnectionListing;

use super::Answer;
use super::input::{PathParts, Query};
use crate::sessions::Session;

/// Maximum number of users whose connections are counted.
const MAX_USERS: usize = 5;

pub(super) async fn list(session: Session, query: Query) -> Answer {
    let listing = query.listing(&["name", "age", "traffic"])?;
    let lists = session.admin().tools().list_connections().await?;
    let missing: Vec<_> = lists
        .iter()
        .filter(|(_, list)| list.is_err())
        .map(|(broker, _)| broker)
        .collect();
    let all = lists.values().flatten().flatten();
    let name = |one: &ConnectionListing| {
        [
            one.user.as_deref().unwrap_or_default(),
            &one.protocol,
            &one.client,
            &one.address,
            &one.id,
        ]
        .join(" ")
    };
    let mut named: Vec<_> = all.clone().map(|one| (name(one), one)).collect();
    named.sort_by(|a, b| a.0.cmp(&b.0));
    let (rows, total) = listing.apply(
        named.into_iter(),
        |(name, _)| name,
        |(_, one)| match listing.sort {
            "age" => one.age_ms as f64,
            _ => (one.received_bytes + one.sent_bytes) as f64,
        },
    );
    let mut counts = BTreeMap::<_, usize>::new();
    for user in all.filter_map(|one| one.user.as_ref()) {
        *counts.entry(user).or_default() += 1;
    }
    let mut counts = Vec::from_iter(counts);
    counts.sort_by_key(|(_, count)| std::cmp::Reverse(*count));
    let users: Vec<_> = counts
        .iter()
        .take(MAX_USERS)
        .map(|(name, count)| json!({"name": name, "connections": count}))
        .collect();
    let rows: Vec<_> = rows.into_iter().map(|(_, one)| one).collect();
    Ok(Json(
        json!({"connections": rows, "total": total, "users": users, "brokers_missing": missing}),
    ))
}

pub(super) async fn close(session: Session, PathParts(id): PathParts<String>, query: Query) -> Answer {
    query.allow(&[])?;
    let closed = session
        .change(async move |admin| admin.tools().close_connections(&[id]).await)
        .await?;
    Ok(Json(json!({"closed": closed})))
}
