//! Exchanges, bindings, and the AMQP consumers of queues. Names have their vhosts' prefixes.

use axum::Json;
use axum::http::StatusCode;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::Deserialize;
use serde_json::{Map, Value, json};
use tidelog_client::admin::v1::ExchangeDescription;
use tidelog_client::admin::v1::list_bindings_request::End;
use tidelog_client::admin::{Exchanges, v1};
use tidelog_client::{Arguments, Destination, ErrorCode, Exchange, ExchangeBinding};
use tidelog_toolkit::admin::{ExchangesExt as _, encoded, non_empty};
use tidelog_toolkit::exchanges::{
    arguments_from_json, binding_json, exchange_json, parse_argument, policy_json, queue_use_json, route_json,
};

use super::Answer;
use super::input::{Object, PathParts, Query};
use super::queues::response::{MAX_LIST_BYTES, for_queue};
use super::vhosts::Vhosts;
use crate::error::ApiError;
use crate::sessions::Session;

/// Number of bindings or consumers in a response.
const PAGE_SIZE: u32 = 100;

fn routing(session: &Session) -> Exchanges {
    session.admin().exchanges("/")
}

/// Gives a missing exchange the status 404.
fn failure(error: impl Into<ApiError>) -> ApiError {
    let error: ApiError = error.into();
    if error.code == ErrorCode::ResourceNotFound {
        return error.with_status(StatusCode::NOT_FOUND);
    }
    error
}

fn page_token(query: &Query) -> Result<Option<String>, ApiError> {
    query.allow(&["after"])?;
    query.get("after")
}

pub(super) async fn list(session: Session, mut query: Query) -> Answer {
    let vhost = query.take("vhost");
    let listing = query.listing(&["name", "bindings"])?;
    let all = session.exchanges().await?;
    let mut all: Vec<_> = all.iter().collect();
    if let Some(vhost) = vhost {
        let queues = session.queues().await?;
        let vhosts = Vhosts::of(&queues);
        all.retain(|one| vhosts.is_in(&one.exchange().name, &vhost));
    }
    let figure = |one: &&ExchangeDescription| one.binding_count as f64;
    let (rows, total) = listing.apply(all.into_iter(), |one| &one.exchange().name, figure);
    let rows: Vec<_> = rows.into_iter().map(exchange_json).collect();
    Ok(Json(json!({"exchanges": rows, "total": total})))
}

pub(super) async fn policies(session: Session, query: Query) -> Answer {
    let listing = query.listing(&["name"])?;
    let all = session.policies().await?;
    let mut all: Vec<_> = all.iter().collect();
    all.sort_by_key(|one| &one.name);
    let (rows, total) = listing.apply(all.into_iter(), |one| &one.name, |_| 0.0);
    let rows: Vec<_> = rows.into_iter().map(policy_json).collect();
    Ok(Json(json!({"policies": rows, "total": total})))
}

pub(super) async fn describe(session: Session, PathParts(name): PathParts<String>, query: Query) -> Answer {
    query.allow(&[])?;
    let found = routing(&session)
        .tools()
        .describe_exchange(&name)
        .await
        .map_err(failure)?;
    Ok(Json(exchange_json(&found)))
}

pub(super) async fn bindings(session: Session, PathParts(name): PathParts<String>, query: Query) -> Answer {
    page_of_bindings(&session, End::Exchange(name.clone()), &query).await
}

pub(super) async fn bindings_of_queue(
    session: Session,
    PathParts(name): PathParts<String>,
    query: Query,
) -> Answer {
    let result = page_of_bindings(&session, End::Queue(name.clone()), &query).await;
    for_queue(&session, &name, result).await
}

async fn page_of_bindings(session: &Session, end: End, query: &Query) -> Answer {
    let token = page_token(query)?;
    let result = routing(session)
        .tools()
        .bindings_page(end, PAGE_SIZE, token.as_deref())
        .await;
    let (found, next) = result.map_err(failure)?;
    let rows: Vec<_> = found.iter().map(binding_json).collect();
    Ok(Json(json!({"bindings": rows, "next": next})))
}

pub(super) async fn consumers(session: Session, PathParts(name): PathParts<String>, query: Query) -> Answer {
    let token = page_token(&query)?;
    let result = routing(&session)
        .tools()
        .queue_use_page(&name, PAGE_SIZE, token.as_deref())
        .await;
    let found = for_queue(&session, &name, result).await?;
    let mut shown = queue_use_json(&found);
    shown["next"] = json!(non_empty(found.next_token));
    Ok(Json(shown))
}

pub(super) async fn route(session: Session, PathParts(name): PathParts<String>, query: Query) -> Answer {
    query.allow(&["key", "header"])?;
    let key = query.get::<String>("key")?.unwrap_or_default();
    let headers: Result<Arguments, String> = query.all("header").map(parse_argument).collect();
    let headers = headers.map_err(|advice| ApiError::invalid(format!("a header is invalid: {advice}")))?;
    let found = routing(&session).route(&name, &key, &headers).await;
    Ok(Json(route_json(&found.map_err(failure)?)))
}

#[derive(Deserialize, Default)]
#[serde(default, deny_unknown_fields)]
pub(super) struct NewMessage {
    vhost: String,
    key: String,
    value: Option<String>,
    value_base64: Option<String>,
    headers: Map<String, Value>,
    properties: Map<String, Value>,
}

/// With `vhost`, the exchange has its name there. Consumers see that name.
pub(super) async fn publish(
    session: Session,
    PathParts(name): PathParts<String>,
    Object(new): Object<NewMessage, MAX_LIST_BYTES>,
) -> Answer {
    let body = match (new.value, new.value_base64) {
        (Some(text), None) => text.into_bytes(),
        (None, Some(base64)) => (STANDARD.decode(base64))
            .map_err(|error| ApiError::invalid(format!("`value_base64` is not valid base64: {error}")))?,
        _ => {
            return Err(ApiError::invalid(
                "a message needs either `value` or `value_base64`",
            ));
        }
    };
    let message = v1::PublishRequest {
        key: new.key,
        body: body.into(),
        headers: encoded(arguments_from_json(&new.headers)),
        properties: encoded(arguments_from_json(&new.properties)),
        ..Default::default()
    };
    let exchange = &name;
    let is_routed = session
        .change(|admin| async move {
            admin
                .exchanges(&new.vhost)
                .tools()
                .publish(exchange, &message)
                .await
        })
        .await
        .map_err(failure)?;
    Ok(Json(json!({"name": name, "routed": is_routed})))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct NewExchange {
    name: String,
    #[serde(rename = "type")]
    kind: String,
    durable: Option<bool>,
    #[serde(default)]
    auto_delete: bool,
    #[serde(default)]
    internal: bool,
    alternate: Option<String>,
}

pub(super) async fn create(session: Session, Object(new): Object<NewExchange>) -> Answer {
    let mut exchange = Exchange::new(&new.name, new.kind);
    exchange.durable = new.durable.unwrap_or(true);
    exchange.auto_delete = new.auto_delete;
    exchange.internal = new.internal;
    exchange.alternate = new.alternate;
    session
        .change(async move |admin| admin.exchanges("/").declare(&exchange).await)
        .await?;
    Ok(Json(json!({"name": new.name})))
}

pub(super) async fn delete(session: Session, PathParts(name): PathParts<String>, query: Query) -> Answer {
    query.allow(&["if_unused"])?;
    let (exchange, if_unused) = (name.clone(), query.get::<bool>("if_unused")?.unwrap_or(false));
    session
        .change(async move |admin| {
            admin
                .exchanges("/")
                .tools()
                .delete_exchange(&exchange, if_unused)
                .await
        })
        .await?;
    Ok(Json(json!({ "name": name })))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct BindingFields {
    queue: Option<String>,
    exchange: Option<String>,
    #[serde(default)]
    key: String,
    #[serde(default)]
    arguments: Map<String, Value>,
}

impl BindingFields {
    fn with_source(self, source: &str) -> Result<ExchangeBinding, ApiError> {
        let destination = match (self.queue, self.exchange) {
            (Some(queue), None) => Destination::Queue(queue),
            (None, Some(exchange)) => Destination::Exchange(exchange),
            _ => return Err(ApiError::invalid("a binding needs either `queue` or `exchange`")),
        };
        let mut binding = ExchangeBinding::new(source, destination, self.key);
        binding.arguments = arguments_from_json(&self.arguments);
        Ok(binding)
    }
}

pub(super) async fn bind(
    session: Session,
    PathParts(name): PathParts<String>,
    Object(fields): Object<BindingFields>,
) -> Answer {
    let binding = fields.with_source(&name)?;
    session
        .change(async move |admin| admin.exchanges("/").bind(&binding).await)
        .await
        .map_err(failure)?;
    Ok(Json(json!({ "name": name })))
}

pub(super) async fn unbind(
    session: Session,
    PathParts(name): PathParts<String>,
    Object(fields): Object<BindingFields>,
) -> Answer {
    let binding = fields.with_source(&name)?;
    session
        .change(async move |admin| admin.exchanges("/").tools().unbind(&binding).await)
        .await?;
    Ok(Json(json!({ "name": name })))
}
