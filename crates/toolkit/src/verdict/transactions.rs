//! Finds the transactions that no coordinator will end, and the queues that wait for them.

use std::time::Duration;

use tidelog_client::admin::v1::{DescribeClusterResponse, HangingTransaction, QueueSummary};
use tidelog_client::{Admin, ErrorKind};
use tidelog_types::Printable;

use super::{HealthFinding, MAX_NAMES, first_names, sentence};
use crate::FindingKind;
use crate::admin::AdminExt as _;

/// The first feature level that has transactions.
const FEATURE_LEVEL: u32 = 4;
/// Timeout of each request.
const TIMEOUT: Duration = Duration::from_secs(3);

/// Returns an error for each of the first partitions in which a transaction hangs, or a warning if
/// the brokers cannot tell. The caller needs the right to describe the cluster.
pub async fn findings(admin: &Admin, cluster: &DescribeClusterResponse) -> Vec<HealthFinding> {
    if cluster.feature_level < FEATURE_LEVEL {
        return Vec::new();
    }
    let admin = admin.clone().timeout(TIMEOUT);
    let mut hanging = match admin.tools().list_hanging_transactions().await {
        Ok(hanging) if hanging.is_empty() => return Vec::new(),
        Ok(hanging) => hanging,
        Err(error) if error.kind() == ErrorKind::Unsupported => return Vec::new(),
        Err(error) => return vec![not_checked(error.message())],
    };
    // The oldest transaction of a partition comes first, and is the one that readers wait for.
    hanging.dedup_by(|next, kept| (&next.topic, next.partition) == (&kept.topic, kept.partition));
    let queues = admin.tools().list_queues(None).await.unwrap_or_default();
    let mut found: Vec<_> = hanging
        .iter()
        .take(MAX_NAMES)
        .map(|one| hangs(one, &queues))
        .collect();
    if hanging.len() > MAX_NAMES {
        let title = format!("Transactions hang in {} partitions", hanging.len());
        let action = "see `tidelog transaction list --hanging`";
        let brief = format!("{}; {action}", title.to_lowercase());
        found.push(
            HealthFinding::warning(
                FindingKind::TransactionHangs,
                title,
                "Only the first are named here.",
                sentence(action),
            )
            .error(brief),
        );
    }
    found
}

fn hangs(hanging: &HangingTransaction, queues: &[QueueSummary]) -> HealthFinding {
    let (partition, offset) = (
        format!("{}-{}", hanging.topic, hanging.partition),
        hanging.first_offset,
    );
    let held_up = queues
        .iter()
        .filter(|queue| queue.topics.contains(&hanging.topic));
    let names = held_up
        .clone()
        .map(|queue| format!("queue \"{}\"", Printable(&queue.name)));
    let queues = first_names(names, held_up.count()).map(|names| format!(", including {names}"));
    let effect = format!(
        "committed readers wait at offset {offset}{}",
        queues.unwrap_or_default()
    );
    let action = format!("abort its records there with `tidelog transaction abort --hanging {partition}`");
    let title = format!("A transaction hangs in {partition}");
    HealthFinding::warning(
        FindingKind::TransactionHangs,
        title,
        sentence(&effect),
        sentence(&action),
    )
    .error(format!("a transaction hangs in {partition} ({effect}; {action})"))
}

fn not_checked(why: &str) -> HealthFinding {
    HealthFinding {
        brief: format!("the transactions were not checked: {why}"),
        ..HealthFinding::warning(
            FindingKind::TransactionsNotChecked,
            "The transactions were not checked".to_owned(),
            sentence(why),
            "If this lasts, run `tidelog transaction list --hanging`.",
        )
    }
}
