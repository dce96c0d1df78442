//! The order service changes its event. `OrderPlaced` gains a field, and old and new services read
//! each other's records. A change that would break a consumer is refused before any is written.
//!
//! ```text
//! cargo run -p tidelog-client --features avro --example order_schemas -- 127.0.0.1:7171
//! ```

use std::error::Error;

use serde::{Deserialize, Serialize};
use tidelog_client::{Client, ErrorCode, NewTopic, OffsetAt, Record};

const TOPIC: &str = "order-schemas-orders";

/// The event as the first release of all services knows it.
#[derive(Debug, Serialize, Deserialize)]
struct OldOrderPlaced {
    order_id: i64,
    customer: String,
}

#[derive(Debug, Serialize, Deserialize)]
struct OrderPlaced {
    order_id: i64,
    customer: String,
    /// Older records lack it.
    #[serde(default)]
    coupon: Option<String>,
}

/// Returns the schema of the first release, with further fields.
fn schema(further: &str) -> String {
    let first = r#"{"name": "order_id", "type": "long"}, {"name": "customer", "type": "string"}"#;
    format!(r#"{{"type": "record", "name": "OrderPlaced", "fields": [{first}{further}]}}"#)
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let bootstrap = std::env::args()
        .nth(1)
        .unwrap_or_else(|| "127.0.0.1:7171".to_owned());
    let client = Client::builder([bootstrap]).connect().await?;
    let admin = client.admin();
    admin.create_topic(NewTopic::new(TOPIC).partitions(1)).await?;
    let outcome = run(&client).await;
    admin.delete_topic(TOPIC).await?;
    outcome?;
    admin
        .delete_schemas(&format!("{TOPIC}-value"), None, false)
        .await?;
    Ok(())
}

async fn run(client: &Client) -> Result<(), Box<dyn Error>> {
    let producer = client.producer().build().await?;
    let old = client.avro(TOPIC).schema(schema("")).build().await?;
    let first = OldOrderPlaced {
        order_id: 1,
        customer: "ada".to_owned(),
    };
    producer
        .send(Record::to(TOPIC).value(old.encode(&first)?))
        .await?;

    let coupon = r#", {"name": "coupon", "type": ["null", "string"], "default": null}"#;
    let new = client.avro(TOPIC).schema(schema(coupon)).build().await?;
    let second = OrderPlaced {
        order_id: 2,
        customer: "bob".to_owned(),
        coupon: Some("WINTER".to_owned()),
    };
    producer
        .send(Record::to(TOPIC).value(new.encode(&second)?))
        .await?;

    let mut consumer = client.consumer().topic(TOPIC, OffsetAt::Earliest).build().await?;
    let ends = consumer.end_offsets().await?;
    while let Some(record) = consumer.recv_until(&ends).await? {
        println!("the old inventory reads {:?}", old.decode(&record).await?);
        println!("the new payment reads {:?}", new.decode(&record).await?);
    }

    let currency = r#", {"name": "currency", "type": "string"}"#;
    match client
        .avro::<OrderPlaced>(TOPIC)
        .schema(schema(currency))
        .build()
        .await
    {
        Err(error) if error.code() == Some(ErrorCode::IncompatibleSchema) => println!("refused: {error}"),
        other => return Err(format!("a field without a default should be refused: {other:?}").into()),
    }
    Ok(())
}
