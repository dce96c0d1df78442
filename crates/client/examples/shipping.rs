//! The README's program. It sends an order to the compose cluster, and then handles orders as a
//! member of a group. Each further instance takes a share of the partitions.

use tidelog_client::{Client, Delivery, Record, Result, handler::stop_signal};

#[tokio::main]
async fn main() -> Result<()> {
    let brokers = ["localhost:17171", "localhost:17271", "localhost:17371"];
    let client = Client::builder(brokers).connect().await?;
    let producer = client.producer().build().await?;
    let order = Record::to("orders").key("ada").value("order paid");
    producer.send(order).await?;

    let ship = async |order: Delivery| {
        println!("partition {}: {:?}", order.partition, order.value);
        Ok(()) // After an error or a crash, the order comes again.
    };
    // 64 orders run at once, and those of one key in order.
    let shipping = client.group("shipping").topics(["orders"]).concurrency(64);
    shipping.run(stop_signal(), ship).await
}
