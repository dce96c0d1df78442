//! Lists and changes quotas.

use axum::Json;
use serde::{Deserialize, Deserializer};
use serde_json::{Value, json};
use tidelog_client::admin::v1::UserQuota;
use tidelog_toolkit::admin::{AdminExt as _, QuotaRate};
use tidelog_toolkit::quotas;

use super::Answer;
use super::input::{Object, PathParts, Query, byte_rate};
use crate::accounts::EVERY_USER;
use crate::error::ApiError;
use crate::sessions::Session;

pub(super) async fn list(session: Session, query: Query) -> Answer {
    let listing = query.listing(&["name"])?;
    let all = session.admin().tools().list_quotas().await?;
    let (rows, total) = listing.apply(all.iter(), |quota| &quota.user, |_| 0.0);
    let rows: Vec<_> = rows.into_iter().map(shown).collect();
    Ok(Json(json!({"quotas": rows, "total": total})))
}

pub(super) async fn describe(session: Session, PathParts(user): PathParts<String>, query: Query) -> Answer {
    query.allow(&[])?;
    let all = session.admin().tools().list_quotas().await?;
    let of = |user: &str| all.iter().find(|quota| quota.user == user).map(shown);
    Ok(Json(json!({"own": of(&user), "default": of(EVERY_USER)})))
}

fn shown(quota: &UserQuota) -> Value {
    json!({
        "user": quota.user,
        "produce_bytes_per_second": quota.produce_bytes_per_second,
        "fetch_bytes_per_second": quota.fetch_bytes_per_second,
        "stored_bytes": quota.stored_bytes,
    })
}

/// Null removes a limit, and a rate that is absent stays.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Alteration {
    #[serde(default, deserialize_with = "present")]
    produce_bytes_per_second: Option<Value>,
    #[serde(default, deserialize_with = "present")]
    fetch_bytes_per_second: Option<Value>,
    #[serde(default, deserialize_with = "present")]
    stored_bytes: Option<Value>,
}

/// Keeps null apart from an absent field.
fn present<'de, D: Deserializer<'de>>(field: D) -> Result<Option<Value>, D::Error> {
    Value::deserialize(field).map(Some)
}

pub(super) async fn alter(
    session: Session,
    PathParts(user): PathParts<String>,
    Object(alteration): Object<Alteration>,
) -> Answer {
    let mut rates = Vec::new();
    for (rate, field, value) in [
        (
            QuotaRate::Produce,
            "produce_bytes_per_second",
            alteration.produce_bytes_per_second,
        ),
        (
            QuotaRate::Fetch,
            "fetch_bytes_per_second",
            alteration.fetch_bytes_per_second,
        ),
    ] {
        if let Some(value) = value {
            rates.push((rate, byte_rate(field, &value)?));
        }
    }
    let stored = alteration
        .stored_bytes
        .map(|value| byte_rate("stored_bytes", &value))
        .transpose()?;
    if rates.is_empty() && stored.is_none() {
        return Err(ApiError::invalid(
            "the request changes nothing; specify `produce_bytes_per_second`, `fetch_bytes_per_second` or \
             `stored_bytes`",
        ));
    }
    let name = user.clone();
    let receipt = session
        .change(async move |admin| quotas::alter(&admin, &name, &rates, stored.as_ref()).await)
        .await?;
    Ok(Json(json!({
        "user": user,
        "unknown_users": receipt.unknown_users,
        "lagging_brokers": receipt.lagging_brokers,
    })))
}
