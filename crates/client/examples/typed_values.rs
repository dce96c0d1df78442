//! One Rust type in Avro, Protobuf and JSON Schema, by the schemas in `examples/schemas`.
//!
//! The program adds an order to each of the topics `orders-avro`, `orders-protobuf` and
//! `orders-json`. Then it prints all their orders, whichever client wrote them.
//!
//! ```text
//! cargo run -p tidelog-client --all-features --example typed_values -- 127.0.0.1:7171
//! ```

use std::error::Error;

use serde::{Deserialize, Serialize};
use tidelog_client::typed::CodecBuilder;
use tidelog_client::{Client, ErrorCode, NewTopic, OffsetAt, Record};

#[derive(Clone, PartialEq, Serialize, Deserialize, prost::Message)]
struct Order {
    #[prost(int32, tag = "1")]
    id: i32,
    #[prost(string, tag = "2")]
    customer: String,
}

const AVRO: &str = include_str!("../../../examples/schemas/order.avsc");
const PROTOBUF: &str = include_str!("../../../examples/schemas/order.proto");
const JSON: &str = include_str!("../../../examples/schemas/order.json");

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let bootstrap = std::env::args()
        .nth(1)
        .unwrap_or_else(|| "127.0.0.1:7171".to_owned());
    let client = &Client::builder([bootstrap]).connect().await?;
    run(client, "orders-avro", |topic| client.avro(topic).schema(AVRO)).await?;
    run(client, "orders-protobuf", |topic| {
        client.protobuf(topic).schema(PROTOBUF)
    })
    .await?;
    run(client, "orders-json", |topic| client.json(topic).schema(JSON)).await
}

async fn run(
    client: &Client,
    topic: &str,
    codec: impl Fn(&str) -> CodecBuilder<Order>,
) -> Result<(), Box<dyn Error>> {
    match client.admin().create_topic(NewTopic::new(topic)).await {
        Err(error) if error.code() != Some(ErrorCode::TopicAlreadyExists) => return Err(error.into()),
        _ => {}
    }
    let orders = codec(topic).build().await?;
    let order = Order {
        id: 1,
        customer: "rust".to_owned(),
    };
    let producer = client.producer().build().await?;
    producer
        .send(Record::to(topic).value(orders.encode(&order)?))
        .await?;

    let mut consumer = client.consumer().topic(topic, OffsetAt::Earliest).build().await?;
    let ends = consumer.end_offsets().await?;
    while let Some(record) = consumer.recv_until(&ends).await? {
        println!("{topic}: {:?}", orders.decode(&record).await?);
    }
    Ok(())
}
