//! Stands for a payment provider. It is slow, refuses some first attempts, and takes the order's id
//! as an idempotency key, because a crash just after a charge delivers that order again.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tidelog_client::Failure;

use crate::database::Database;
use crate::{OrderPlaced, Result};

#[derive(Clone)]
pub(crate) struct Bank {
    database: Database,
    refused: Arc<Mutex<BTreeSet<u32>>>,
}

impl Bank {
    pub(crate) fn open(folder: &Path) -> Result<Self> {
        let table =
            "CREATE TABLE IF NOT EXISTS charges (order_id INTEGER UNIQUE, customer TEXT, cents INTEGER)";
        Ok(Self {
            database: Database::open(&folder.join("bank.db"), table)?,
            refused: Arc::default(),
        })
    }

    pub(crate) async fn charge(&self, order: OrderPlaced) -> std::result::Result<(), Failure> {
        tokio::time::sleep(Duration::from_millis((order.id % 20).into())).await;
        if order.id.is_multiple_of(97) && self.refused.lock().insert(order.id) {
            return Err("the bank is busy".into());
        }
        let sql = "INSERT INTO charges VALUES (?, ?, ?) ON CONFLICT DO NOTHING";
        let charging = self
            .database
            .call(move |db| db.execute(sql, (order.id, order.customer, order.cents)));
        charging.await.map(drop)
    }
}
