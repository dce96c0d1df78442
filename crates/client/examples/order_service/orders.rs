//! The order service: it publishes orders, and does not wait for the services that read them.

use std::time::Duration;

use prost::Message;
use tidelog_client::{Client, Record};

use crate::Result;
use crate::events::{OrderLine, OrderPlaced};

/// The number of orders.
pub(crate) const ORDERS: u64 = 3_000;
/// The time between two orders.
const PACE: Duration = Duration::from_millis(2);
/// The number of customers.
const CUSTOMERS: u64 = 97;

/// Publishes all orders, and waits until each is on stable storage on enough brokers. Returns the
/// number of orders.
pub(crate) async fn publish(client: Client, topic: String) -> Result<u64> {
    let producer = client.producer().build().await?;
    let mut pace = tokio::time::interval(PACE);
    let mut deliveries = Vec::new();
    for order_id in 1..=ORDERS {
        pace.tick().await;
        let order = order(order_id);
        let record = Record::to(topic.as_str())
            .key(order.customer.clone())
            .value(order.encode_to_vec())
            .header("type", "OrderPlaced");
        // Waits only if the client's buffer is full. The acknowledgement comes later.
        deliveries.push(producer.enqueue(record).await?);
    }
    for delivery in deliveries {
        delivery.await?;
    }
    producer.close(Duration::from_secs(10)).await?;
    Ok(ORDERS)
}

fn order(order_id: u64) -> OrderPlaced {
    let line = |index: u64| OrderLine {
        sku: format!("sku-{}", (order_id * 7 + index) % 50),
        quantity: 1 + (order_id % 3) as u32,
        unit_price_cents: 250 + 10 * (order_id % 40),
    };
    OrderPlaced {
        order_id,
        customer: format!("customer-{}", order_id % CUSTOMERS),
        lines: (0..=order_id % 2).map(line).collect(),
    }
}
