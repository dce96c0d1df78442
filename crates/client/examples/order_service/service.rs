//! A service that consumes orders, with a typical consumer loop.

use std::sync::Arc;
use std::time::Duration;

use prost::Message;
use tidelog_client::{Client, ConsumedRecord, Consumer};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use crate::database::Database;
use crate::events::OrderPlaced;
use crate::{Result, group};

/// Interval between commits of processed orders. A longer interval means fewer writes, but more
/// redeliveries after a crash.
const COMMIT_EVERY: Duration = Duration::from_millis(500);
/// Time allowed for finishing, committing and leaving the group.
const CLOSE_WITHIN: Duration = Duration::from_secs(10);

/// Processes one order. The result is stored in the service's database.
type Handler = fn(&OrderPlaced) -> String;

/// A service with its topic, its database and its handler.
pub(crate) struct Service {
    client: Client,
    topic: String,
    database: Arc<Database>,
    handler: Handler,
    has_static_members: bool,
}

/// One process of a service.
pub(crate) struct Member {
    name: String,
    stop: CancellationToken,
    task: JoinHandle<Result<u64>>,
}

/// The number of records that one member received.
pub(crate) struct Share {
    pub(crate) member: String,
    pub(crate) records: u64,
}

impl Service {
    pub(crate) fn new(client: &Client, topic: &str, database: &Arc<Database>, handler: Handler) -> Self {
        Self {
            client: client.clone(),
            topic: topic.to_owned(),
            database: Arc::clone(database),
            handler,
            has_static_members: false,
        }
    }

    /// Makes the members static. A restarted static member gets its partitions back at once,
    /// without a rebalance. The partitions of a killed dynamic member go to the other members when
    /// its session expires.
    pub(crate) fn with_static_members(mut self) -> Self {
        self.has_static_members = true;
        self
    }

    /// Starts another process of the service. The processes of a group share the topic's
    /// partitions.
    pub(crate) async fn start(&self, name: &str) -> Result<Member> {
        let mut settings = self
            .client
            .group(group(&self.topic, self.database.name()))
            .topics([&self.topic])
            // A new service begins with the first order.
            // Auto-commit covers only records that were passed to `mark`, never records that were
            // only read.
            .auto_commit_interval(COMMIT_EVERY);
        if self.has_static_members {
            settings = settings.instance_id(name);
        }
        let consumer = settings.build().await?;
        let database = Arc::clone(&self.database);
        Ok(Member::spawn(name, |stop| {
            work(consumer, database, self.handler, stop)
        }))
    }
}

impl Member {
    /// Runs `work` until its token is cancelled. It returns the number of records that it received.
    pub(crate) fn spawn<W>(name: &str, work: impl FnOnce(CancellationToken) -> W) -> Self
    where
        W: Future<Output = Result<u64>> + Send + 'static,
    {
        let stop = CancellationToken::new();
        Self {
            name: name.to_owned(),
            task: tokio::spawn(work(stop.clone())),
            stop,
        }
    }

    /// Stops a member permanently. Processed orders are committed, so none is redelivered, and a
    /// static member releases its instance id.
    pub(crate) async fn stop(self) -> Result<Share> {
        self.stop.cancel();
        let records = self.task.await??;
        Ok(Share {
            member: self.name,
            records,
        })
    }

    /// Ends a member as SIGKILL would: it neither commits nor leaves the group.
    pub(crate) async fn kill(self) {
        self.task.abort();
        // The task was aborted, which is not a failure here.
        let _ = self.task.await;
    }
}

async fn work(
    mut consumer: Consumer,
    database: Arc<Database>,
    handler: Handler,
    stop: CancellationToken,
) -> Result<u64> {
    let mut records = 0;
    while let Some(record) = stop.run_until_cancelled(consumer.recv()).await {
        let record = record?;
        let order = decode(&record)?;
        database.apply(order.order_id, || handler(&order));
        // Mark the record only after it is processed, because an order whose offset is committed is
        // not delivered again.
        consumer.mark(&record);
        records += 1;
    }
    consumer.leave(CLOSE_WITHIN).await?;
    Ok(records)
}

fn decode(record: &ConsumedRecord) -> Result<OrderPlaced> {
    let value = record.value.clone().unwrap_or_default();
    OrderPlaced::decode(value).map_err(|error| {
        let at = format!("{}@{}", record.topic_partition(), record.offset);
        format!("{at} is no OrderPlaced: {error}").into()
    })
}

/// Inventory: reserves the articles.
pub(crate) fn reserve(order: &OrderPlaced) -> String {
    let lines = order
        .lines
        .iter()
        .map(|line| format!("{} × {}", line.quantity, line.sku));
    format!("reserved {}", lines.collect::<Vec<_>>().join(", "))
}

/// Shipping: sends a parcel.
pub(crate) fn ship(order: &OrderPlaced) -> String {
    format!("a parcel of {} lines to {}", order.lines.len(), order.customer)
}
