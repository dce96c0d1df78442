//! The rows of gRPC.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use tidelog_types::ErrorCode;

use crate::crowd::fixture::{Fixture, Recipe, SUBSCRIPTION, absent, long_name};
use crate::crowd::row::{Row, grpc};

#[rustfmt::skip]
pub(super) const ROWS: &[Recipe] = &[
    |f| grpc("Log.Produce", produce(f, "uploads", &f.bomb(), 1000)).case("bombs").changing(),
    |f| grpc("Log.Produce", produce(f, "checked", &f.costly_batch(), 100))
        .case("checked").refused(ErrorCode::InvalidRecord),
    |f| grpc("Log.Produce", tiny_records(f)).case("tiny records").changing(),
    |f| grpc("Log.ProduceStream", produce(f, "uploads", &f.bomb(), 1000)).case("bombs").changing(),
    |f| grpc("Log.ProduceStream", tiny_records(f)).case("tiny records").changing(),
    |f| grpc("Log.Fetch", fetch(f, "noise", 4)).case("noise").returns(f.large()),
    |f| grpc("Log.Fetch", fetch(f, "bombs", 1000)).case("bombs").returns(f.large()),
    |f| grpc("Log.Fetch", fetch(f, "empty", 10_000)).case("long poll"),
    |f| grpc("Log.FetchStream", fetch(f, "noise", 4)).case("noise").returns(f.large()),
    |f| grpc("Log.FetchStream", fetch(f, "bombs", 1000)).case("bombs").returns(f.large()),
    |f| grpc("Log.FetchStream", json!({
        "in_session": true,
        "partitions": f.each(10_000, |at| json!({"topic": "wide", "partition": at % f.wide().len()})),
    })).case("session").shows("wide"),
    |f| grpc("Log.ListOffsets", json!({
        "partitions": f.times(10_000, json!({"topic": "bombs", "timestamp_ms": 2})),
    })).shows("timestampMs"),
    |f| grpc("Log.DeleteRecords", json!({
        "timeout_ms": 10_000, "partitions": f.times(10_000, json!({"topic": "uploads"})),
    })),
    |f| grpc("Log.CopyBatches", json!({
        "mirror": "old", "epoch": 1_000_000, "timeout_ms": 10_000,
        "partitions": f.times(1000, json!({"topic": "uploads", "batches": STANDARD.encode(f.bomb())})),
    })).refused(ErrorCode::InvalidTopicException),
    |_| grpc("Log.InitProducer", json!({})),

    |_| grpc("Admin.Metadata", json!({"all_topics": true})).case("all").shows("many-"),
    |f| grpc("Admin.Metadata", json!({"topics": f.times(10_000, "wide")})).case("repeated"),
    |f| create_topic(&f.fresh(), f.n(10_000)),
    |f| delete_topic(f, &f.fresh()),
    |f| {
        let name = f.fresh();
        grpc("Admin.RestoreTopic", json!({"name": name})).after(delete_topic(f, &name))
    },
    |f| {
        let name = f.fresh();
        grpc("Admin.AddPartitions", json!({"name": name, "total": f.n(10_000)})).after(create_topic(&name, 1))
    },
    |f| grpc("Admin.AlterTopicConfigs", json!({"name": "wide", "set": {"retention.ms": f.fresh_ms()}})),
    |_| grpc("Admin.DescribeTopic", json!({"name": "wide"})),
    |_| grpc("Admin.ListTopics", json!({"page": {"size": 1000}})).shows("many-"),
    |_| grpc("Admin.DescribeCluster", json!({})),
    |_| grpc("Admin.UpdateFeatures", json!({})),
    |f| grpc("Admin.MovePartitions", json!({
        "moves": f.each(1000, |at| json!({"topic": "wide", "partition": at, "replicas": [1]})),
    })),
    |_| grpc("Admin.AlterMirror", json!({"name": "old", "begin": "source"})),
    |_| grpc("Admin.ListMirrors", json!({"topics_of": "old"})),
    |_| grpc("Admin.SetMoveRate", json!({"bytes_per_second": 100_000_000})),
    |_| grpc("Admin.ListPlacements", json!({})).shows("many-"),
    |_| grpc("Admin.RetireBroker", json!({"broker_id": 1, "undo": true})),
    |_| grpc("Admin.SetVoters", json!({"broker_ids": [1]})),
    |_| grpc("Admin.CheckBucket", json!({})).refused(ErrorCode::InvalidConfig),
    |_| grpc("Admin.ClaimBucket", json!({})).refused(ErrorCode::InvalidConfig),
    |_| grpc("Admin.ListRestorePoints", json!({})).refused(ErrorCode::InvalidConfig),
    |_| grpc("Admin.CreateTopicFromPoint", json!({})).refused(ErrorCode::InvalidConfig),
    |_| grpc("Admin.RefillPartitions", json!({})).refused(ErrorCode::InvalidConfig),
    |_| grpc("Admin.ResumeRetention", json!({})).refused(ErrorCode::InvalidConfig),
    |_| grpc("Admin.ListConnections", json!({})).shows("protocol"),
    |f| grpc("Admin.CloseConnections", json!({"ids": f.times(10_000, "1-1")})),
    |_| grpc("Admin.DescribeBroker", json!({})),
    |_| grpc("Admin.DescribeLoad", json!({})),
    |f| grpc("Admin.DescribeHistory", json!({
        "day": true, "topics": f.times(1000, "wide"), "groups": f.times(1000, "many-offsets"),
    })),

    |f| grpc("Groups.FindCoordinator", json!({"group_ids": f.each(1000, long_name)})),
    |f| session(json!({"topic_regex": f.pattern()}))
        .case("refused pattern").refused(ErrorCode::InvalidRegularExpression).shows("too much work"),
    |_| session(json!({"topic_regex": SUBSCRIPTION})).case("pattern"),
    |f| session(json!({"topics": f.each(2000, long_name)})).case("names"),
    |f| grpc("Groups.Commit", commit(f, &f.fresh())),
    |_| grpc("Groups.Offsets", json!({"group_id": "many-offsets"})).shows("metadata"),
    |_| grpc("Groups.List", json!({"page": {"size": 1000}})).shows("many-"),
    |_| grpc("Groups.Describe", json!({"group_id": "many-offsets"})).shows("metadata"),
    |f| {
        let name = f.fresh();
        grpc("Groups.Delete", json!({"group_id": name})).after(grpc("Groups.Commit", commit(f, &name)))
    },

    |f| receive("bombs", 10_000).case("bombs").returns(f.large()),
    |f| receive("empty", f.n(30_000)).case("long poll"),
    |f| acknowledge("held", &f.handles.receipts, "OUTCOME_RENEW"),
    |f| grpc("Queues.Work", json!({"start": {"queue": "bombs"}, "credit": 4000})).returns(f.large()),
    |f| grpc("Queues.Create", json!({"queue": f.fresh(), "topics": f.each(100, long_name)})).case("topics"),
    |f| create_queue(&f.fresh(), "bombs", json!({"share.order": "key"})).case("bombs"),
    |f| grpc("Queues.Create", json!({"queue": f.fresh()})).case("own topic"),
    |f| grpc("Queues.Alter", json!({"queue": "wide", "set": {"share.message.ttl.ms": f.fresh_ms()}})),
    |_| grpc("Queues.Describe", json!({"queue": "wide"})).shows("partitions"),
    |_| grpc("Queues.List", json!({"page": {"size": 1000}})).shows("queue-"),
    |_| grpc("Queues.Inspect", json!({"queue": "bombs", "position": {"topic": "bombs", "offset": 1}}))
        .shows("value"),
    |_| grpc("Queues.ListDeadLetters", json!({"queue": "dead", "page": {"size": 1000}})).shows("position"),
    |_| grpc("Queues.Redrive", json!({"queue": "dead", "preview": true})).case("preview"),
    |_| grpc("Queues.Redrive", json!({"queue": "dead"})).changing(),
    |_| grpc("Queues.Redrive", json!({"queue": "amqp-jobs", "parking_queue": "bombs"})).case("parked"),
    |_| grpc("Queues.Describe", json!({"queue": "amqp-jobs"})).case("exchange").shows("amqp-fanout"),
    |_| grpc("Queues.RedriveByReason", json!({"redrive": {"queue": "dead", "preview": true}, "reason": "e"})),
    |_| grpc("Queues.Peek", json!({"queue": "bombs", "page": {"size": 1000}})).case("bombs").shows("value"),
    |_| grpc("Queues.Peek", json!({"queue": "wide"})).case("wide"),
    |_| grpc("Queues.FreeLocks", json!({"queue": "held", "worker": "absent"})),
    |f| grpc("Queues.Locate", json!({
        "queue": "wide", "sample": {"headers": f.each(1000, |at| json!({"key": long_name(at)}))},
    })).shows("wide"),
    |_| grpc("Queues.Purge", json!({"queue": "wide"})),
    |f| {
        let name = f.fresh();
        grpc("Queues.Delete", json!({"queue": name})).after(create_queue(&name, "wide", json!({})))
    },

    |f| declare_exchange(&(f.fresh() + &f.text(240))),
    |f| binding(f, "Bind", "routes", &f.fresh()).after(declare_exchange("routes")),
    |f| with_bindings(f, "routes", binding(f, "Unbind", "routes", "0")),
    |_| grpc("Exchanges.List", json!({})).shows("amqp-patterns"),
    |_| grpc("Exchanges.Describe", json!({"exchange": "amqp-patterns"})),
    |_| grpc("Exchanges.ListBindings", json!({"exchange": "amqp-headers"})).shows("amqp-jobs"),
    |_| grpc("Exchanges.Route", json!({"exchange": "amqp-patterns", "key": "a.".repeat(14) + "0.0"}))
        .shows("amqp-jobs"),
    |f| grpc("Exchanges.Publish", json!({"exchange": "amqp-fanout", "headers": {
        "hint": {"json": json!(f.times(1000, 0)).to_string()},
    }})).shows("routed").changing(),
    |f| {
        let name = f.fresh();
        with_bindings(f, &name, grpc("Exchanges.Delete", json!({"exchange": name})))
    },
    |f| grpc("Exchanges.DeclareQueue", json!({"declaration": {"name": f.fresh(), "arguments": {
        "hint": {"json": json!(f.times(30_000, 0)).to_string()},
    }}})),
    |_| grpc("Exchanges.DescribeQueue", json!({"queue": "wide"})),
    |_| grpc("Exchanges.ListBindings", json!({"all": true})).case("all").shows("amqp-jobs"),
    |_| grpc("Exchanges.ListQueues", json!({})).shows("queue-"),
    |f| grpc("Exchanges.ListQueues", json!({"queues": f.times(200, "wide")})).case("figures").shows("figures"),
    |_| grpc("Exchanges.PurgeQueue", json!({"queue": "wide"})),
    |f| {
        let name = f.fresh();
        grpc("Exchanges.DeleteQueue", json!({"queue": name, "if_empty": true}))
            .after(grpc("Exchanges.DeclareQueue", json!({"declaration": {"name": name}})))
    },
    |f| grpc("Exchanges.SetPolicy", json!({"policy": {
        "name": "costly", "pattern": format!("{}|z.{{6}}$", f.fresh()),
        "definition": {"max-length": {"integer": 1_000_000_000}},
    }})),
    |_| grpc("Exchanges.ListPolicies", json!({})),
    |f| grpc("Exchanges.DeletePolicy", json!({"name": f.fresh()})),

    |f| init(&(f.fresh() + &f.text(1000))),
    commit_in_transaction,
    |f| grpc("Transactions.End", json!({
        "transactional_id": "by-grpc", "producer": f.handles.grpc_producer, "commit": true,
    })).after(commit_in_transaction(f)).changing(),
    |_| grpc("Transactions.List", json!({"all": true})).shows("many-"),
    |_| grpc("Transactions.Describe", json!({"transactional_id": "by-kafka"})).shows("wide"),
    |_| grpc("Transactions.Abort", json!({"transactional_id": "doomed"})).changing(),
    |_| grpc("Transactions.ListHanging", json!({})),
    |_| grpc("Transactions.AbortHanging", json!({"topic": "wide"})).refused(ErrorCode::InvalidTxnState),

    |f| grpc("Schemas.List", json!({"with_text": true})).returns(f.n(1_000_000)),
    |f| grpc("Schemas.Get", json!({"subject": "bundle"})).returns(f.n(2_000_000)),
    |_| grpc("Schemas.Get", json!({"subject": "bundle", "for_codec": true})).case("inlined").shows("inlined"),
    |f| register("bombs-key", "AVRO", &f.avro("Large", &f.fresh())).case("Avro"),
    |f| register(&f.fresh(), "PROTOBUF", &f.protobuf()).case("Protobuf"),
    |f| grpc("Schemas.Check", json!({"schemas": f.each(4, |at| json!({
        "subject": "bombs-key", "format": "AVRO", "text": f.avro("Large", &format!("checked{at}")),
    }))})),
    |f| grpc("Schemas.Import", json!({
        "schema": {"subject": f.fresh(), "format": "AVRO", "text": f.avro("Large", "v0")},
        "id": 1, "version": 1,
    })),
    |f| {
        let name = f.fresh();
        grpc("Schemas.Delete", json!({"subject": name})).after(register(&name, "AVRO", "\"int\""))
    },
    |f| grpc("Schemas.Configure", json!({"subject": f.fresh(), "set": {"compatibility": "FULL"}})),

    |f| grpc("Security.Alter", json!({
        "changes": f.each(32, |_| json!({"create_user": {"user": f.fresh()}})),
    })).case("passwords"),
    |f| grpc("Security.Alter", json!({
        "changes": f.each(32, |_| json!({"import_user": {"user": f.fresh(), "password_hash": "A".repeat(48)}})),
    })).case("hashes"),
    |f| add_rules(f, &f.fresh()).case("rules"),
    |_| grpc("Security.List", json!({"kind": "SECURITY_KIND_RULES"})).shows("absent-"),
    |_| grpc("Security.Refused", json!({})),
    |_| grpc("Security.Rights", json!({"topic": long_name(0), "group": long_name(0)})),

    |_| grpc("grpc.health.v1.Health.Check", json!({})),
    |_| grpc("grpc.health.v1.Health.Watch", json!({})),
    |_| reflect("v1"),
    |_| reflect("v1alpha"),
];

fn produce(f: &Fixture, topic: &str, batch: &[u8], count: usize) -> Value {
    json!({"partitions": f.times(count, json!({"topic": topic, "batch": STANDARD.encode(batch)}))})
}

fn tiny_records(f: &Fixture) -> Value {
    json!({"partitions": [{"topic": "uploads", "records": {"records": f.times(400_000, json!({}))}}]})
}

fn fetch(f: &Fixture, topic: &str, count: usize) -> Value {
    let partitions = f.times(count, json!({"topic": topic, "max_bytes": 50 << 20}));
    json!({
        "max_wait_ms": f.n(30_000), "min_bytes": 1, "max_bytes": 50 << 20, "plain_records": true,
        "partitions": partitions,
    })
}

pub(super) fn create_topic(name: &str, partitions: usize) -> Row {
    let configs = json!({
        "max.message.bytes": "16777216", "retention.ms": "-1", "retention.bytes": "134217728",
    });
    grpc(
        "Admin.CreateTopic",
        json!({"name": name, "partitions": partitions, "configs": configs}),
    )
}

fn delete_topic(f: &Fixture, name: &str) -> Row {
    grpc("Admin.DeleteTopic", json!({"name": name, "at_once": false})).after(create_topic(name, f.n(100)))
}

fn session(subscription: Value) -> Row {
    let join = json!({"group_id": "sessions", "subscription": subscription, "max_poll_interval_ms": 60_000});
    grpc("Groups.Session", json!({"join": join}))
        .shows("joined")
        .changing()
}

fn commit(f: &Fixture, group: &str) -> Value {
    let offsets = f.each(
        1000,
        |at| json!({"topic": "wide", "partition": at, "metadata": f.text(256)}),
    );
    json!({"group_id": group, "offsets": offsets})
}

fn commit_in_transaction(f: &Fixture) -> Row {
    let (producer, commit) = (&f.handles.grpc_producer, commit(f, "pending"));
    let request = json!({"transactional_id": "by-grpc", "producer": producer, "commit": commit});
    grpc("Transactions.CommitOffsets", request).changing()
}

pub(super) fn create_queue(name: &str, topic: &str, mut configs: Value) -> Row {
    configs["share.auto.offset.reset"] = json!("earliest");
    grpc(
        "Queues.Create",
        json!({"queue": name, "topics": [topic], "configs": configs}),
    )
}

pub(crate) fn receive(queue: &str, wait_ms: usize) -> Row {
    grpc(
        "Queues.Receive",
        json!({"queue": queue, "max_messages": 1000, "max_bytes": 3 << 20, "wait_ms": wait_ms}),
    )
}

pub(crate) fn acknowledge(queue: &str, receipts: &[String], outcome: &str) -> Row {
    let all: Value = receipts
        .iter()
        .map(|receipt| json!({"receipt": receipt, "outcome": outcome}))
        .collect();
    grpc(
        "Queues.Acknowledge",
        json!({"queue": queue, "acknowledgements": all}),
    )
}

pub(super) fn declare_exchange(name: &str) -> Row {
    grpc(
        "Exchanges.Declare",
        json!({"exchange": {"name": name, "kind": "topic", "durable": true}}),
    )
}

/// Binds or unbinds the queue `empty`, by a pattern that is tried for every key.
pub(super) fn binding(f: &Fixture, method: &str, source: &str, word: &str) -> Row {
    let binding = json!({
        "source": source, "destination": {"queue": "empty"}, "key": format!("#.{word}"),
        "arguments": {"a": {"text": f.text(4000)}},
    });
    grpc(&format!("Exchanges.{method}"), json!({"binding": binding}))
}

/// Each round repeats the bindings, so more of them would leave no time for `row`.
fn with_bindings(f: &Fixture, source: &str, row: Row) -> Row {
    let bind = |before: Row, at: usize| binding(f, "Bind", source, &at.to_string()).after(before);
    row.after((0..f.n(10)).fold(declare_exchange(source), bind))
        .changing()
}

pub(crate) fn init(id: &str) -> Row {
    grpc(
        "Transactions.Init",
        json!({"transactional_id": id, "timeout_ms": 3_600_000}),
    )
}

pub(super) fn register(subject: &str, format: &str, text: &str) -> Row {
    grpc(
        "Schemas.Register",
        json!({"subject": subject, "format": format, "text": text}),
    )
}

pub(super) fn add_rules(f: &Fixture, prefix: &str) -> Row {
    let changes = f.each(500, |at| {
        json!({"add_rule": {
            "user": f.account.user, "operation": "ACCESS_OPERATION_READ", "prefixed": true,
            "resource_type": "RESOURCE_TYPE_TOPIC", "name": format!("{prefix}-{}", absent(at)),
        }})
    });
    grpc("Security.Alter", json!({"changes": changes}))
}

fn reflect(version: &str) -> Row {
    let call = format!("grpc.reflection.{version}.ServerReflection.ServerReflectionInfo");
    grpc(&call, json!({"file_containing_symbol": "tidelog.v1.Admin"})).shows("fileDescriptorProto")
}
