//! Reserves stock exactly once without a unique key, since each offset is stored with its effect.

use std::path::Path;

use rusqlite::{Connection, OptionalExtension as _, TransactionBehavior, named_params};
use tidelog_client::consumer::{Assignment, StoredOffset};
use tidelog_client::handler::stop_signal;
use tidelog_client::{Client, Delivery, Json, Result};

use crate::OrderPlaced;
use crate::database::Database;

const TABLES: &str = "
CREATE TABLE IF NOT EXISTS reservations (order_id INTEGER, customer TEXT);
CREATE TABLE IF NOT EXISTS offsets (
    topic_id TEXT, part INTEGER, epoch BIGINT, next BIGINT, PRIMARY KEY (topic_id, part))";

/// Changes no row if the record is done already.
const ADVANCE: &str = "
INSERT INTO offsets VALUES (:topic_id, :part, :epoch, :offset + 1)
ON CONFLICT (topic_id, part) DO UPDATE SET epoch = :epoch, next = :offset + 1
WHERE (COALESCE(offsets.epoch, :epoch), offsets.next) <= (:epoch, :offset)";

pub(crate) fn open(folder: &Path) -> rusqlite::Result<Database> {
    Database::open(&folder.join("inventory.db"), TABLES)
}

pub(crate) async fn serve(client: &Client, database: Database) -> Result<()> {
    let offsets = database.clone();
    let stored = async move |at: Assignment| offsets.call(move |db| next_offset(db, &at)).await;
    let handler = async move |(at, Json(order)): (Delivery, Json<OrderPlaced>)| {
        database.call(move |db| reserve(db, &at, &order)).await
    };
    let inventory = client.group("inventory").topics(["orders"]).offsets_from(stored);
    inventory.concurrency(6).run(stop_signal(), handler).await
}

fn next_offset(db: &Connection, at: &Assignment) -> rusqlite::Result<Option<StoredOffset>> {
    let sql = "SELECT epoch, next FROM offsets WHERE topic_id = ? AND part = ?";
    let stored = db.query_row(sql, (at.topic_id.to_string(), at.partition), |row| {
        Ok(StoredOffset {
            leader_epoch: row.get(0)?,
            next: row.get::<_, i64>(1)?.cast_unsigned(),
        })
    });
    stored.optional()
}

fn reserve(db: &mut Connection, at: &Delivery, order: &OrderPlaced) -> rusqlite::Result<()> {
    let transaction = db.transaction_with_behavior(TransactionBehavior::Immediate)?;
    let (topic_id, offset) = (at.topic_id.to_string(), at.offset.cast_signed());
    let place = named_params! {
        ":topic_id": topic_id, ":part": at.partition, ":epoch": at.leader_epoch, ":offset": offset
    };
    if transaction.execute(ADVANCE, place)? == 0 {
        return transaction.rollback();
    }
    transaction.execute(
        "INSERT INTO reservations VALUES (?, ?)",
        (order.id, &order.customer),
    )?;
    transaction.commit()
}
