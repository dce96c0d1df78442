//! Charges 256 orders at once, and those of one customer in order.

use tidelog_client::handler::stop_signal;
use tidelog_client::{Client, Json, Result};

use crate::OrderPlaced;
use crate::bank::Bank;

pub(crate) async fn serve(client: &Client, bank: Bank) -> Result<()> {
    let charge = async move |Json(order): Json<OrderPlaced>| bank.charge(order).await;
    let payment = client.group("payment").topics(["orders"]);
    let payment = payment.concurrency(256).dead_letters("orders-dead");
    payment.run(stop_signal(), charge).await
}
