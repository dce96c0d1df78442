//! Payment, which works off the orders as a queue. A charge may be slow or fail, and that must not
//! hold up the orders behind it.

use std::sync::Arc;
use std::time::Duration;

use prost::Message as _;
use tidelog_client::{Client, ErrorCode, Message, Worker};
use tokio_util::sync::CancellationToken;

use crate::Result;
use crate::database::Database;
use crate::events::OrderPlaced;
use crate::service::Member;

/// The pause before a failed charge is tried again.
const RETRY_AFTER: Duration = Duration::from_millis(200);
/// Time allowed for giving back the prefetched orders.
const CLOSE_WITHIN: Duration = Duration::from_secs(10);

/// Starts another worker. Their number is not limited by the topic's partitions.
pub(crate) async fn start(
    client: &Client,
    queue: &str,
    database: &Arc<Database>,
    name: &str,
) -> Result<Member> {
    let worker = client.queue(queue).name(name).prefetch(16).build().await?;
    let database = Arc::clone(database);
    Ok(Member::spawn(name, |stop| work(worker, database, stop)))
}

async fn work(worker: Worker, database: Arc<Database>, stop: CancellationToken) -> Result<u64> {
    let mut records = 0;
    while let Some(message) = stop.run_until_cancelled(worker.recv()).await {
        match handle(message?, &database).await {
            // The order went to another worker meanwhile. The database's unique key copes with it.
            Err(error) if error.code() == Some(ErrorCode::InvalidRecordState) => {}
            other => other?,
        }
        records += 1;
    }
    worker.close(CLOSE_WITHIN).await?;
    Ok(records)
}

async fn handle(message: Message, database: &Database) -> tidelog_client::Result<()> {
    let order = match OrderPlaced::decode(message.value.clone().unwrap_or_default()) {
        Ok(order) => order,
        // Another attempt would not help, so the record becomes a dead letter.
        Err(error) => return message.reject(format!("not an OrderPlaced: {error}")).await,
    };
    // This stands for a bank that fails now and then.
    if order.order_id % 500 == 0 && message.delivery() == 1 {
        println!("the bank is busy, so order {} is charged later", order.order_id);
        return message
            .release_because("the bank is busy", Some(RETRY_AFTER))
            .await;
    }
    let charge = || format!("charged {} with {} cents", order.customer, order.total_cents());
    database.apply(order.order_id, charge);
    // Accept only after the effect is stored, because an accepted order is not delivered again.
    message.accept().await
}
