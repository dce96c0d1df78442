//! The rows of the schema registry and of the HTTP API.

use serde_json::{Value, json};

use crate::crowd::fixture::{Fixture, Recipe, long_name};
use crate::crowd::row::{Login, Protocol, Row, http};

#[rustfmt::skip]
pub(super) const REGISTRY: &[Recipe] = &[
    |_| registry("GET /"),
    |f| registry_with("POST /", json!(f.text(3_000_000))),
    |_| registry("GET /contexts"),
    |_| registry("GET /schemas/types"),
    |_| registry("GET /associations/resources/:any"),
    |_| registry("GET /v1/metadata/id"),
    |_| registry("GET /subjects?deleted=true").shows("many-"),
    |f| registry("GET /schemas?deleted=true").returns(f.n(3_000_000)),
    |f| registry(&format!("GET /schemas/guids/:{}", f.handles.guid)).shows("Large"),
    |_| registry("GET /schemas/ids/:1").shows("Large"),
    |_| registry("GET /schemas/ids/:1/schema").shows("Large"),
    |_| registry("GET /schemas/ids/:2/subjects").shows("many-"),
    |_| registry("GET /schemas/ids/:2/versions").shows("many-"),
    |_| registry("GET /subjects/:bombs-key/versions"),
    |_| registry("GET /subjects/:bombs-key/versions/:1").shows("Large"),
    |_| registry("GET /subjects/:bombs-key/versions/:1/schema").shows("Large"),
    |_| registry("GET /subjects/:Part0/versions/:1/referencedby").returns(3),
    |_| registry("GET /subjects/:bombs-key/metadata?key=a&value=b").status(404).shows("this metadata"),
    |f| avro(f, "POST /subjects/:bombs-key?normalize=true", "v0"),
    |f| avro(f, "POST /subjects/:bombs-key/versions", &f.fresh()).case("Avro"),
    |f| registry_with(
        &format!("POST /subjects/:{}/versions", f.fresh()),
        json!({"schemaType": "PROTOBUF", "schema": f.protobuf()}),
    ).case("Protobuf"),
    |f| avro(f, "POST /compatibility/subjects/:bombs-key/versions", "other").shows("true"),
    |f| avro(f, "POST /compatibility/subjects/:bombs-key/versions/:1", "other").shows("true"),
    |f| delete_schema(f, ""),
    |f| delete_schema(f, "/versions/:1"),
    |_| registry("GET /config"),
    |_| registry_with("PUT /config", json!({"compatibility": "BACKWARD"})),
    |_| registry("DELETE /config"),
    |_| registry("GET /config/:bombs-key"),
    |f| set_level(&f.fresh(), "FULL"),
    |_| registry("DELETE /config/:bundle").after(set_level("bundle", "FULL")),
    |_| registry("GET /mode"),
    |_| registry_with("PUT /mode", json!({"mode": "READWRITE"})),
    |_| registry("DELETE /mode"),
    |_| registry("GET /mode/:bombs-key?defaultToGlobal=true"),
    |f| registry_with(&format!("PUT /mode/:{}", f.fresh()), json!({"mode": "READONLY"})),
    |_| registry("DELETE /mode/:bundle")
        .after(registry_with("PUT /mode/:bundle", json!({"mode": "READONLY"}))),
];

#[rustfmt::skip]
pub(super) const API: &[Recipe] = &[
    |_| api("GET /openapi.json"),
    |_| api("GET /session"),
    |_| api_with("POST /login", json!({})).login(Login::Password),
    |_| api_with("POST /logout", json!({})).login(Login::Password),
    |_| api("GET /sign-on"),
    |_| api_with("POST /sign-on/token", json!({"refresh_token": "r".repeat(16_000)})).status(400),
    |_| api_with("POST /sign-on/revoke", json!({"refresh_token": "r".repeat(16_000)})).status(400),
    |_| api("GET /overview"),
    |_| api("GET /rights?topic=wide&group=wide"),
    |_| api("GET /brokers"),
    |_| api("GET /brokers/:1"),
    |_| api("GET /brokers/:1/replicas?sort=-size&limit=1000").shows("wide"),
    |_| api("GET /moves?limit=1000"),
    |_| api_with("PATCH /moves", json!({"bytes_per_second": 100_000_000})),
    |_| api_with("POST /moves/cancel", json!({})),
    |_| api("GET /users?limit=1000").shows("user-"),
    |f| api(&format!("GET /users/:{}", f.account.user)),
    |_| api("GET /rules?limit=1000").shows("absent-"),
    |_| api("GET /quotas?limit=1000").shows("user-"),
    |_| api("GET /quotas/:user-0"),
    |_| api("GET /connections"),
    |_| api("DELETE /connections/:1-1"),
    |_| api_with("PATCH /quotas/:user-0", json!({"fetch_bytes_per_second": 1_000_000})),
    |_| api("GET /history/cluster?span=1d"),
    |_| api("GET /history/brokers/:1?span=1d"),
    |_| api("GET /history/topics/:wide?span=1d"),
    |_| api("GET /history/groups/:many-offsets?span=1d"),
    |_| api("GET /history/queues/:wide?span=1d"),

    |_| api("GET /topics?sort=-size&limit=1000").shows("many-"),
    |f| api_with("POST /topics", json!({"name": f.fresh(), "partitions": f.n(10_000)})),
    |_| api("GET /topics/:wide"),
    |f| api_with("PATCH /topics/:wide", json!({"configs": {"retention.ms": f.fresh_ms()}})),
    |f| delete_topic(f, &f.fresh()),
    |_| api("GET /deleted-topics?limit=1000"),
    |f| {
        let name = f.fresh();
        api_with(&format!("POST /topics/:{name}/restore"), json!({})).after(delete_topic(f, &name))
    },
    |_| api("GET /topics/:wide/queues?sort=-age&limit=1000").shows("wide"),
    |_| api("GET /topics/:bombs/schemas").shows("bombs-key"),
    |_| api("GET /schemas/:1").shows("Large"),
    |_| api("GET /subjects?find=many&limit=1000").shows("many-"),
    |_| api("GET /subjects/:bombs-key").shows("versions"),

    |f| api("GET /topics/:bombs/records?limit=1000").case("bombs").returns(f.large()),
    |f| api(&format!("GET /topics/:text/records?filter=a.%7B{}%7Dc", f.n(900))).case("pattern"),
    |_| api("GET /topics/:wide/records?limit=1000").case("partitions"),
    |f| api_with("POST /topics/:uploads/records", json!(f.times(10_000, json!({"value": f.text(1500)}))))
        .shows("offset").changing(),
    |f| api("GET /topics/:noise/records/:0/:0").returns(f.large()),
    |f| api("GET /topics/:bombs/records/:0/:1/value").returns(f.large()),
    |_| api("GET /topics/:bombs/records/:0/:1/groups"),
    |_| api("GET /topics/:bombs/records/:0/:1/queues"),

    |_| api("GET /groups?sort=-lag&limit=1000"),
    |_| api("GET /groups/:many-offsets").shows("wide"),
    |f| set_offsets(&f.fresh()),
    |f| {
        let name = f.fresh();
        api(&format!("DELETE /groups/:{name}")).after(set_offsets(&name))
    },

    |_| api("GET /queues?sort=-age&limit=1000").shows("queue-"),
    |f| create_queue(f, &f.fresh()),
    |_| api("GET /queues/:wide"),
    |f| api_with("PATCH /queues/:wide", json!({"configs": {"share.message.ttl.ms": f.fresh_ms()}})),
    |f| {
        let name = f.fresh();
        api(&format!("DELETE /queues/:{name}")).after(create_queue(f, &name))
    },
    |f| api_with("POST /queues/:bombs/receive", json!({"limit": 1000, "wait": "10s"}))
        .case("bombs").returns(f.large()),
    |f| api_with("POST /queues/:empty/receive", json!({"wait": format!("{}ms", f.n(25_000))}))
        .case("long poll"),
    |f| api_with("POST /queues/:held/ack", json!({"receipts": f.handles.receipts, "outcome": "renew"})),
    |_| api("GET /queues/:dead/messages?state=dead").case("dead"),
    |_| api("GET /queues/:dead/messages?state=dead&reason=absent").case("reason"),
    |_| api("GET /queues/:bombs/messages").case("bombs").shows("offset"),
    |_| api("GET /queues/:wide/messages?state=delayed").case("partitions"),
    |f| send_through_filter(f, &f.fresh()),
    |_| api_with("POST /queues/:held/free", json!({"worker": "absent"})).shows("freed"),
    |_| api("GET /queues/:bombs/messages/:0/:1"),
    |_| api_with("POST /queues/:dead/redrive", json!({})).changing(),
    |_| api_with("POST /queues/:wide/purge", json!({})),

    |f| declare_exchange(&f.fresh()),
    |f| binding(f, "bind", "routes", &f.fresh()).after(declare_exchange("routes")),
    |f| with_bindings(f, "routes", binding(f, "unbind", "routes", "0")),
    |_| api("GET /exchanges?sort=-bindings&limit=1000").shows("amqp-patterns"),
    |_| api("GET /exchanges/:amqp-patterns"),
    |_| api("GET /exchanges/:amqp-headers/bindings").shows("amqp-jobs"),
    |_| api(&format!("GET /exchanges/:amqp-patterns/route?key={}0.0", "a.".repeat(14))).shows("amqp-jobs"),
    |f| api_with("POST /exchanges/:amqp-fanout/publish", json!({"value": f.text(10_000)}))
        .shows("true").changing(),
    |_| api("GET /vhosts"),
    |_| api("GET /policies?limit=1000"),
    |_| api("GET /queues/:amqp-jobs/bindings").shows("amqp-headers"),
    |_| api("GET /queues/:wide/consumers"),
    |f| {
        let name = f.fresh();
        with_bindings(f, &name, api(&format!("DELETE /exchanges/:{name}")))
    },
];

pub(crate) fn registry(line: &str) -> Row {
    http(Protocol::Registry, line, None)
}

fn registry_with(line: &str, body: Value) -> Row {
    http(Protocol::Registry, line, Some(body))
}

fn avro(f: &Fixture, line: &str, last_field: &str) -> Row {
    registry_with(line, json!({"schema": f.avro("Large", last_field)}))
}

fn delete_schema(f: &Fixture, version: &str) -> Row {
    let name = f.fresh();
    let register = registry_with(
        &format!("POST /subjects/:{name}/versions"),
        json!({"schema": "\"int\""}),
    );
    registry(&format!("DELETE /subjects/:{name}{version}")).after(register)
}

pub(super) fn set_level(subject: &str, level: &str) -> Row {
    registry_with(
        &format!("PUT /config/:{subject}"),
        json!({"compatibility": level}),
    )
}

fn api(line: &str) -> Row {
    http(Protocol::Api, line, None)
}

fn api_with(line: &str, body: Value) -> Row {
    http(Protocol::Api, line, Some(body))
}

fn delete_topic(f: &Fixture, name: &str) -> Row {
    let create = api_with("POST /topics", json!({"name": name, "partitions": f.n(100)}));
    api(&format!("DELETE /topics/:{name}")).after(create)
}

fn set_offsets(group: &str) -> Row {
    api_with(
        &format!("POST /groups/:{group}/offsets"),
        json!({"topic": "wide", "to": "-1h", "allow_skip": "all"}),
    )
}

fn create_queue(f: &Fixture, name: &str) -> Row {
    api_with(
        "POST /queues",
        json!({"name": name, "topics": f.each(100, long_name), "from": "latest"}),
    )
}

fn declare_exchange(name: &str) -> Row {
    api_with("POST /exchanges", json!({"name": name, "type": "topic"}))
}

fn binding(f: &Fixture, action: &str, source: &str, word: &str) -> Row {
    let body = json!({"queue": "empty", "key": format!("#.{word}"), "arguments": {"a": f.text(4000)}});
    api_with(&format!("POST /exchanges/:{source}/{action}"), body)
}

fn with_bindings(f: &Fixture, source: &str, row: Row) -> Row {
    let bind = |before: Row, at: usize| binding(f, "bind", source, &at.to_string()).after(before);
    row.after((0..f.n(10)).fold(declare_exchange(source), bind))
        .changing()
}

/// Each record has other headers, so each is checked against the queue's filter.
fn send_through_filter(f: &Fixture, name: &str) -> Row {
    let queue = json!({"name": name, "topics": ["uploads"], "subjects": ["a.*"]});
    let records = f.each(
        10_000,
        |at| json!({"headers": {"tidelog.subject": format!("a.{at}")}}),
    );
    api_with(&format!("POST /queues/:{name}/messages"), json!(records))
        .shows("offset")
        .changing()
        .after(api_with("POST /queues", queue))
}
