//! Stores and lists the features of level 4: queues, schemas, access keys and transactions.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde::{Deserialize, Serialize};
use serde_json::json;
use tidelog_client::admin::v1::NewSchema;
use tidelog_client::admin::{SchemaFormat, v1};
use tidelog_client::queue::{Acknowledgement, Outcome, ReceiveOptions};
use tidelog_client::transaction::TransactionalProducer;
use tidelog_client::{Admin, Client, NewQueue, NewTopic, Record};
use tidelog_toolkit::admin::{AdminExt as _, non_empty};

use crate::cluster::{Cluster, READY};
use crate::secure::ADMIN;
use crate::sqs::client::{SqsClient, url};
use crate::wait;

/// The keys of the records of the topic `jobs`. Each names the record's state in the queue `work`.
const JOBS: [&str; 8] = [
    "done",
    "retried",
    "dead",
    "discarded",
    "delayed",
    "locked",
    "locked",
    "available",
];
const LOCK: Duration = Duration::from_hours(12);

/// The secrets that clients of the stored cluster held.
#[derive(Debug, Serialize, Deserialize)]
pub struct ClientSecrets {
    /// The id and the secret of an access key of the super user.
    pub access_key: (String, String),
    /// The receipt of offset 5 in the queue `work`.
    pub receipt: String,
}

/// Stores everything. The returned producer has an open transaction.
pub(super) async fn write(
    cluster: &Cluster,
    client: &Client,
) -> Result<(ClientSecrets, TransactionalProducer)> {
    let admin = client.admin();
    for name in ["jobs", "letters", "ledger"] {
        let new = NewTopic::new(name).partitions(1).config("retention.ms", "-1");
        admin.create_topic(new).await?;
    }
    let receipt = write_queues(client).await?;
    write_fifo_queue(&SqsClient::of(cluster)?).await?;
    write_schemas(&admin).await?;
    let key = admin
        .tools()
        .create_access_key(ADMIN, Duration::from_hours(24), "workers")
        .await?;
    let access_key = (key.listing.id, key.secret);
    Ok((
        ClientSecrets { access_key, receipt },
        write_transactions(client).await?,
    ))
}

/// Returns the receipt of the record that stays locked.
async fn write_queues(client: &Client) -> Result<String> {
    let (admin, new) = (client.admin(), |name| NewQueue::new(name, ["jobs"]));
    let routed = new("routed")
        .config("share.filter.subjects", "job.locked")
        .config("share.priority.max", "9")
        .config("share.fair", "key");
    let expired = new("expired").config("share.message.ttl.ms", "1");
    for queue in [
        new("work").config("share.order", "key"),
        new("failing").dead_letters("letters"),
        new("purged"),
        routed,
        expired,
    ] {
        admin.create_queue(queue).await?;
    }
    let producer = client.producer().build().await?;
    for job in JOBS {
        let record = Record::to("jobs").key(job).value(job);
        producer
            .send(record.header("tidelog.subject", format!("job.{job}")))
            .await?;
    }
    admin.tools().purge_queue("purged").await?;
    let reason = || "no funds".to_owned();
    let release = |delay| Outcome::Release {
        delay,
        reason: reason(),
    };
    let reject = || Outcome::Reject { reason: reason() };
    for outcome in [
        Outcome::Accept,
        release(None),
        Outcome::Accept,
        reject(),
        reject(),
        release(Some(LOCK)),
    ] {
        work(&admin, "work", outcome).await?;
    }
    let discard = v1::RedriveRequest {
        only: vec![position(3)],
        discard: true,
        ..v1::RedriveRequest::default()
    };
    ensure!(
        admin
            .tools()
            .dead_letters("work")
            .redrive(&discard, |_| ())
            .await?
            .changed
            == 1
    );
    for _ in JOBS {
        work(&admin, "failing", reject()).await?;
    }
    wait::until("all deaths and copies", READY, async || {
        for (queue, dead) in [("failing", 0), ("expired", JOBS.len() as u64)] {
            let counts = admin.tools().queue_summary(queue).await?.counts;
            ensure!(
                counts.is_some_and(|counts| counts.dead == dead),
                "{queue}: {counts:?}"
            );
        }
        Ok(())
    })
    .await?;
    work(&admin, "work", Outcome::Renew { lock: Some(LOCK) }).await
}

/// Gives a queue's next record this outcome, and returns its receipt.
async fn work(admin: &Admin, queue: &str, outcome: Outcome) -> Result<String> {
    let options = ReceiveOptions {
        wait: ReceiveOptions::MAX_WAIT,
        ..ReceiveOptions::default()
    };
    let message = admin.receive(queue, &options).await?.messages.pop();
    let receipt = message.context("the queue is empty")?.receipt;
    let all = [Acknowledgement {
        receipt: receipt.clone(),
        outcome,
    }];
    admin.acknowledge(None, &all).await?.remove(0)?;
    Ok(receipt)
}

const fn position(offset: u64) -> v1::RecordPosition {
    v1::RecordPosition {
        topic: String::new(),
        partition: 0,
        offset,
    }
}

async fn write_fifo_queue(sqs: &SqsClient) -> Result<()> {
    let attributes = json!({"FifoQueue": "true", "ContentBasedDeduplication": "true"});
    let queue = json!({"QueueName": "mail.fifo", "Attributes": attributes, "tags": {"team": "mail"}});
    sqs.call("CreateQueue", &queue).await?;
    let message = json!({"QueueUrl": url("mail.fifo"), "MessageBody": "welcome", "MessageGroupId": "ada"});
    sqs.call("SendMessage", &message).await.map(drop)
}

async fn write_schemas(admin: &Admin) -> Result<()> {
    let order = |fields| format!(r#"{{"type":"record","name":"Order","fields":[{fields}]}}"#);
    let (first, second) = (order(""), order(r#"{"name":"sum","type":"long","default":0}"#));
    for (subject, format, text) in [
        ("sales-value", SchemaFormat::Avro, first.as_str()),
        ("sales-value", SchemaFormat::Avro, second.as_str()),
        (
            "stock-value",
            SchemaFormat::Protobuf,
            "syntax = \"proto3\"; message Stock { map<string, int32> left = 1; }",
        ),
        (
            "visits-value",
            SchemaFormat::Json,
            r#"{"type":"object","required":["page"]}"#,
        ),
        ("retired-value", SchemaFormat::Avro, "\"string\""),
    ] {
        admin
            .tools()
            .register_schema(&NewSchema::new(subject, format, text))
            .await?;
    }
    admin.delete_schemas("retired-value", None, false).await?;
    Ok(())
}

async fn write_transactions(client: &Client) -> Result<TransactionalProducer> {
    let mut producer = client
        .transactions("booking")
        .timeout(Duration::from_hours(1))
        .build()
        .await?;
    for value in ["committed", "aborted", "committed", "open"] {
        let mut transaction = producer.begin().await?;
        transaction.send(Record::to("ledger").value(value)).await?;
        match value {
            "committed" => transaction.commit().await?,
            "aborted" => transaction.abort().await?,
            // Dropping it would abort it.
            _ => std::mem::forget(transaction),
        }
    }
    let plain = client.producer().build().await?;
    plain.send(Record::to("ledger").value("behind")).await?;
    Ok(producer)
}

/// Returns one line for each queue, state of a record, dead letter, schema, key and transaction.
pub(super) async fn facts(admin: &Admin) -> Result<Vec<String>> {
    let mut facts = Vec::new();
    for queue in admin.tools().list_queues(None).await? {
        facts.extend(queue_facts(admin, &queue.name).await?);
    }
    let all = v1::ListSchemasRequest {
        with_deleted: true,
        with_text: true,
        ..v1::ListSchemasRequest::default()
    };
    for one in admin.tools().list_schemas(&all).await? {
        let (subject, version, schema) = (&one.subject, one.version, one.schema());
        facts.push(format!(
            "schema {subject} {version} {} {} {} {}",
            one.deleted,
            schema.id,
            schema.to_guid().context("no GUID")?,
            schema.text
        ));
    }
    for key in admin.tools().list_access_keys(None).await? {
        facts.push(format!(
            "key {} {} {} {}",
            key.id, key.user, key.expires_ms, key.note
        ));
    }
    for one in admin.tools().list_transactions(true).await? {
        let (id, state, producer) = (one.transactional_id, one.state, one.producer.unwrap_or_default());
        facts.push(format!(
            "transaction {id} {state} {} {}",
            producer.producer_id, producer.producer_epoch
        ));
    }
    Ok(facts)
}

async fn queue_facts(admin: &Admin, name: &str) -> Result<Vec<String>> {
    let queue = admin.tools().describe_queue(name).await?;
    let set = queue.configs.iter().filter(|config| !config.is_default);
    let set: Vec<_> = set.map(|config| (&config.name, &config.value)).collect();
    let mut facts = vec![format!(
        "queue {name} {} {:?} {set:?}",
        queue.summary().id().context("no id")?,
        queue.summary().topics
    )];
    let end = queue
        .partitions
        .first()
        .and_then(|partition| partition.high_watermark);
    for offset in 0..end.context("the queue's end is unknown")? {
        let one = admin.tools().inspect_record(name, &position(offset)).await?;
        facts.push(format!(
            "state {name} {offset} {:?} {} {:?}",
            one.state(),
            one.deliveries,
            non_empty(&one.reason)
        ));
    }
    for one in admin.tools().dead_letters(name).page(None).await?.0 {
        let copy = one.dead_letter.as_ref().map(ToString::to_string);
        facts.push(format!("dead {name} {} {copy:?}", one.position));
    }
    Ok(facts)
}
