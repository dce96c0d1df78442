//! The counts and rates of queues, and their sums.

use std::time::Duration;

use serde_json::{Value, json};
use tidelog_client::admin::{VhostQueue, VhostQueueFigures};
use tidelog_toolkit::definitions::ROOT;

use super::error::Error;
use crate::error::ApiError;
use crate::history::tenths;
use crate::sessions::Session;

/// Begins the name of every field that has figures.
pub(super) const FIELDS: &str = "message";
/// Time for a list's figures. The listener allows 30 s for a response.
const LIST_TIMEOUT: Duration = Duration::from_secs(20);
/// Time for sums, which a response can do without.
const SUM_TIMEOUT: Duration = Duration::from_secs(3);

/// Describes these queues again, with their figures. Those that were deleted are left out.
pub(super) async fn count(session: &Session, queues: Vec<VhostQueue>) -> Result<Vec<VhostQueue>, Error> {
    count_within(LIST_TIMEOUT, session, queues).await
}

/// Like [`count`], but returns `None` if a sum would be too low, or takes long.
pub(super) async fn count_for_sums(session: &Session, queues: Vec<VhostQueue>) -> Option<Vec<VhostQueue>> {
    let counted = count_within(SUM_TIMEOUT, session, queues).await.ok();
    counted.filter(|all| !all.iter().any(|queue| queue.is_unavailable))
}

async fn count_within(
    limit: Duration,
    session: &Session,
    queues: Vec<VhostQueue>,
) -> Result<Vec<VhostQueue>, Error> {
    let names: Vec<_> = queues.into_iter().map(|queue| queue.name).collect();
    let routing = session.admin().exchanges(ROOT);
    let late = |_| {
        ApiError::unavailable(
            "the queues could not be counted in time; ask for one page, or add disable_stats=true",
        )
    };
    let counted = tokio::time::timeout(limit, routing.count_queues(&names)).await;
    Ok(counted.map_err(late)??)
}

pub(super) fn sum<'a>(queues: impl IntoIterator<Item = &'a VhostQueue>) -> VhostQueueFigures {
    let mut sum = VhostQueueFigures::default();
    for figures in queues.into_iter().filter_map(|queue| queue.figures) {
        sum += figures;
    }
    sum
}

/// Adds the counts to an object. No consumer can take a delayed or dead message, so `messages`
/// leaves those out, and an autoscaler starts no consumer for them.
pub(super) fn add_counts(object: &mut Value, figures: &VhostQueueFigures) {
    let counts = figures.counts;
    object["messages"] = json!(counts.available + counts.acquired);
    object["messages_ready"] = json!(counts.available);
    object["messages_unacknowledged"] = json!(counts.acquired);
    object["messages_delayed"] = json!(counts.delayed);
    object["messages_dead"] = json!(counts.dead);
}

pub(super) fn add_rates(object: &mut Value, figures: &VhostQueueFigures) {
    object["message_stats"] = json!({
        "publish": figures.incoming,
        "publish_details": {"rate": tenths(figures.incoming_rate)},
        "deliver_get": figures.delivered,
        "deliver_get_details": {"rate": tenths(figures.delivered_rate)},
        "ack": figures.accepted,
        "ack_details": {"rate": tenths(figures.accepted_rate)},
    });
}
