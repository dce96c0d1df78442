//! Uses the stored exchanges, AMQP's messages, teams' rules and message id.

use anyhow::{Context, Result, bail, ensure};
use tidelog_amqp::Value;
use tidelog_client::{Client, ErrorCode};
use tidelog_tests::amqp::client::{AmqpClient, Login};
use tidelog_tests::amqp::methods;
use tidelog_tests::cluster::READY;
use tidelog_tests::cluster::api::Api;
use tidelog_tests::secure::ADMIN;
use tidelog_tests::steps::queues::HOUR;
use tidelog_tests::stored::{self, SHOP, StoredCluster};
use tidelog_tests::{amqp, wait};
use tidelog_toolkit::admin::AdminExt as _;

pub(super) async fn work_goes_on(stored: &StoredCluster, client: &Client) -> Result<()> {
    let admin = client.admin();
    let local_start = wait::until("the leader's figures", READY, async || {
        let (_, tiers) = admin.describe_topic_with_tiers("evicted").await?;
        Ok(tiers.get(&0).context("no tiers")?.local_start)
    });
    assert_eq!(local_start.await?, 20, "only the bucket has the first records");
    let again = client
        .producer()
        .build()
        .await?
        .send_once(stored::refund())
        .await?;
    assert!(again.is_duplicate);

    let broker = &stored.cluster.brokers()[0];
    let token = admin.tools().create_token(ADMIN, HOUR, "").await?;
    let registry = Api::of_registry(broker)?.with_token(&token.secret);
    let config = wait::until("the new token", READY, async || {
        registry.get("config/sales-value")
    });
    assert_eq!(config.await?["normalize"], true);

    let (address, token) = (amqp::address(broker)?, stored.token("eve", &[SHOP]));
    let mut shop = wait::until("the provider's keys", READY, async || {
        AmqpClient::open_in(SHOP, &address, None, Login::Password("", &token)).await
    })
    .await?;
    messages_keep_their_states(&mut shop).await?;

    // The message passes two exchanges. Its dead letter needs the rights of the owner's team.
    shop.put("tills", "order.paid", "new").await?;
    let new = shop.take("orders").await?;
    shop.call(methods::reject(new.tag)).await?;
    assert_eq!(shop.take("dead").await?.text(), "new");

    let intern = Client::builder(stored.cluster.bootstrap()).token(stored.token("ada", &[SHOP, "interns"]));
    let intern = intern.connect().await?.admin();
    intern.describe_topic("orders").await?;
    let refusal = intern
        .describe_topic("shop.orders")
        .await
        .err()
        .context("a refusal")?;
    assert_eq!(refusal.code(), Some(ErrorCode::TopicAuthorizationFailed));
    Ok(())
}

async fn messages_keep_their_states(shop: &mut AmqpClient) -> Result<()> {
    for (queue, content, is_redelivered) in [
        ("orders", methods::text("requeued"), true),
        ("orders", methods::text("ready"), false),
        ("short", methods::text("last"), false),
        ("ranked", stored::message("high", 8, "43200000"), false),
        ("ranked", stored::message("low", 1, "43200000"), false),
        ("held", methods::text("unacknowledged"), true),
    ] {
        let found = shop.take(queue).await?;
        assert_eq!(
            (&found.content.body, found.redelivered),
            (&content.body, is_redelivered)
        );
        // A redelivery gains the header `x-delivery-count`.
        ensure!(is_redelivered || found.content == content, "{found:?}");
    }
    let mut deaths = Vec::new();
    for _ in 0..4 {
        let letter = shop.take("dead").await?;
        let headers = letter.content.properties().headers.context("headers")?;
        let Some(Value::Text(reason)) = headers.get("x-first-death-reason") else {
            bail!("{letter:?} has no reason");
        };
        deaths.push(format!("{} {}", letter.text(), reason.escape_ascii()));
    }
    deaths.sort();
    assert_eq!(
        deaths,
        [
            "displaced maxlen",
            "exhausted delivery_limit",
            "expired expired",
            "rejected rejected"
        ]
    );
    for queue in ["orders", "short", "ranked", "held", "dead", "für später"] {
        assert_eq!(shop.counts(queue).await?.0, 0, "{queue}");
    }
    Ok(())
}
