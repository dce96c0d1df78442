//! A group's offsets in transactions.

use anyhow::{Result, ensure};
use tidelog_client::{Client, Consumer, ErrorCode, OffsetReset};
use tidelog_tests::steps::transactions::{LONG, TIMEOUT, becomes, code, instance, record, start, text};
use tidelog_tests::wait;
use tokio::time::timeout;

async fn member(client: &Client, reset: OffsetReset) -> Result<Consumer> {
    Ok(client
        .group("billing")
        .topics(["orders"])
        .auto_offset_reset(reset)
        .build()
        .await?)
}

async fn next(consumer: &mut Consumer) -> Result<String> {
    Ok(text(timeout(TIMEOUT, consumer.recv()).await??.value.as_deref()))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn records_of_a_failed_transaction_come_again() -> Result<()> {
    let (_cluster, client) = start(1, &["orders", "invoices"]).await?;
    let mut shop = instance(&client, "shop").await?;
    shop.send_all([record("orders", "before")]).await?;
    becomes(&client, "orders", &["before"]).await?;
    // The group has no offset to go back to, and must not go to the new end.
    let mut orders = member(&client, OffsetReset::Latest).await?;
    let mut billing = client
        .transactions("billing")
        .timeout(LONG)
        .consumer(&orders)
        .build()
        .await?;
    let partition = client.partitions("orders").await?.remove(0);
    let reaches = async |orders: &Consumer, offset| {
        wait::until("the position", TIMEOUT, async || {
            ensure!(orders.position(&partition) == Some(offset));
            Ok(())
        })
        .await
    };
    reaches(&orders, 2).await?;
    shop.send_all(["1", "2", "3"].map(|order| record("orders", order)))
        .await?;

    assert_eq!(next(&mut orders).await?, "1");
    let mut dropped = billing.begin().await?;
    dropped.send(record("invoices", "dropped")).await?;
    drop(dropped);
    assert_eq!(next(&mut orders).await?, "1");
    billing.send_all([record("invoices", "1")]).await?;
    assert_eq!([next(&mut orders).await?, next(&mut orders).await?], ["2", "3"]);
    billing.begin().await?.abort().await?;
    let again = [orders.recv().await?, orders.recv().await?];
    assert_eq!(
        again.each_ref().map(|order| text(order.value.as_deref())),
        ["2", "3"]
    );
    reaches(&orders, 6).await?;
    let mut both = billing.begin().await?;
    both.covers_all(&again);
    both.send(record("invoices", "2 and 3")).await?;
    both.commit().await?;
    becomes(&client, "invoices", &["1", "2 and 3"]).await?;
    ensure!(
        orders
            .commit()
            .await
            .is_err_and(|error| error.message().contains("transaction"))
    );
    wait::until("an offset behind the marker", TIMEOUT, async || {
        let committed = client.admin().group_offsets("billing").await?;
        ensure!(committed.iter().map(|one| one.offset).eq([6]), "{committed:?}");
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn member_that_lost_its_partition_commits_nothing() -> Result<()> {
    let (_cluster, client) = start(1, &["orders", "invoices"]).await?;
    client
        .producer()
        .build()
        .await?
        .send(record("orders", "1"))
        .await?;
    let mut first = member(&client, OffsetReset::Earliest).await?;
    let mut slow = client
        .transactions("slow")
        .timeout(LONG)
        .consumer(&first)
        .build()
        .await?;
    assert_eq!(next(&mut first).await?, "1");
    let mut stale = slow.begin().await?;
    stale.send(record("invoices", "stale")).await?;
    first.close(TIMEOUT).await?;

    let mut second = member(&client, OffsetReset::Earliest).await?;
    let mut quick = client
        .transactions("quick")
        .timeout(LONG)
        .consumer(&second)
        .build()
        .await?;
    assert_eq!(next(&mut second).await?, "1");
    quick.send_all([record("invoices", "1")]).await?;
    assert_eq!(code(stale.commit().await), Some(ErrorCode::FencedMemberEpoch));
    becomes(&client, "invoices", &["1"]).await
}
