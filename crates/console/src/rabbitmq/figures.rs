//! The counts and rates of queues, and their sums.

use std::time::Duration;

use serde_json::{Value, json};
use tidelog_client::admin::v1::{VhostQueue, VhostQueueFigures};
use tidelog_toolkit::admin::ExchangesExt as _;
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
    counted.filter(|all| !all.iter().any(|queue| queue.unavailable))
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
    let counted = tokio::time::timeout(limit, routing.tools().count_queues(&names)).await;
    Ok(counted.map_err(late)??)
}

pub(super) fn sum<'a>(queues: impl IntoIterator<Item = &'a VhostQueue>) -> VhostQueueFigures {
    let mut sum = VhostQueueFigures::default();
    for figures in queues.into_iter().filter_map(|queue| queue.figures) {
        add(&mut sum, figures);
    }
    sum
}

pub(super) fn add(sum: &mut VhostQueueFigures, other: VhostQueueFigures) {
    sum.available += other.available;
    sum.acquired += other.acquired;
    sum.delayed += other.delayed;
    sum.dead += other.dead;
    sum.incoming += other.incoming;
    sum.delivered += other.delivered;
    sum.accepted += other.accepted;
    sum.incoming_rate += other.incoming_rate;
    sum.delivered_rate += other.delivered_rate;
    sum.accepted_rate += other.accepted_rate;
}

/// Adds the counts to an object. No consumer can take a delayed or dead message, so `messages`
/// leaves those out, and an autoscaler starts no consumer for them.
pub(super) fn add_counts(object: &mut Value, figures: &VhostQueueFigures) {
    object["messages"] = json!(figures.available + figures.acquired);
    object["messages_ready"] = json!(figures.available);
    object["messages_unacknowledged"] = json!(figures.acquired);
    object["messages_delayed"] = json!(figures.delayed);
    object["messages_dead"] = json!(figures.dead);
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
