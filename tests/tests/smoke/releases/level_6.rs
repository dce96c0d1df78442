//! Uses the stored groups, mirror, policies, stream, exchanges, subscriptions and history.

use std::collections::BTreeSet;

use anyhow::{Context, Result, ensure};
use kafka_protocol::messages::{GroupId, HeartbeatRequest};
use tidelog_amqp::Method;
use tidelog_amqp::method::Consume;
use tidelog_client::{Client, OffsetReset, Record};
use tidelog_tests::amqp::client::{AmqpClient, Login};
use tidelog_tests::amqp::methods::{self, Flag, table};
use tidelog_tests::kafka::{self, KafkaClient};
use tidelog_tests::secure::ADMIN;
use tidelog_tests::steps::backup::TIMEOUT;
use tidelog_tests::steps::mirror::words;
use tidelog_tests::stored::{
    self, CLASSIC_GROUP, CLICKS, COMMITTED, IMPORTED, LEASED_GROUP, PASSWORD, STOPPED_GROUPS, StoredCluster,
};
use tidelog_tests::{amqp, wait};
use tidelog_toolkit::admin::AdminExt as _;
use tokio::time::timeout;

pub(super) async fn work_goes_on(stored: &StoredCluster, client: &Client) -> Result<()> {
    let address = amqp::address(&stored.cluster.brokers()[0])?;
    let mut depot = AmqpClient::open(&address, None, Login::Password(IMPORTED.0, IMPORTED.1)).await?;
    queues_keep_their_rules(&mut depot).await?;
    exchanges_route_as_before(&mut depot).await?;
    stream_keeps_its_messages(&mut depot).await?;

    let tidelog = stored.program();
    for (total, is_large) in [(100, false), (101, true)] {
        let route = tidelog.ok(&words(&format!("exchange route depot-placed -H total:={total}")))?;
        let reached = ["depot-all", "depot-large"].map(|queue| route.contains(queue));
        assert_eq!(reached, [true, is_large], "{route}");
    }
    let refusal = client.producer().build().await?.send(Record::to("copied")).await;
    let refusal = refusal.err().context("a refusal")?.to_string();
    ensure!(refusal.contains("mirror"), "{refusal}");

    for group in STOPPED_GROUPS.into_iter().chain([LEASED_GROUP]) {
        gets_the_rest(client, group).await.context(group)?;
    }
    Ok(())
}

/// Checks that the stored member is still in its generation.
pub(super) async fn classic_member_goes_on(stored: &StoredCluster, client: &Client) -> Result<()> {
    let admin = client.admin();
    let member = admin.tools().describe_group(CLASSIC_GROUP).await?.members.pop();
    let heartbeat = HeartbeatRequest::default()
        .with_group_id(GroupId(CLASSIC_GROUP.into()))
        .with_generation_id(1)
        .with_member_id(member.context("a member")?.member_id.into());
    wait::until("an accepted heartbeat", TIMEOUT, async || {
        let coordinator = admin.tools().group_coordinator(CLASSIC_GROUP).await?.broker_id;
        let address = kafka::address(&stored.cluster.brokers()[coordinator as usize - 1])?;
        let mut connection = KafkaClient::connect(&address).await?;
        connection.log_in(ADMIN, PASSWORD).await?;
        let response = connection.call(3, &heartbeat).await?;
        ensure!(response.error_code == 0, "{response:?}");
        Ok(())
    })
    .await
}

/// Restores a topic from a point that is older than the bucket's newest.
pub(super) async fn history_is_readable(stored: &StoredCluster, client: &Client) -> Result<()> {
    let (admin, manifest) = (client.admin(), &stored.manifest);
    let point_ms = manifest.point_ms.context("the point's time")?;
    admin
        .tools()
        .restore_topic_from_bucket("prices", "prices-again", point_ms, false)
        .await?;
    let found = stored::topic(&admin, "prices-again").await?;
    let all = &manifest.inventory.topics["prices"].partitions[0].records;
    assert_eq!(found.partitions[0].records, all[..1]);
    Ok(())
}

/// Checks that a new member gets the records behind the commits, and all of the third partition.
async fn gets_the_rest(client: &Client, group: &str) -> Result<()> {
    let member = client.group(group).topics([CLICKS]);
    let mut member = member.auto_offset_reset(OffsetReset::Earliest).build().await?;
    let starts = [(0, COMMITTED), (1, COMMITTED), (2, 0)].into_iter();
    let rest = starts.flat_map(|(partition, start)| [(partition, start), (partition, start + 1)]);
    let (rest, mut found) = (rest.collect::<BTreeSet<_>>(), BTreeSet::new());
    while found.len() < rest.len() {
        let record = timeout(TIMEOUT, member.recv()).await??;
        found.insert((record.partition, record.offset));
    }
    assert_eq!(found, rest);
    Ok(member.close(TIMEOUT).await?)
}

async fn queues_keep_their_rules(depot: &mut AmqpClient) -> Result<()> {
    let packed = depot.take("packed").await?;
    depot.call(methods::reject(packed.tag)).await?;
    assert_eq!(depot.take("parked").await?.text(), "packed", "by its policy");

    depot.declare("late", Flag::Durable).await?;
    let mut letters = [depot.take("late").await?.text(), depot.take("late").await?.text()];
    letters.sort();
    assert_eq!(letters, ["safe", "safe-deleted"]);

    depot.publish("", "narrow", &methods::text("6 more")).await?;
    depot.until_unconfirmed(0).await?;
    assert_eq!(std::mem::take(&mut depot.inbox.nacks), 1, "10 bytes fit");
    Ok(())
}

async fn exchanges_route_as_before(depot: &mut AmqpClient) -> Result<()> {
    depot.put("spread", "ada", "hashed").await?;
    let counts = [depot.counts("left").await?.0, depot.counts("right").await?.0];
    ensure!(counts == [2, 0] || counts == [0, 2], "{counts:?}");

    depot.publish("later", "due", &stored::delayed("soon", 1)).await?;
    assert_eq!(depot.take("due").await?.text(), "soon");
    assert_eq!(depot.counts("due").await?.0, 0, "the stored message is not due");
    Ok(())
}

async fn stream_keeps_its_messages(depot: &mut AmqpClient) -> Result<()> {
    let from_first = Method::BasicConsume(Consume {
        queue: "log".to_owned(),
        arguments: table(&[("x-stream-offset", "first".into())]),
        ..Consume::default()
    });
    depot.call_all([methods::prefetch(2), from_first]).await?;
    for body in ["first", "second"] {
        assert_eq!(depot.delivery().await?.text(), body);
    }
    Ok(())
}
