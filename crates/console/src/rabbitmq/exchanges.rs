//! Exchanges.

use axum::http::StatusCode;
use axum::response::IntoResponse;
use serde_json::{Value, json};
use tidelog_client::Exchange;
use tidelog_toolkit::admin::ExchangesExt as _;
use tidelog_toolkit::definitions::ExchangeEntry;

use super::call::{Call, Fields, declared};
use super::error::{Answer, Error, optional};

/// Stands for the default exchange in a path.
pub(super) const DEFAULT: &str = "amq.default";

pub(super) async fn list(call: Call) -> Answer {
    let (_turn, topology) = call.topology().await?;
    let rows = topology.exchanges();
    call.listing.answer(&call.session, rows, exchange_json).await
}

pub(super) async fn describe(call: Call) -> Answer {
    if call.name() == DEFAULT {
        let [default, ..] = ExchangeEntry::built_in(call.vhost());
        return call.show(json!(default));
    }
    let found =
        optional(call.routing().tools().describe_exchange(call.name()).await)?.ok_or_else(Error::missing)?;
    call.show(exchange_json(&call.names().exchange(&found)))
}

pub(super) async fn declare(call: Call, fields: Fields) -> Answer {
    let mut exchange = Exchange::new(call.name(), fields.text("type")?.unwrap_or("direct"));
    exchange.durable = fields.flag("durable")?;
    exchange.auto_delete = fields.flag("auto_delete")?;
    exchange.internal = fields.flag("internal")?;
    let mut arguments = fields.table("arguments")?;
    if let Some(alternate) = arguments.remove("alternate-exchange") {
        let wrong = || Error::invalid("the argument alternate-exchange must be a string");
        exchange.alternate = Some(alternate.as_str().ok_or_else(wrong)?.to_owned());
    }
    // Only texts have an effect, and the cluster refuses a wrong one.
    let text = |value: Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    exchange.arguments = arguments
        .into_iter()
        .map(|(name, value)| (name, text(value)))
        .collect();
    let existed = call
        .routing()
        .tools()
        .describe_exchange(call.name())
        .await
        .is_ok();
    call.change(async move |routing| routing.declare(&exchange).await)
        .await?;
    Ok(declared(existed))
}

pub(super) async fn delete(call: Call) -> Answer {
    let (name, if_unused) = (call.name().to_owned(), call.flag("if-unused")?);
    optional(call.routing().tools().describe_exchange(&name).await)?.ok_or_else(Error::missing)?;
    call.change(async move |routing| routing.tools().delete_exchange(&name, if_unused).await)
        .await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

fn exchange_json(one: &ExchangeEntry) -> Value {
    let mut shown = json!(one);
    if let Some(policy) = &one.policy {
        shown["policy"] = json!(policy);
    }
    shown
}
