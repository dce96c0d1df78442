//! A service that shuts down gracefully on Ctrl-C or SIGTERM.
//!
//! It reads one topic as a member of a group and writes its results to another. On the signal it
//! stops reading, waits until all results are acknowledged, commits the processed records, and
//! leaves the group, so that the other members take over at once.
//!
//! ```text
//! cargo run -p tidelog-client --example graceful_shutdown -- 127.0.0.1:7171 orders invoices
//! ```

use std::time::Duration;

use tidelog_client::{Client, Consumer, Producer, Record, Result};
use tokio_util::sync::CancellationToken;

/// Time allowed for shutdown. Supervisors wait longer than this between SIGTERM and SIGKILL.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);

#[tokio::main]
async fn main() -> Result<()> {
    let mut words = std::env::args().skip(1);
    let mut word = |default: &str| words.next().unwrap_or_else(|| default.to_owned());
    let (bootstrap, from, to) = (word("127.0.0.1:7171"), word("orders"), word("invoices"));

    let stop = on_signal();
    // A signal also ends the program while it is connecting.
    let client = tokio::select! {
        client = Client::builder([bootstrap]).client_id("invoices").connect() => client?,
        () = stop.cancelled() => return Ok(()),
    };
    let producer = client.producer().build().await?;
    let mut consumer = client.group("invoices").topics([from]).build().await?;

    let outcome = work(&mut consumer, &producer, &to, &stop).await;
    // Close the producer first. The output records must be stored before the offsets of their input
    // records are committed.
    producer.close(SHUTDOWN_TIMEOUT).await?;
    consumer.close(SHUTDOWN_TIMEOUT).await?;
    println!("everything is acknowledged and committed");
    outcome
}

/// Processes records until `stop` is cancelled. Stopping loses no record, because
/// [`Consumer::recv`] is cancel-safe.
async fn work(
    consumer: &mut Consumer,
    producer: &Producer,
    to: &str,
    stop: &CancellationToken,
) -> Result<()> {
    println!("working");
    loop {
        let record = tokio::select! {
            () = stop.cancelled() => return Ok(()),
            record = consumer.recv() => record?,
        };
        let mut invoice = Record::to(to).value(record.value.clone().unwrap_or_default());
        invoice.key.clone_from(&record.key);
        producer.send(invoice).await?;
        consumer.mark(&record);
    }
}

/// Returns a token that is cancelled by the first signal.
fn on_signal() -> CancellationToken {
    let stop = CancellationToken::new();
    let stopped = stop.clone();
    tokio::spawn(async move {
        let mut terminate = tokio::signal::unix::signal(tokio::signal::unix::SignalKind::terminate())
            .expect("a signal handler can be set");
        tokio::select! {
            _ = tokio::signal::ctrl_c() => {}
            _ = terminate.recv() => {}
        }
        stopped.cancel();
    });
    stop
}
