//! A deleted user holds up no reader and no worker.

use anyhow::{Result, ensure};
use tidelog_client::queue::ReceiveOptions;
use tidelog_client::{Client, NewQueue};
use tidelog_tests::cluster::READY;
use tidelog_tests::steps::transactions::{LONG, TIMEOUT, becomes, create, instance, record, text};
use tidelog_tests::{secure, wait};

/// Polls until it has locked one record, and returns its value.
async fn lock_one(client: &Client) -> Result<String> {
    let options = ReceiveOptions {
        max_messages: 1,
        lock: Some(LONG),
        ..ReceiveOptions::default()
    };
    wait::until("a record", TIMEOUT, async || {
        let got = client.admin().receive("jobs", &options).await?.messages;
        ensure!(got.len() == 1);
        Ok(text(got[0].record.value.as_deref()))
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn deleted_user_loses_its_locks_and_open_transaction() -> Result<()> {
    let mut cluster = secure::start(1, &[]).await?;
    let admin = secure::client(&cluster, secure::ADMIN).connect().await?;
    create(&admin, &["work", "orders"]).await?;
    admin
        .admin()
        .create_queue(NewQueue::new("jobs", ["work"]))
        .await?;
    let rules = [
        ("all", "topic:*"),
        ("read", "group:jobs"),
        ("write", "transactional-id:ada"),
    ];
    let password = secure::create_user(&cluster, "ada", &rules)?;
    let ada = Client::builder(cluster.bootstrap())
        .password("ada", password)
        .connect()
        .await?;
    let producer = admin.producer().build().await?;
    for (client, value) in [(&admin, "kept"), (&ada, "released")] {
        producer.send(record("work", value)).await?;
        assert_eq!(lock_one(client).await?, value);
    }
    let (mut of_ada, mut of_admin) = (instance(&ada, "ada").await?, instance(&admin, "admin").await?);
    let (mut lost, mut kept) = (of_ada.begin().await?, of_admin.begin().await?);
    lost.send(record("orders", "aborted")).await?;
    kept.send(record("orders", "kept")).await?;

    cluster.broker(1).kill()?;
    cluster.broker(1).start()?;
    cluster.wait_ready(READY).await?;
    secure::admin(&cluster).ok(&["user", "delete", "ada"])?;
    assert_eq!(lock_one(&admin).await?, "released");
    kept.commit().await?;
    becomes(&admin, "orders", &["kept"]).await
}
