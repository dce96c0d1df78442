//! A service's own database.
//!
//! Groups and queues deliver every record *at least* once. After a crash they redeliver records
//! that were processed but not committed or accepted yet, so processing must be idempotent. Here,
//! as in a real database, the order's id is stored under a unique key in the same transaction as
//! its effect. A second delivery finds the id and changes nothing.
//!
//! Alternatively, store the *offset* in that transaction, and `seek` to it when partitions are
//! assigned.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use tokio::sync::watch;

/// A service's in-memory database. It stores one result (an "effect") for each order.
pub(crate) struct Database {
    name: &'static str,
    tables: Mutex<Tables>,
    /// The number of processed orders.
    orders: watch::Sender<u64>,
}

#[derive(Default)]
struct Tables {
    /// The result of each processed order. The order id acts as the database's unique key.
    effects: BTreeMap<u64, String>,
    /// Number of deliveries of orders that were already processed.
    redeliveries: u64,
}

impl Database {
    pub(crate) fn new(name: &'static str) -> Self {
        Self {
            name,
            tables: Mutex::default(),
            orders: watch::Sender::new(0),
        }
    }

    pub(crate) fn name(&self) -> &'static str {
        self.name
    }

    /// Stores the effect of an order in one transaction, unless the order was already processed. In
    /// a real database the effect would be durable when this returns.
    pub(crate) fn apply(&self, order_id: u64, effect: impl FnOnce() -> String) {
        let mut tables = self.tables.lock();
        if tables.effects.contains_key(&order_id) {
            tables.redeliveries += 1;
            return;
        }
        tables.effects.insert(order_id, effect());
        self.orders.send_replace(tables.effects.len() as u64);
    }

    /// Waits until `orders` orders have been processed.
    pub(crate) async fn wait_for_orders(&self, orders: u64) {
        // This cannot fail: the sender lives as long as `self`.
        let _ = self
            .orders
            .subscribe()
            .wait_for(|worked_off| *worked_off >= orders)
            .await;
    }

    /// Returns the number of processed orders and the number of redeliveries.
    pub(crate) fn counts(&self) -> (u64, u64) {
        let tables = self.tables.lock();
        (tables.effects.len() as u64, tables.redeliveries)
    }
}
