//! The open transactions that hold up the readers of a topic.

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::{Value, json};
use tidelog_client::admin::TopicDescription;
use tidelog_client::admin::v1::Transaction;
use tidelog_toolkit::admin::{AdminExt as _, each_partition};

use crate::sessions::Session;

/// Time that the coordinators get to list their transactions.
const TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum number of transactions that are named.
const MAX_NAMED: usize = 20;

/// The partitions of a topic whose committed readers wait, and the reason.
#[derive(Default)]
pub(super) struct Holdups {
    /// The offset at which they wait, by partition.
    pub(super) stable_offsets: BTreeMap<u32, u64>,
    /// The transactions that the caller may describe, oldest first.
    pub(super) transactions: Vec<Value>,
}

impl Holdups {
    /// Never fails, so that a topic can be shown while a coordinator is unavailable.
    pub(super) async fn find(session: &Session, topic: &TopicDescription) -> Self {
        let admin = session.admin().timeout(TIMEOUT);
        let mut stable_offsets = admin.held_up_partitions(topic).await.unwrap_or_default();
        if stable_offsets.is_empty() {
            return Self::default();
        }
        let mut listed = admin.tools().list_transactions(false).await.unwrap_or_default();
        // A transaction that has ended in between must not look like one without a coordinator.
        let later = admin.held_up_partitions(topic).await.unwrap_or_default();
        stable_offsets.retain(|partition, offset| later.get(partition) == Some(offset));
        listed.sort_by_key(|transaction| transaction.since_ms);
        let shown = |transaction: &Transaction| {
            let written = each_partition(&transaction.open).chain(each_partition(&transaction.owed));
            let numbers = written
                .filter(|(name, _)| *name == topic.name)
                .map(|(_, number)| number);
            let partitions: Vec<_> = numbers
                .filter(|number| stable_offsets.contains_key(number))
                .collect();
            (!partitions.is_empty()).then(|| {
                json!({
                    "id": transaction.transactional_id,
                    "since": transaction.since_ms,
                    "timeout_ms": transaction.timeout_ms,
                    "partitions": partitions,
                })
            })
        };
        let transactions = listed.iter().filter_map(shown).take(MAX_NAMED).collect();
        Self {
            stable_offsets,
            transactions,
        }
    }
}
