//! Registers schemas all the while, and sends good and bad records to a topic that checks them
//! (S1 to S3, S6).

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, Error, Result, anyhow, ensure};
use tidelog_client::admin::v1::NewSchema;
use tidelog_client::admin::{Compatibility, Route, SchemaFormat, SchemaFrame, SchemaId, SchemaSettings, v1};
use tidelog_client::{Client, ErrorCode, NewTopic, OffsetAt, Record};
use tidelog_toolkit::admin::AdminExt as _;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

const TOPIC: &str = "shapes";
const SUBJECT: &str = "shapes-value";
const PACE: Duration = Duration::from_millis(500);
/// Half of what a registry holds.
const MAX_SCHEMAS: usize = 10_000;
const GOOD: &[u8] = b"ok";

/// The task that registers and sends.
pub struct Registrar(JoinSet<Result<usize>>);

impl Registrar {
    pub(super) async fn start(client: &Client, stop: &CancellationToken) -> Result<Self> {
        let topic = NewTopic::new(TOPIC).partitions(1).replication_factor(3);
        client
            .admin()
            .create_topic(topic.config("value.schema.validation", "record"))
            .await?;
        let settings = SchemaSettings {
            compatibility: Some(Compatibility::None),
            ..SchemaSettings::default()
        };
        client
            .admin()
            .tools()
            .set_schema_settings(Some(SUBJECT), settings, false)
            .await?;
        let mut task = JoinSet::new();
        task.spawn(run(client.clone(), stop.clone()));
        Ok(Self(task))
    }

    /// Waits until a check fails.
    pub(super) async fn failed(&mut self) -> Error {
        match self.0.join_next().await {
            Some(Ok(Err(error))) => error,
            ended => anyhow!("the registrar ended early: {ended:?}"),
        }
    }

    /// Waits for the last checks after `stop` was cancelled, and returns the number of schemas.
    pub(super) async fn settle(&mut self) -> Result<usize> {
        self.0.join_next().await.context("the registrar has ended")??
    }
}

async fn run(client: Client, stop: CancellationToken) -> Result<usize> {
    let (admin, producer) = (client.admin(), client.producer().build().await?);
    let mut known = BTreeMap::new();
    let by_id = |id: SchemaId| admin.call(Route::Any, v1::GetSchemaRequest::from(id));
    while stop.run_until_cancelled(tokio::time::sleep(PACE)).await.is_some() {
        if known.len() == MAX_SCHEMAS {
            continue;
        }
        // A registration with an unknown outcome is repeated.
        let text = format!(
            r#"{{"type":"fixed","name":"F{}","size":{}}}"#,
            known.len(),
            GOOD.len()
        );
        let Ok((registered, _)) = admin
            .tools()
            .register_schema(&NewSchema::new(SUBJECT, SchemaFormat::Avro, &text))
            .await
        else {
            continue;
        };
        let id = SchemaId(registered.schema().id);
        ensure!(
            known.insert(id, text).is_none(),
            "S1: the id {id} was handed out twice"
        );
        let code = by_id(id).await.err().and_then(|error| error.code());
        ensure!(
            code != Some(ErrorCode::UnknownSchema),
            "S3: a broker denies the schema {id}"
        );
        let send = |payload: &[u8]| {
            producer.send(Record::to(TOPIC).value([&SchemaFrame::prefix(id, &[]), payload].concat()))
        };
        if let Err(error) = send(GOOD).await {
            ensure!(
                error.code() != Some(ErrorCode::InvalidRecord),
                "S3: a good record was refused: {error}"
            );
        }
        ensure!(
            send(b"too long").await.is_err(),
            "S6: a bad record was acknowledged"
        );
    }
    for (id, text) in &known {
        ensure!(
            by_id(*id).await?.schema().text == *text,
            "S2: the schema {id} has changed"
        );
    }
    let mut consumer = client.consumer().topic(TOPIC, OffsetAt::Earliest).build().await?;
    let ends = consumer.end_offsets().await?;
    while let Some(record) = consumer.recv_until(&ends).await? {
        ensure!(
            record.value.is_some_and(|value| value.ends_with(GOOD)),
            "S6: offset {} is a bad record",
            record.offset
        );
    }
    Ok(known.len())
}
