//! Schemas in the HTTP API, and rights at the registry's listener.

use anyhow::Result;
use serde_json::json;
use tidelog_client::admin::v1;
use tidelog_client::queue::Outcome;
use tidelog_tests::cluster::Cluster;
use tidelog_tests::cluster::api::Api;
use tidelog_tests::program::Program;
use tidelog_tests::steps::queues;
use tidelog_tests::steps::schemas::{produce, register, start, words};
use tidelog_tests::{schemas, secure, wait};
use tidelog_toolkit::admin::AdminExt as _;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn api_publishes_shows_and_searches_json() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    let (tidelog, api) = (&Program::of(&cluster), Api::of(&cluster.brokers()[0]));
    tidelog.ok(&words("topic create orders -p 1"))?;
    tidelog.ok(&words("queue create work --topic orders"))?;
    register(tidelog, "orders-value", "order.avsc")?;
    register(tidelog, "orders-value-value", "order.json")?;
    let order = |id: u32| json!({"id": id, "customer": "ada"});
    let mixed = json!([{"value_json": order(1)}, {"value_json": {"id": "x"}}]).to_string();
    api.call("POST", "topics/orders/records", mixed)?
        .is_refusal(400, "record 2: the value does not match")?;
    let body = json!([{"value_json": order(41)}, {"value_json": order(42)}, {"value": "text"}]);
    assert_eq!(api.post("topics/orders/records", &body)?[0]["offset"], 0);

    let found = api.get("topics/orders/records?filter=id.:42")?;
    assert_eq!(found["records"].as_array().map(Vec::len), Some(1));
    assert_eq!(found["records"][0]["value_json"], order(42));
    let previews = api.get("topics/orders/records?preview=true&from=beginning")?;
    assert_eq!(
        previews["records"][0]["value_preview"],
        r#"{"id":41,"customer":"ada"}"#
    );
    assert_eq!(api.get("topics/orders/records/0/1")?["value_schema_id"], 1);
    assert!(api.get("topics/orders/records/0/2")?.get("value_json").is_none());
    let received = api.post("queues/work/receive", &json!({"wait": "20s"}))?;
    assert_eq!(received["messages"][0]["value_json"], order(41));

    let version = json!({"subject": "orders-value", "version": 1, "id": 1, "format": "AVRO", "compatibility": "BACKWARD", "deleted": false});
    assert_eq!(
        api.get("topics/orders/schemas")?,
        json!({"versions": [version], "total": 1})
    );
    assert_eq!(api.get("schemas/2")?["format"], "JSON");
    api.call("GET", "schemas/3", "")?
        .is_refusal(404, "UNKNOWN_SCHEMA")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dry_run_promises_no_letter_that_the_schema_check_refuses() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    let (tidelog, client) = (Program::of(&cluster), queues::connect(&cluster).await?);
    let letters = [("errors.deadletterqueue.topic.name", "dead")];
    tidelog.ok(&words("queue create dead"))?;
    let queue = queues::Queue::create(&client, "orders", &letters).await?;
    queue.send(&["without a schema"]).await?;
    let (receipt, reason) = (queue.next(queues::HOUR).await?.receipt, String::new());
    queue.acknowledge(&receipt, Outcome::Reject { reason }).await?;
    queue.until_counts([0; 4]).await?;
    let partition = client.partitions("orders").await?.remove(0);
    client.admin().delete_records([(partition, 1)]).await?;
    let promised = async || {
        let request = v1::RedriveRequest {
            republish: true,
            preview: true,
            ..v1::RedriveRequest::default()
        };
        let letters = queue.admin.tools().dead_letters("orders");
        anyhow::Ok(letters.redrive(&request, |_| ()).await?.changed)
    };
    wait::until("the letter", queues::TIMEOUT, async || {
        anyhow::ensure!(promised().await? == 1);
        Ok(())
    })
    .await?;
    register(&tidelog, "orders-value", "order.avsc")?;
    tidelog.ok(&words(
        "topic alter orders --config value.schema.validation=record",
    ))?;
    assert_eq!(promised().await?, 0);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn schema_from_javascript_has_its_map_entries_last() -> Result<()> {
    let cluster = start(1, &[]).await?;
    let api = Api::of_registry(&cluster.brokers()[0])?;
    let register = |client: &str, fields: &str| {
        let text = format!(r#"syntax = "proto3"; message M {{ {fields} message Line {{}} }}"#);
        let body = json!({"schemaType": "PROTOBUF", "schema": text});
        let api = api.with("Confluent-Client-Version", client);
        anyhow::Ok(api.post("subjects/s/versions", &body)?["id"].clone())
    };
    let entry_first = "repeated AEntry a = 1;
        message AEntry { option map_entry = true; string key = 1; string value = 2; }";
    assert_eq!(register("java/8.0.0", "map<string, string> a = 1;")?, 1);
    assert_eq!(register("python/2.16.0", entry_first)?, 2);
    assert_eq!(register("javascript/1.10.1", entry_first)?, 1);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn subjects_take_the_rights_of_their_topics() -> Result<()> {
    let cluster = secure::start(1, &schemas::LISTEN).await?;
    let (admin, broker) = (&secure::admin(&cluster), &cluster.brokers()[0]);
    for (topic, file) in [("orders", "order.avsc"), ("secret", "order.json")] {
        admin.ok(&["topic", "create", topic, "-p", "1"])?;
        register(admin, &format!("{topic}-value"), file)?;
    }
    secure::create_user(&cluster, "reader", &[("read", "topic:orders")])?;
    secure::create_user(&cluster, "writer", &[("write", "topic:orders")])?;
    secure::create_user(&cluster, "auditor", &[("read", "topic:*")])?;
    let token = |user| admin.ok(&["token", "create", user]);
    let (registry, token_of_reader) = (Api::of_registry(broker)?, token("reader")?);
    let (reader, writer) = (
        registry.with_token(&token_of_reader),
        registry.with_token(&token("writer")?),
    );
    assert_eq!(registry.call("GET", "subjects", "")?.status, 401);
    assert_eq!(reader.get("subjects")?, json!(["orders-value"]));
    let key = r#"{"schema":"\"string\""}"#;
    for (who, method, path, body, status) in [
        (&reader, "GET", "schemas/ids/1", "", 200),
        (&reader, "GET", "schemas/ids/2", "", 403),
        (&reader, "GET", "subjects/secret-value/versions/1", "", 403),
        (&reader, "POST", "subjects/orders-key/versions", key, 403),
        (&writer, "POST", "subjects/orders-key/versions", key, 200),
        (
            &writer,
            "PUT",
            "config/orders-key",
            r#"{"compatibility":"BACKWARD"}"#,
            200,
        ),
        (
            &writer,
            "PUT",
            "config/orders-key",
            r#"{"compatibility":"NONE"}"#,
            403,
        ),
        (&writer, "PUT", "mode", r#"{"mode":"READONLY"}"#, 403),
        (&writer, "DELETE", "subjects/orders-key", "", 403),
    ] {
        let response = who.call(method, path, body)?;
        assert_eq!(response.status, status, "{method} {path}: {}", response.text());
    }

    // The console must not show a reader what another login has loaded.
    produce(admin, "orders --raw", "\0\0\0\0\x02{\"id\":1}")?;
    let shown = |token: &str| Api::of(broker).with_token(token).get("topics/orders/records/0/0");
    assert_eq!(shown(&token("auditor")?)?["value_json"], json!({"id": 1}));
    assert!(shown(&token_of_reader)?.get("value_json").is_none());

    // A schema with a hidden reference must not pass for no schema.
    let references = json!([{"name": "o.json", "subject": "secret-value", "version": 1}]);
    let version = json!({"subject": "orders-value", "version": 2, "id": 9, "schemaType": "JSON", "schema": r#"{"$ref":"o.json"}"#, "references": references});
    assert!(
        admin
            .run_with_input(&["schema", "import"], &json!([version]).to_string())?
            .status
            .success()
    );
    let publisher = Api::of(broker).with_token(&token("writer")?);
    publisher
        .call("POST", "topics/orders/records", r#"{"value_json":{}}"#)?
        .is_refusal(403, "topic:secret")?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn metadata_normalize_and_override_are_served() -> Result<()> {
    let cluster = start(1, &[]).await?;
    let api = Api::of_registry(&cluster.brokers()[0])?;
    let body = |major| {
        json!({"schema": r#""int""#, "metadata": {"properties": {"major": major, "a": "b"}}}).to_string()
    };
    for (method, path, body, expected) in [
        ("POST", "subjects/s/versions", &*body("1"), r#""version":1"#),
        ("PUT", "mode/s", r#"{"mode":"READWRITE"}"#, "READWRITE"),
        ("PUT", "mode", r#"{"mode":"READONLY_OVERRIDE"}"#, "_OVERRIDE"),
        ("GET", "mode/s", "", "_OVERRIDE"),
        ("POST", "subjects/s/versions", &body("2"), "42205"),
        ("PUT", "mode", r#"{"mode":"READONLY"}"#, "READONLY"),
        ("POST", "subjects/s/versions", &body("2"), r#""version":2"#),
        ("GET", "subjects/s/metadata?key=a&value=b", "", r#""version":2"#),
        (
            "GET",
            "subjects/s/metadata?key=major&value=1&key=a&value=b",
            "",
            r#""version":1"#,
        ),
        ("GET", "subjects/s/metadata?key=a&value=c", "", "40403"),
        ("PUT", "config", r#"{"normalize":true}"#, "true"),
        ("GET", "config/s?defaultToGlobal=true", "", r#""normalize":true"#),
        ("PUT", "config/s", r#"{"normalize":false}"#, "false"),
        ("GET", "config/s", "", r#""normalize":false"#),
    ] {
        let response = api.call(method, path, body)?;
        assert!(response.text().contains(expected), "{path}: {}", response.text());
    }
    Ok(())
}
