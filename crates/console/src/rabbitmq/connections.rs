//! AMQP's connections.

use std::net::SocketAddr;

use serde_json::{Value, json};
use tidelog_toolkit::admin::AdminExt as _;
use tidelog_types::ConnectionListing;

use super::call::Call;
use super::error::{Answer, Error};
use super::node::node_name;

pub(super) async fn list(call: Call) -> Answer {
    let _turn = call.turn().await;
    let (all, now_ms) = (open(&call).await?, crate::state::now_ms().unsigned_abs());
    let render = move |one: &ConnectionListing| connection_json(one, now_ms);
    call.listing.answer(&call.session, all, render).await
}

pub(super) async fn describe(call: Call) -> Answer {
    let _turn = call.turn().await;
    let found = open(&call)
        .await?
        .into_iter()
        .find(|one| name_of(one) == call.name());
    call.show(connection_json(
        &found.ok_or_else(Error::missing)?,
        crate::state::now_ms().unsigned_abs(),
    ))
}

/// Returns the open AMQP connections at the brokers that respond.
pub(super) async fn open(call: &Call) -> Result<Vec<ConnectionListing>, Error> {
    let lists = call.session.admin().tools().list_connections().await?;
    let is_shown = |one: &ConnectionListing| {
        let vhost = one.vhost.as_deref();
        vhost.is_some_and(|vhost| call.scope().is_none_or(|chosen| chosen == vhost))
    };
    Ok(lists.into_values().flatten().flatten().filter(is_shown).collect())
}

/// Ends with the id that `tidelog connection close` takes.
fn name_of(one: &ConnectionListing) -> String {
    format!("{} -> {}", one.address, one.id)
}

fn connection_json(one: &ConnectionListing, now_ms: u64) -> Value {
    let peer = one.address.parse::<SocketAddr>().ok();
    json!({
        "name": name_of(one),
        "node": node_name(one.broker),
        "vhost": one.vhost,
        "user": one.user.as_deref().unwrap_or_default(),
        "user_provided_name": one.client,
        "client_properties": {"connection_name": one.client},
        "protocol": "AMQP 0-9-1",
        "type": "network",
        "peer_host": peer.map(|peer| peer.ip().to_string()),
        "peer_port": peer.map(|peer| peer.port()),
        "channels": one.channel_count,
        "connected_at": now_ms.saturating_sub(one.age_ms),
        "recv_oct": one.received_bytes,
        "send_oct": one.sent_bytes,
    })
}
