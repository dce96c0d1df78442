//! Lists users and rules. The API changes neither, so that a stolen login cannot outlast its end.

use axum::Json;
use serde_json::{Value, json};
use tidelog_client::ErrorCode;
use tidelog_client::admin::v1::TokenSummary;
use tidelog_toolkit::admin::AclRule;

use super::Answer;
use super::input::{MAX_ROWS, PathParts, Query};
use crate::accounts::EVERY_USER;
use crate::error::ApiError;
use crate::sessions::Session;

pub(super) async fn list(session: Session, query: Query) -> Answer {
    let listing = query.listing(&["name"])?;
    let accounts = session.accounts().await?;
    let users = accounts.0.iter().filter(|(_, account)| account.exists);
    let (rows, total) = listing.apply(users, |(name, _)| name, |_| 0.0);
    let rows = rows.iter().map(|(name, account)| {
        json!({
            "name": name,
            "mechanisms": account.mechanisms,
            "has_imported_password": account.has_imported_password,
            "root_vhost": account.root_vhost,
            "tokens": account.tokens.len(),
            "access_keys": account.access_keys.len(),
            "rules": account.rules.len(),
        })
    });
    Ok(Json(json!({"users": rows.collect::<Vec<_>>(), "total": total})))
}

pub(super) async fn describe(session: Session, PathParts(name): PathParts<String>, query: Query) -> Answer {
    query.allow(&[])?;
    let accounts = session.accounts().await?;
    let Some(account) = accounts.0.get(&name).filter(|_| name != EVERY_USER) else {
        let names = accounts
            .0
            .keys()
            .map(String::as_str)
            .filter(|name| *name != EVERY_USER);
        return Err(ApiError::unknown(
            ErrorCode::ResourceNotFound,
            "user",
            &name,
            names,
        ));
    };
    let of_all = accounts
        .0
        .get(EVERY_USER)
        .map_or(&[][..], |all| all.rules.as_slice());
    let rules = account.rules.iter().chain(of_all).take(MAX_ROWS).map(rule);
    let credentials = |all: &[TokenSummary]| all.iter().take(MAX_ROWS).map(credential).collect::<Vec<_>>();
    let longest = [
        account.tokens.len(),
        account.access_keys.len(),
        account.rules.len() + of_all.len(),
    ];
    Ok(Json(json!({
        "name": name,
        "exists": account.exists,
        "mechanisms": account.mechanisms,
        "has_imported_password": account.has_imported_password,
        "root_vhost": account.root_vhost,
        "tokens": credentials(&account.tokens),
        "access_keys": credentials(&account.access_keys),
        "rules": rules.collect::<Vec<_>>(),
        "cut": longest.iter().any(|length| *length > MAX_ROWS),
    })))
}

pub(super) async fn rules(session: Session, query: Query) -> Answer {
    let listing = query.listing(&["name"])?;
    let accounts = session.accounts().await?;
    let all = accounts.0.values().flat_map(|account| &account.rules);
    let (rows, total) = listing.apply(
        all.map(|one| (format!("{} {}", one.user, one.resource), one)),
        |(words, _)| words,
        |_| 0.0,
    );
    let rows: Vec<_> = rows.iter().map(|(_, one)| rule(one)).collect();
    Ok(Json(json!({"rules": rows, "total": total})))
}

fn rule(rule: &AclRule) -> Value {
    json!({
        "user": rule.user,
        "permission": if rule.deny { "deny" } else { "allow" },
        "operation": rule.operation.to_string(),
        "resource": rule.resource.to_string(),
        "host": rule.host_text(),
    })
}

fn credential(listing: &TokenSummary) -> Value {
    json!({"id": listing.id, "expires": listing.expires_ms, "note": listing.note})
}
