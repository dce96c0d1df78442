//! Policies. `OPERATOR` selects those of operators.

use axum::http::StatusCode;
use axum::response::IntoResponse;
use serde_json::json;
use tidelog_toolkit::admin::{ExchangesExt as _, new_policy};
use tidelog_toolkit::definitions::{PolicyEntry, policies};
use tidelog_toolkit::exchanges::arguments_from_json;

use super::call::{Call, Fields, declared};
use super::error::{Answer, Error};

pub(super) async fn list<const OPERATOR: bool>(call: Call) -> Answer {
    let _turn = call.turn().await;
    let rows = read(&call, OPERATOR).await?;
    call.listing.answer(&call.session, rows, |one| json!(one)).await
}

pub(super) async fn describe<const OPERATOR: bool>(call: Call) -> Answer {
    call.show(json!(find(&call, OPERATOR).await?.ok_or_else(Error::missing)?))
}

pub(super) async fn set<const OPERATOR: bool>(call: Call, fields: Fields) -> Answer {
    let pattern = fields.text("pattern")?;
    let pattern = pattern.ok_or_else(|| Error::invalid("a policy needs the field \"pattern\""))?;
    let mut policy = new_policy(
        call.name(),
        pattern,
        arguments_from_json(&fields.table("definition")?),
    );
    let priority = fields.read("priority", "an integer", |value| {
        i32::try_from(value.as_i64()?).ok()
    });
    policy.priority = priority?.unwrap_or(0);
    fields
        .text("apply-to")?
        .unwrap_or("all")
        .clone_into(&mut policy.apply_to);
    policy.operator = OPERATOR;
    let existed = find(&call, OPERATOR).await?.is_some();
    call.change(async move |routing| routing.tools().set_policy(&policy).await)
        .await?;
    Ok(declared(existed))
}

pub(super) async fn delete<const OPERATOR: bool>(call: Call) -> Answer {
    let (name, existed) = (call.name().to_owned(), find(&call, OPERATOR).await?.is_some());
    // A caller without the right sees no policy, and must not take 404 for a deletion.
    call.change(async move |routing| routing.tools().delete_policy(&name, OPERATOR).await)
        .await?;
    existed
        .then(|| StatusCode::NO_CONTENT.into_response())
        .ok_or_else(Error::missing)
}

async fn read(call: &Call, is_operator: bool) -> Result<Vec<PolicyEntry>, Error> {
    let mut all = policies(&call.session.admin(), call.scope()).await?;
    all.retain(|one| one.is_operator == is_operator);
    Ok(all)
}

async fn find(call: &Call, is_operator: bool) -> Result<Option<PolicyEntry>, Error> {
    let _turn = call.turn().await;
    let all = read(call, is_operator).await?;
    Ok(all.into_iter().find(|one| one.name == call.name()))
}
