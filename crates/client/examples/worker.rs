//! The example program from `docs/using/rust-client.md`. It publishes an event, and then consumes
//! the topic until Ctrl-C.
//!
//! ```text
//! cargo run -p tidelog-client --example worker -- 127.0.0.1:7171
//! ```

use std::time::Duration;

use tidelog_client::{Client, ErrorCode, NewTopic, Record, Result};

#[tokio::main]
async fn main() -> Result<()> {
    // Print the client's log messages. They explain why a call is waiting.
    tracing_subscriber::fmt().with_writer(std::io::stderr).init();
    let bootstrap = std::env::args()
        .nth(1)
        .unwrap_or_else(|| "127.0.0.1:7171".to_owned());
    println!("connecting to {bootstrap}");
    let client = Client::builder([bootstrap])
        .client_id("billing")
        .connect()
        .await?;
    let made = client.admin().create_topic(NewTopic::new("payments")).await;
    if let Err(error) = made
        && error.code() != Some(ErrorCode::TopicAlreadyExists)
    {
        return Err(error);
    }

    let producer = client.producer().build().await?;
    let stored = producer
        .send(Record::to("payments").key("ada").value("12.50"))
        .await?;
    println!(
        "stored in partition {} at offset {}",
        stored.partition, stored.offset
    );

    let mut worker = client
        .group("invoices")
        .topics(["payments"])
        .enable_auto_commit(true)
        .build()
        .await?;
    println!("waiting for records; a worker that was killed keeps its partitions for 3 s");
    loop {
        let record = tokio::select! {
            record = worker.recv() => record?,
            _ = tokio::signal::ctrl_c() => break,
        };
        println!("invoice for {:?}: {:?}", record.key, record.value);
        // Marked records are committed every five seconds. A record whose processing failed is not
        // marked, so it comes again after a restart or a rebalance. Commits stop before it.
        worker.mark(&record);
    }
    println!("committing, and handing the partitions on");
    worker.close(Duration::from_secs(5)).await
}
