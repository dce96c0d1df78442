//! A shop whose three services read each order at their own pace.
//!
//! ```text
//!                          ┌─► payment     concurrent, in order for each customer, with retries
//! orders ──► OrderPlaced ──┼─► inventory   exact, with its offsets in its own database
//!                          └─► billing     exactly one invoice, by transactions
//! ```
//!
//! ```text
//! cargo run -p tidelog-client --example shop -- 127.0.0.1:7171 order 1 1000
//! cargo run -p tidelog-client --example shop -- 127.0.0.1:7171 serve shop-1 .
//! ```
//!
//! `order` publishes the orders with these numbers. `serve` runs all services as the instance with
//! this name, and with their databases in this folder. Start, stop or kill further instances at
//! will.

mod bank;
mod billing;
mod database;
mod inventory;
mod payment;

use std::path::Path;

use serde::{Deserialize, Serialize};
use tidelog_client::{Client, ErrorCode, NewTopic, Record};

const USAGE: &str = "usage: shop HOST:PORT order FIRST LAST | shop HOST:PORT serve NAME FOLDER";
const CUSTOMERS: u32 = 200;

type Result<T> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

#[derive(Debug, Serialize, Deserialize)]
struct OrderPlaced {
    id: u32,
    customer: String,
    cents: u32,
}

#[tokio::main]
async fn main() -> Result<()> {
    tracing_subscriber::fmt().with_writer(std::io::stderr).init();
    let words: Vec<String> = std::env::args().skip(1).collect();
    let [brokers, command, first, second] = words.as_slice() else {
        return Err(USAGE.into());
    };
    let client = Client::builder([brokers]).client_id("shop").connect().await?;
    for topic in ["orders", "invoices"] {
        let created = client
            .admin()
            .create_topic(NewTopic::new(topic).partitions(6))
            .await;
        if let Err(error) = created
            && error.code() != Some(ErrorCode::TopicAlreadyExists)
        {
            return Err(error.into());
        }
    }
    match command.as_str() {
        "order" => order(&client, first.parse()?..=second.parse()?).await,
        "serve" => serve(&client, first, Path::new(second)).await,
        _ => Err(USAGE.into()),
    }
}

async fn order(client: &Client, ids: impl Iterator<Item = u32>) -> Result<()> {
    let producer = client.producer().build().await?;
    for id in ids {
        let order = OrderPlaced {
            id,
            customer: format!("customer-{}", id % CUSTOMERS),
            cents: 100 + id % 900,
        };
        // The key keeps each customer's orders in one partition, and so in order.
        let record = Record::to("orders").key(&order.customer).json(&order)?;
        drop(producer.enqueue(record).await?);
    }
    Ok(producer.flush().await?)
}

async fn serve(client: &Client, name: &str, folder: &Path) -> Result<()> {
    let (bank, stock) = (bank::Bank::open(folder)?, inventory::open(folder)?);
    let (paid, reserved, billed) = tokio::join!(
        payment::serve(client, bank),
        inventory::serve(client, stock),
        billing::serve(client, name)
    );
    Ok(paid.and(reserved).and(billed)?)
}
