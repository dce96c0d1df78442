//! AMQP's virtual hosts. Brokers store none, so they are found in the queues' declarations.

use std::collections::BTreeMap;

use axum::Json;
use serde_json::json;
use tidelog_client::admin::v1::QueueSummary;
use tidelog_toolkit::admin::non_empty;

use super::Answer;
use super::input::Query;
use crate::sessions::Session;

const ROOT: &str = "/";

/// The names of the vhosts other than `/`, by their prefixes.
pub(super) struct Vhosts<'a>(BTreeMap<&'a str, &'a str>);

impl<'a> Vhosts<'a> {
    pub(super) fn of(queues: &'a [QueueSummary]) -> Self {
        let declared = queues.iter().filter_map(|queue| {
            let vhost = non_empty(queue.vhost.as_str()).filter(|vhost| *vhost != ROOT)?;
            Some((prefix_of(&queue.name), vhost))
        });
        Self(declared.collect())
    }

    /// True if the queue or exchange of this full name belongs to a vhost.
    pub(super) fn is_in(&self, name: &str, vhost: &str) -> bool {
        let own = self.0.get(prefix_of(name)).unwrap_or(&ROOT);
        // The vhost /shop is shop.
        own.strip_prefix('/').unwrap_or(own) == vhost.strip_prefix('/').unwrap_or(vhost)
    }
}

fn prefix_of(name: &str) -> &str {
    name.find('.').map_or("", |dot| &name[..=dot])
}

pub(super) async fn list(session: Session, query: Query) -> Answer {
    query.allow(&[])?;
    let queues = session.queues().await?;
    let all = [("", ROOT)].into_iter().chain(Vhosts::of(&queues).0);
    let rows: Vec<_> = all
        .map(|(prefix, name)| json!({"name": name, "prefix": prefix}))
        .collect();
    Ok(Json(json!({ "vhosts": rows })))
}
