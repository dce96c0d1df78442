//! The requests that create the things which the rows name.

use serde_json::json;
use tidelog_client::producer::Compression;
use tidelog_tests::sqs::client::arn;

use super::grpc_calls::{add_rules, create_queue, create_topic, init, register};
use super::http_calls::set_level;
use super::kafka_calls::{commit_with, produce};
use super::{amqp_calls, sns_calls, sqs_calls};
use crate::crowd::fixture::{Fixture, batch, long_name, random_name};
use crate::crowd::row::{Row, grpc};

/// Returns the requests in stages. Those of one stage may be sent at once.
pub(crate) fn stages(f: &Fixture) -> Vec<Vec<Row>> {
    let large = [topics(f), schemas(f), queues(f), users(f)];
    let mut stages: Vec<_> = large.into_iter().flatten().map(|row| vec![row]).collect();
    stages.extend([
        f.each(500, |at| create_topic(&long_name(at), 1)),
        f.each(500, |at| {
            create_queue(&format!("queue-{at}"), &long_name(at), json!({}))
        }),
        f.each(500, |at| register(&long_name(at), "AVRO", "\"int\"")),
        f.each(500, |at| {
            grpc(
                "Groups.Commit",
                json!({"group_id": long_name(at), "offsets": [{"topic": "bombs"}]}),
            )
        }),
        f.each(8, |at| commit(f, &format!("many-offsets-{at}"))),
        f.each(1000, |at| init(&random_name(at, 1000))),
    ]);
    stages.extend(amqp_calls::contents(f).into_iter().map(|row| vec![row]));
    stages.extend(sns_calls::contents(f));
    stages
}

/// Four such groups fit a user's share of one coordinator.
fn commit(f: &Fixture, group: &str) -> Row {
    commit_with(f, group, 1024)
}

/// The topics `orders` and `events` are those of the other user.
fn topics(f: &Fixture) -> Vec<Row> {
    let names = "noise bombs text small empty uploads checked orders events";
    let mut rows: Vec<_> = names.split(' ').map(|name| create_topic(name, 1)).collect();
    let noise: Vec<u8> = std::iter::repeat_with(rand::random::<u8>)
        .take(f.large())
        .collect();
    let text = random_name(0, f.n(1_000_000));
    rows.extend([
        create_topic("wide", f.wide().len()),
        produce("noise", batch(Compression::None, &[noise.as_slice()]), f.n(4)),
        produce("bombs", f.bomb(), f.n(16)),
        produce("text", batch(Compression::None, &[text.as_bytes()]), 1),
        produce(
            "small",
            batch(Compression::None, &f.times(1000, &text.as_bytes()[..f.n(900)])),
            1,
        ),
        commit(f, "many-offsets"),
    ]);
    rows
}

/// Schema 1 is large, and schema 2 has many subjects.
fn schemas(f: &Fixture) -> Vec<Row> {
    let version = |at: usize| register("bombs-key", "AVRO", &f.avro("Large", &format!("v{at}")));
    let mut rows = vec![version(0), register("number", "AVRO", "\"int\"")];
    rows.extend((1..f.n(10)).map(version));
    let parts = ["Part0", "Part1", "Part2"];
    rows.extend(parts.map(|name| register(name, "AVRO", &f.avro(name, "last"))));
    let references = parts.map(|name| json!({"name": name, "subject": name, "version": 1}));
    let fields = parts.map(|name| json!({"name": name, "type": name}));
    let text = json!({"type": "record", "name": "Bundle", "fields": fields}).to_string();
    let bundle = json!({"subject": "bundle", "format": "AVRO", "text": text, "references": references});
    let check = json!({"name": "checked", "set": {"value.schema.validation": "json"}});
    rows.extend([
        grpc("Schemas.Register", bundle),
        set_level("bombs-key", "FULL_TRANSITIVE"),
        register(
            "checked-value",
            "JSON",
            r#"{"type":"string","pattern":"[ab]*a[ab]{24}c"}"#,
        ),
        grpc("Admin.AlterTopicConfigs", check),
    ]);
    rows
}

fn queues(f: &Fixture) -> Vec<Row> {
    let lock = |ms: &str| json!({"share.record.lock.duration.ms": ms, "share.delivery.count.limit": "-1"});
    let letters = json!({
        "queue": "dead", "set": {"errors.deadletterqueue.topic.name": "letters"}, "create_dead_letters": true,
    });
    let policy = json!({"deadLetterTargetArn": arn("failures"), "maxReceiveCount": 9});
    vec![
        // Its messages return after a second, so every row finds some.
        create_queue("bombs", "bombs", lock("1000")),
        create_queue("held", "small", lock("3600000")),
        create_queue("dead", "small", json!({})),
        grpc("Queues.Alter", letters),
        create_queue("empty", "empty", json!({})),
        create_queue("wide", "wide", json!({})),
        create_queue("orders", "orders", json!({})),
        sqs_calls::create(f, "failures", json!({})),
        sqs_calls::create(f, "jobs", json!({"RedrivePolicy": policy.to_string()})),
    ]
}

fn users(f: &Fixture) -> Vec<Row> {
    let name = |at: usize| format!("user-{at}");
    let users = f.each(
        500,
        |at| json!({"create_user": {"user": name(at), "no_password": true}}),
    );
    let quotas = f.each(
        500,
        |at| json!({"set_quota": {"user": name(at), "fetch_bytes_per_second": 9999}}),
    );
    let mut rows = f.each(10, |at| add_rules(f, &random_name(at, 100)));
    rows.extend([users, quotas].map(|changes| grpc("Security.Alter", json!({"changes": changes}))));
    rows
}
