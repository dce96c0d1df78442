//! Vhosts, and the export of their definitions. Every vhost exists, and lists show those in use.

use std::collections::HashMap;

use axum::http::StatusCode;
use axum::response::IntoResponse;
use serde_json::{Value, json};
use tidelog_client::admin::v1::VhostQueueFigures;
use tidelog_toolkit::definitions::Definitions;

use super::call::{Call, Fields};
use super::error::{Answer, Error};
use super::{figures, listing};

/// A vhost's name, and the sums of its queues if they are known.
type Row = (String, Option<VhostQueueFigures>);

pub(super) async fn list(call: Call) -> Answer {
    let rows = rows(&call).await?;
    call.listing.answer(&call.session, rows, vhost_json).await
}

pub(super) async fn describe(call: Call) -> Answer {
    let row = rows(&call).await?.pop().ok_or_else(Error::missing)?;
    call.show(vhost_json(&row))
}

/// Lets a program that creates its vhost go on, unless it relies on a setting.
pub(super) async fn declare(_: Call, fields: Fields) -> Answer {
    let queue_type = fields.text("default_queue_type")?;
    if !matches!(queue_type, None | Some("" | "classic" | "undefined"))
        || fields.flag("tracing")?
        || fields.flag("protected_from_deletion")?
    {
        let text = "a vhost is only a prefix of names, and has no settings; leave them out, and declare \
            queues with x-queue-type";
        return Err(Error::of_kind("not_supported", text));
    }
    Ok(StatusCode::NO_CONTENT.into_response())
}

pub(super) async fn definitions(call: Call) -> Answer {
    let _turn = call.turn().await;
    let all = Definitions::export(&call.session.admin(), call.scope()).await?;
    let rows = all.entry_count();
    Ok(listing::stream(&call.session, rows, move |out| {
        Ok(serde_json::to_writer(out, &all)?)
    })
    .await)
}

async fn rows(call: &Call) -> Result<Vec<Row>, Error> {
    let (_turn, mut topology) = call.topology().await?;
    let (queues, mut sums) = (std::mem::take(&mut topology.queues), None);
    if call.listing.shows(figures::FIELDS)
        && !call.flag("disable_stats")?
        && let Some(counted) = figures::count_for_sums(&call.session, queues).await
    {
        let sums = sums.insert(HashMap::<String, VhostQueueFigures>::new());
        for queue in &counted {
            let vhost = topology.names.place_of(queue).0.to_owned();
            figures::add(sums.entry(vhost).or_default(), queue.figures.unwrap_or_default());
        }
    }
    let sum = |name: &str| Some(sums.as_ref()?.get(name).copied().unwrap_or_default());
    let root = &call.listing.root;
    let names = topology.vhosts().filter(|name| !root.hides(name));
    Ok(names
        .map(|name| (root.shown(name).to_owned(), sum(name)))
        .collect())
}

fn vhost_json((name, sums): &Row) -> Value {
    let mut shown = json!({
        "name": name,
        "description": "",
        "tags": [],
        "default_queue_type": "classic",
        "tracing": false,
    });
    if let Some(sums) = sums {
        figures::add_counts(&mut shown, sums);
        figures::add_rates(&mut shown, sums);
    }
    shown
}
