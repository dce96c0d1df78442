//! Writes exactly one invoice for each order, whichever program or broker crashes.
//!
//! ```text
//! tidelog topic create orders && tidelog topic create invoices
//! cargo run -p tidelog-client --example billing -- 127.0.0.1:7171
//! ```

use std::process::ExitCode;

use tidelog_client::{Client, Record, Result};

#[tokio::main]
async fn main() -> ExitCode {
    let bootstrap = std::env::args()
        .nth(1)
        .unwrap_or_else(|| "127.0.0.1:7171".to_owned());
    let billed = async { bill(&Client::builder([bootstrap]).connect().await?).await };
    if let Err(error) = billed.await {
        eprintln!("{error}");
    }
    ExitCode::FAILURE
}

async fn bill(client: &Client) -> Result<()> {
    let group = client.group("billing").topics(["orders"]);
    let mut orders = group.build().await?;
    let mut billing = client.transactions("billing-1").consumer(&orders).build().await?;
    loop {
        let order = orders.recv().await?;
        let invoice = Record::to("invoices").value(order.value.unwrap_or_default());
        match billing.send_all([invoice]).await {
            Ok(()) => println!("billed {}-{} at {}", order.topic, order.partition, order.offset),
            Err(error) if error.is_fenced() || error.is_denied() => return Err(error),
            Err(error) => eprintln!("this order may come again: {error}"),
        }
    }
}
