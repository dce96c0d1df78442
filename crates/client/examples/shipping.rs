//! The README's program. It sends an order to the compose cluster, and then reads orders as a
//! member of a group. Each further instance takes a share of the partitions.

use tidelog_client::{Client, Record, Result};

#[tokio::main]
async fn main() -> Result<()> {
    let brokers = ["localhost:17171", "localhost:17271", "localhost:17371"];
    let client = Client::builder(brokers).connect().await?;
    let producer = client.producer().build().await?;
    let order = Record::to("orders").key("ada").value("order paid");
    producer.send(order).await?;

    let group = client.group("shipping").topics(["orders"]);
    let mut member = group.enable_auto_commit(true).build().await?;
    loop {
        let record = member.recv().await?;
        println!("partition {}: {:?}", record.partition, record.value);
        member.mark(&record); // Only marked records are committed.
    }
}
