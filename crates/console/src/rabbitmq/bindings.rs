//! Bindings. As in RabbitMQ, the lists of a missing queue or exchange are empty.

use std::fmt::Write as _;

use axum::http::{StatusCode, header};
use axum::response::IntoResponse;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Map, Value, json};
use tidelog_client::admin::v1::list_bindings_request::End;
use tidelog_client::{Destination, ExchangeBinding};
use tidelog_toolkit::admin::ExchangesExt as _;
use tidelog_toolkit::definitions::{BindingEntry, Topology};
use tidelog_toolkit::exchanges::arguments_from_json;

use super::call::{Call, Fields};
use super::error::{Answer, Error, optional};
use super::exchanges::DEFAULT;

/// The bytes that RabbitMQ encodes in a key. It writes a space as a plus.
const ENCODED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'.').remove(b'-').remove(b'_');

pub(super) async fn list(call: Call) -> Answer {
    let (_turn, topology) = call.topology().await?;
    let mut all = implicit(&topology);
    all.extend(topology.bindings().await?);
    send(&call, all).await
}

pub(super) async fn from_exchange(call: Call) -> Answer {
    if call.name() == DEFAULT {
        let (_turn, topology) = call.topology().await?;
        return send(&call, implicit(&topology)).await;
    }
    let _turn = call.turn().await;
    let found = call
        .routing()
        .tools()
        .bindings(End::Exchange(call.name().to_owned()))
        .await;
    send(&call, entries(&call, found)?).await
}

pub(super) async fn to_exchange(call: Call) -> Answer {
    if call.name() == DEFAULT {
        return send(&call, Vec::new()).await;
    }
    let _turn = call.turn().await;
    let found = call.routing().tools().bindings_to_exchange(call.name()).await;
    send(&call, entries(&call, found)?).await
}

pub(super) async fn to_queue(call: Call) -> Answer {
    let _turn = call.turn().await;
    let found = call
        .routing()
        .tools()
        .bindings(End::Queue(call.name().to_owned()))
        .await;
    let mut all = vec![BindingEntry::implicit(call.vhost(), call.name())];
    all.extend(entries(&call, found)?);
    send(&call, all).await
}

pub(super) async fn between(call: Call) -> Answer {
    let _turn = call.turn().await;
    send(&call, of_both_ends(&call).await?).await
}

pub(super) async fn describe(call: Call) -> Answer {
    call.show(binding_json(&find(&call).await?))
}

pub(super) async fn bind(call: Call, fields: Fields) -> Answer {
    let (key, arguments) = (
        fields.text("routing_key")?.unwrap_or_default(),
        fields.table("arguments")?,
    );
    let binding = requested(&call, key, &arguments)?;
    call.change(async move |routing| routing.bind(&binding).await)
        .await?;
    let encode = |text: &str| utf8_percent_encode(text, ENCODED).to_string().replace("%7E", "~");
    let location = format!(
        "{}/{}",
        encode(call.name()),
        encode(&properties_key(key, &arguments))
    );
    Ok((StatusCode::CREATED, [(header::LOCATION, location)]).into_response())
}

pub(super) async fn unbind(call: Call) -> Answer {
    let found = find(&call).await?;
    let binding = requested(&call, &found.routing_key, &found.arguments)?;
    call.change(async move |routing| routing.tools().unbind(&binding).await)
        .await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

fn requested(call: &Call, key: &str, arguments: &Map<String, Value>) -> Result<ExchangeBinding, Error> {
    let destination = match call.part("kind") {
        "q" => Destination::Queue(call.name().to_owned()),
        "e" => Destination::Exchange(call.name().to_owned()),
        _ => return Err(Error::missing()),
    };
    let mut binding = ExchangeBinding::new(call.part("source"), destination, key);
    binding.arguments = arguments_from_json(arguments);
    Ok(binding)
}

/// Reads from the destination, which seldom has as many bindings as the source.
async fn of_both_ends(call: &Call) -> Result<Vec<BindingEntry>, Error> {
    let found = match call.part("kind") {
        "q" if call.part("source") == DEFAULT => {
            return Ok(vec![BindingEntry::implicit(call.vhost(), call.name())]);
        }
        "q" => {
            call.routing()
                .tools()
                .bindings(End::Queue(call.name().to_owned()))
                .await
        }
        "e" => call.routing().tools().bindings_to_exchange(call.name()).await,
        _ => return Err(Error::missing()),
    };
    let mut all = entries(call, found)?;
    all.retain(|one| one.source == call.part("source"));
    Ok(all)
}

async fn find(call: &Call) -> Result<BindingEntry, Error> {
    let _turn = call.turn().await;
    // Clients that know only the routing key send that.
    let is_named = |one: &BindingEntry| properties_key(&one.routing_key, &one.arguments) == call.part("key");
    let is_plain = |one: &BindingEntry| one.arguments.is_empty() && one.routing_key == call.part("key");
    let mut all = of_both_ends(call).await?;
    let at = all
        .iter()
        .position(is_named)
        .or_else(|| all.iter().position(is_plain));
    at.map(|at| all.swap_remove(at)).ok_or_else(Error::missing)
}

fn entries(
    call: &Call,
    found: tidelog_client::Result<Vec<ExchangeBinding>>,
) -> Result<Vec<BindingEntry>, Error> {
    let (all, names) = (optional(found)?.unwrap_or_default(), call.names());
    Ok(all.into_iter().filter_map(|one| names.binding(&one)).collect())
}

fn implicit(topology: &Topology) -> Vec<BindingEntry> {
    let places = topology.queues.iter().map(|queue| topology.names.place_of(queue));
    places
        .map(|(vhost, name)| BindingEntry::implicit(vhost, name))
        .collect()
}

async fn send(call: &Call, all: Vec<BindingEntry>) -> Answer {
    call.listing.answer(&call.session, all, binding_json).await
}

fn binding_json(one: &BindingEntry) -> Value {
    let mut shown = json!(one);
    shown["properties_key"] = json!(properties_key(&one.routing_key, &one.arguments));
    shown
}

/// Identifies a binding among those of two ends: by its key, and the FNV-1a hash of its arguments.
fn properties_key(key: &str, arguments: &Map<String, Value>) -> String {
    let mut text = utf8_percent_encode(key, ENCODED).to_string().replace("%20", "+");
    if !arguments.is_empty() {
        let hash = json!(arguments)
            .to_string()
            .bytes()
            .fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| {
                (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3)
            });
        write!(text, "~{hash:016x}").expect("writing to a string cannot fail");
    }
    if text.is_empty() { "~".to_owned() } else { text }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn properties_key_without_arguments_is_that_of_rabbitmq() {
        let keys = ["", "~", "a.#", "a b_/%é*"].map(|key| properties_key(key, &Map::new()));
        assert_eq!(keys, ["~", "%7E", "a.%23", "a+b_%2F%25%C3%A9%2A"]);
    }
}
