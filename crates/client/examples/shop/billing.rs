//! Writes exactly one invoice for each order, whichever program or broker crashes.

use tidelog_client::handler::stop_signal;
use tidelog_client::{Client, Json, Record, Result};

use crate::OrderPlaced;

pub(crate) async fn serve(client: &Client, instance: &str) -> Result<()> {
    let bill = async |Json(order): Json<OrderPlaced>| {
        Ok([Record::to("invoices").key(&order.customer).json(&order)?])
    };
    let billing = client.group("billing").topics(["orders"]).concurrency(16);
    billing.run_transactional(instance, stop_signal(), bill).await
}
