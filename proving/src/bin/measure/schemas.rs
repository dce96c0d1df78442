//! Floods a topic that checks its Avro records, and one that does not, in turns.

use std::time::{Duration, Instant};

use anyhow::Result;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tidelog_client::{Client, NewTopic, Record};
use tidelog_tests::cluster::Cluster;

use crate::process;
use crate::table::Table;

const CHECKS: [&str; 2] = ["record", "none"];
const IN_FLIGHT: usize = 20_000;
const SCHEMA: &str = r#"{"type":"record","name":"Order","fields":[
    {"name":"id","type":"long"}, {"name":"customer","type":"string"}, {"name":"coupon","type":["null","string"]},
    {"name":"lines","type":{"type":"array","items":{"type":"record","name":"Line","fields":[
        {"name":"sku","type":"string"}, {"name":"quantity","type":"int"}, {"name":"price","type":"double"}]}}}]}"#;

#[derive(Serialize, Deserialize)]
struct Order {
    id: i64,
    customer: String,
    coupon: Option<String>,
    lines: Vec<Line>,
}

#[derive(Clone, Serialize, Deserialize)]
struct Line {
    sku: String,
    quantity: i32,
    price: f64,
}

pub(crate) async fn measure(seconds: u64, rounds: u32) -> Result<()> {
    let line = Line {
        sku: "article-0123456789".to_owned(),
        quantity: 2,
        price: 19.9,
    };
    let order = Order {
        id: 1 << 40,
        customer: "customer-0123456789".to_owned(),
        coupon: Some("WINTER".to_owned()),
        lines: vec![line; 5],
    };
    let (mut table, mut size) = (Table::new(CHECKS), 0);
    for check in (0..rounds).flat_map(|_| CHECKS) {
        let cluster = Cluster::start(3).await?;
        let client = Client::builder(cluster.bootstrap()).connect().await?;
        let topic = NewTopic::new("orders").partitions(6).replication_factor(3);
        client
            .admin()
            .create_topic(topic.config("value.schema.validation", check))
            .await?;
        let value = client
            .avro("orders")
            .schema(SCHEMA)
            .build()
            .await?
            .encode(&order)?;
        size = value.len();
        let (cpu, began) = (process::cpu_time(&cluster)?, Instant::now());
        let count = flood(&client, &value, Duration::from_secs(seconds)).await?;
        table.note("records/s", check, count / began.elapsed().as_secs_f64());
        let cpu = process::cpu_time(&cluster)?.saturating_sub(cpu);
        table.note("brokers' CPU µs a record", check, cpu.as_secs_f64() * 1e6 / count);
    }
    println!("floods of {seconds} s with orders of {size} bytes; {table}");
    Ok(())
}

/// Returns the number of records that were acknowledged.
async fn flood(client: &Client, value: &Bytes, duration: Duration) -> Result<f64> {
    let (producer, began) = (client.producer().build().await?, Instant::now());
    let (mut pending, mut count) = (std::collections::VecDeque::new(), 0_u32);
    while began.elapsed() < duration {
        for _ in 0..100 {
            pending.push_back(
                producer
                    .enqueue(Record::to("orders").value(value.clone()))
                    .await?,
            );
        }
        count += 100;
        for delivery in pending.drain(..pending.len().saturating_sub(IN_FLIGHT)) {
            delivery.await?;
        }
    }
    futures::future::try_join_all(pending).await?;
    Ok(count.into())
}
