//! A topic's check holds for each protocol of the log (S6).

use std::io::Write;
use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Result, ensure};
use serde_json::json;
use tidelog_client::producer::Compression;
use tidelog_client::{Client, ErrorCode, Record};
use tidelog_tests::cluster::api::Api;
use tidelog_tests::cluster::http_get;
use tidelog_tests::program::{Program, stderr};
use tidelog_tests::steps::schemas::{consume, register, start, words};
use tidelog_tests::{kafka, python};

const GOOD: &str = "\0\0\0\0\x01\x02\x06ada";
const CUT: &str = "\0\0\0\0\x01\x02\x06ad";

/// Sends a good and a cut record in one batch, and then a good one alone.
const BY_LIBRDKAFKA: &str = r#"
import sys
from confluent_kafka import Producer
good = b"\0\0\0\0\x01\x02\x06ada"
for codec in ["none", "gzip", "snappy", "lz4", "zstd"]:
    producer = Producer({"bootstrap.servers": sys.argv[1], "compression.type": codec, "linger.ms": 60000})
    producer.list_topics("orders")
    for values, expected in [([good] * 50 + [good[:-1]], {"INVALID_RECORD"}), ([good], {None})]:
        errors = set()
        for value in values:
            producer.produce("orders", value, on_delivery=lambda error, _: errors.add(error and error.name()))
        assert producer.flush(60) == 0 and errors == expected, (codec, errors)
"#;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_matching_records_are_stored_by_either_log_protocol_and_http() -> Result<()> {
    let python = python::with_kafka_libraries(Path::new(env!("CARGO_TARGET_TMPDIR")), "requirements.txt")?;
    let cluster = start(1, &kafka::LISTEN).await?;
    let (tidelog, broker) = (&Program::of(&cluster), &cluster.brokers()[0]);
    tidelog.ok(&words(
        "topic create orders -p 1 -c value.schema.validation=record -c message.id.window.ms=60000",
    ))?;
    register(tidelog, "orders-value", "order.avsc")?;
    register(tidelog, "other-value", "order.json")?;
    let client = Client::builder(cluster.bootstrap()).connect().await?;
    let record = |value: &'static str| Record::to("orders").value(value);
    for codec in [Compression::None, Compression::Zstd] {
        let producer = client.producer().compression(codec).build().await?;
        let mut deliveries = Vec::new();
        for value in [GOOD, CUT, "text", "\0\0\0\0\x02{}", "\0\0\0\0\x09", GOOD] {
            deliveries.push((value, producer.enqueue(record(value)).await?));
        }
        for (value, delivery) in deliveries {
            let code = delivery.await.err().map(|error| error.code());
            assert_eq!(
                code,
                (value != GOOD).then_some(Some(ErrorCode::InvalidRecord)),
                "{value:?}"
            );
        }
        let error = producer.send_once(record(CUT).message_id("m")).await.unwrap_err();
        assert!(
            error
                .to_string()
                .contains("orders-value version 1: customer ends early"),
            "{error}"
        );
    }
    let body = json!({"value": CUT}).to_string();
    Api::of(broker)
        .call("POST", "topics/orders/records", body)?
        .is_refusal(400, "ends early")?;

    let mut librdkafka = Command::new(python)
        .args(["-", &kafka::addresses(&cluster)?])
        .stdin(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()?;
    librdkafka
        .stdin
        .take()
        .unwrap()
        .write_all(BY_LIBRDKAFKA.as_bytes())?;
    let output = librdkafka.wait_with_output()?;
    ensure!(output.status.success(), "{}", stderr(&output));
    assert_eq!(consume(tidelog, "orders --raw")?, format!("{GOOD}\n").repeat(9));
    let (_, metrics) = http_get(&broker.http_address(), "/metrics")?;
    assert!(metrics.contains("tidelog_schema_refused_records_total"));
    Ok(())
}
