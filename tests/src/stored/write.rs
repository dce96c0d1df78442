//! Lets a released program store one of everything that its feature level has.

use std::net::Ipv4Addr;
use std::time::{Duration, SystemTime};

use anyhow::{Result, ensure};
use tidelog_client::admin::PartitionIndex;
use tidelog_client::producer::Compression;
use tidelog_client::{Admin, Client, NewTopic, Record, TopicPartition};
use tidelog_toolkit::admin::{AclRule, AdminExt as _, Password, QuotaRate};
use tidelog_types::AclOperation;

use super::{BROKERS, Inventory, Manifest, StoredTopic, archive, level_4, level_5, level_6, pack, topic};
use crate::cluster::{Cluster, READY};
use crate::scenario::in_sync;
use crate::secure::ADMIN;
use crate::steps::backup::connect;
use crate::steps::bucket::wait_point;

/// The user who may read only the topic `orders`.
pub const READER: &str = "billing";
/// The password of [`READER`] and of the super user.
pub const PASSWORD: &str = "stored with the cluster";

/// Records in each batch, and batches in each call of `fill`.
const BATCH: usize = 6;
const CODECS: [Compression; 5] = [
    Compression::None,
    Compression::Gzip,
    Compression::Snappy,
    Compression::Lz4,
    Compression::Zstd,
];

/// Runs three brokers, fills them, and archives their data under the revision's name.
/// Every broker is restarted halfway and one is killed at the end, so that the archive has both
/// flushed files and logs to replay.
pub async fn write(revision: &str) -> Result<()> {
    let mut cluster = Cluster::prepare(BROKERS, false, &[])?;
    cluster.disable_sick_marks();
    cluster.start_all()?;
    cluster.wait_ready(READY).await?;
    let client = Client::builder(cluster.bootstrap()).connect().await?;
    let admin = client.admin();
    let level = admin.tools().describe_cluster().await?.feature_level.max(1);

    let forever = |name| NewTopic::new(name).partitions(3).config("retention.ms", "-1");
    let orders = forever("orders").config("max.message.bytes", "2000000");
    for new in [orders, forever("single").replication_factor(1), forever("reborn")] {
        admin.create_topic(new).await?;
    }
    fill(&client, &["orders", "single", "reborn"], 0).await?;
    admin.delete_topic_at_once("reborn").await?;
    admin.create_topic(forever("reborn")).await?;
    for id in 1..=BROKERS {
        cluster.broker(id).stop().await?;
        if level >= 4 {
            crate::sqs::serve(cluster.broker(id));
        }
        if level >= 6 {
            cluster.broker(id).serve_kafka()?;
        }
        cluster.broker(id).start()?;
        cluster.wait_ready(READY).await?;
        in_sync(&client, "orders", BROKERS, READY).await?;
    }
    fill(&client, &["orders", "single", "reborn"], 1).await?;
    let large = Record::to("orders").partition(0).value("large ".repeat(20_000));
    client.producer().build().await?.send(large).await?;
    for (group, offset) in [("billing", 7), ("billing", 11), ("größe", 3)] {
        let offsets = (0..3).map(|index| (partition("orders", index), offset + u64::from(index)));
        admin.tools().commit_group_offsets(group, offsets).await?;
    }
    let deleted = if level >= 2 {
        Some(write_level_2(&client).await?)
    } else {
        None
    };
    let token = if level >= 3 {
        Some(write_level_3(&admin).await?)
    } else {
        None
    };
    let (secrets, _open_transaction) = if level >= 4 {
        Some(level_4::write(&cluster, &client).await?).unzip()
    } else {
        (None, None)
    };
    let _consumer = if level >= 5 {
        Some(level_5::write(&mut cluster).await?)
    } else {
        None
    };
    let (_member, point_ms) = match &secrets {
        Some(secrets) if level >= 6 => Some(level_6::write(&cluster, secrets).await?).unzip(),
        _ => (None, None),
    };

    let admin = connect(&cluster).await?.admin();
    let inventory = Inventory::of(&admin, level).await?;
    let stored = inventory.topics["orders"].partitions.iter();
    let stored: usize = stored.map(|partition| partition.records.len()).sum();
    ensure!(stored == 2 * 3 * BATCH * CODECS.len() + 1, "{stored} records");
    if level >= 5 {
        wait_point(&cluster)?;
    }
    cluster.broker(3).kill()?;
    for id in 1..BROKERS {
        cluster.broker(id).stop().await?;
    }
    let manifest = Manifest {
        feature_level: level,
        stopped_seconds: SystemTime::UNIX_EPOCH.elapsed()?.as_secs(),
        inventory,
        deleted,
        token,
        secrets,
        point_ms,
    };
    pack(&cluster, &manifest, &archive(revision))
}

/// Stores topics that expire, are compacted, trimmed, extended or deleted. Returns the deleted one.
async fn write_level_2(client: &Client) -> Result<StoredTopic> {
    let admin = client.admin();
    let new = |name| NewTopic::new(name).partitions(3);
    let compacted = new("profiles").config("cleanup.policy", "compact");
    let trimmed = new("trimmed").config("retention.ms", "-1");
    for new in [compacted, trimmed, new("weekly"), new("deleted")] {
        admin.create_topic(new).await?;
    }
    fill(client, &["profiles", "trimmed", "weekly", "deleted"], 0).await?;
    fill(client, &["profiles"], 1).await?;
    let inside_a_batch = BATCH as u64 + 2;
    admin
        .delete_records([(partition("trimmed", 0), inside_a_batch)])
        .await?;
    admin.add_partitions("trimmed", 4).await?;
    let deleted = topic(&admin, "deleted").await?;
    admin.delete_topic("deleted").await?;
    Ok(deleted)
}

/// Stores users, rules, quotas, a revoked certificate and a token. Returns the token.
async fn write_level_3(admin: &Admin) -> Result<String> {
    for user in [ADMIN, READER] {
        admin
            .tools()
            .create_user(user, Password::Chosen(PASSWORD))
            .await?;
    }
    admin.tools().create_user("ada", Password::None).await?;
    let everywhere = AclRule::deny("*", AclOperation::All, "topic:*".parse()?);
    let rules = [
        AclRule::allow(READER, AclOperation::Read, "topic:orders".parse()?),
        AclRule::allow("ada", AclOperation::Read, "group:ada-*".parse()?),
        everywhere.host(Some(Ipv4Addr::new(192, 0, 2, 1).into())),
    ];
    admin.tools().add_acls(rules).await?;
    admin
        .tools()
        .set_quota("*", &[(QuotaRate::Fetch, Some(1 << 30))])
        .await?;
    admin
        .tools()
        .set_quota("ada", &[(QuotaRate::Produce, Some(1024))])
        .await?;
    let day = Duration::from_hours(24);
    let token = admin.tools().create_token(READER, day, "nightly export").await?;
    admin
        .tools()
        .revoke_certificate([7; 32], token.listing.expires_ms)
        .await?;
    Ok(token.secret)
}

/// Appends one batch of each codec to the first three partitions of each topic.
async fn fill(client: &Client, topics: &[&str], round: usize) -> Result<()> {
    for codec in CODECS {
        let builder = client.producer().linger(Duration::from_secs(10));
        let producer = builder.compression(codec).build().await?;
        let mut deliveries = Vec::new();
        for topic in topics {
            for number in 0..3 * BATCH {
                let record = Record::to(*topic)
                    .partition(number as u32 % 3)
                    .key(format!("key {number}"));
                let value = format!("{topic} {round} {codec:?} {number}");
                let record = match number / 3 {
                    0 => record,
                    1 => record.value("").null_header("null"),
                    2 => record.value(value).header("bytes", vec![0, 0xff]),
                    _ => record.value(value),
                };
                deliveries.push(producer.enqueue(record).await?);
            }
        }
        producer.flush().await?;
        futures::future::try_join_all(deliveries).await?;
    }
    Ok(())
}

fn partition(topic: &str, index: u32) -> TopicPartition {
    TopicPartition {
        topic: topic.parse().expect("the names here are valid"),
        partition: PartitionIndex(index),
    }
}
