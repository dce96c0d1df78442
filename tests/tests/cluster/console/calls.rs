//! The API takes what people try first, and answers as its OpenAPI file describes.

use std::collections::BTreeSet;
use std::io::Write;

use anyhow::{Context, Result, ensure};
use flate2::write::GzEncoder;
use serde_json::{Value, json};
use tidelog_tests::cluster::Cluster;
use tidelog_tests::cluster::api::Api;
use tidelog_tests::program::Program;

fn gzip(bytes: &[u8]) -> Result<Vec<u8>> {
    let mut encoder = GzEncoder::new(Vec::new(), flate2::Compression::fast());
    encoder.write_all(bytes)?;
    Ok(encoder.finish()?)
}

#[tokio::test]
async fn first_guesses_work_or_name_their_mistake() -> Result<()> {
    const RECORDS: &str = "topics/t/records";
    let cluster = Cluster::start(1).await?;
    let api = Api::of(&cluster.brokers()[0]);
    api.post(
        "topics",
        &json!({"name": "t", "partitions": 1, "configs": {"retention.ms": "1d"}}),
    )?;
    let configs = api.get("topics/t")?["configs"].to_string();
    assert!(
        configs.contains(r#""retention.ms","value":"86400000""#),
        "{configs}"
    );

    api.call("POST", RECORDS, r#"{"value":{"total": 19.90},"headers":null}"#)?
        .ok()?;
    let receipts = api.post(RECORDS, &json!([{"value": "b"}, {"value": "c"}]))?;
    assert_eq!(receipts[1]["offset"], 2);
    let lines = api.with("Content-Type", "application/x-ndjson");
    assert_eq!(
        lines
            .call("POST", RECORDS, "{\"value\":\"d\"}\n{\"value\":\"e\"}\n")?
            .status,
        200
    );
    let zipped = api.with("Content-Encoding", "gzip");
    zipped.call("POST", RECORDS, gzip(br#"{"value":"f"}"#)?)?.ok()?;

    let too_large = vec![b' '; (16 << 20) + 1];
    zipped
        .call("POST", RECORDS, gzip(&too_large)?)?
        .is_refusal(413, "larger")?;
    zipped.call("POST", RECORDS, "{}")?.is_refusal(400, "gzip")?;
    api.with("Content-Encoding", "br")
        .call("POST", RECORDS, "{}")?
        .is_refusal(415, "gzip")?;
    // This caller reads only after it has sent everything.
    api.call("POST", RECORDS, &too_large)?.is_refusal(413, "larger")?;
    api.call("POST", "topics/none/records", &too_large[1..])?
        .is_refusal(404, "topic none does not exist")?;

    let page = api.get("topics/t/records?from=@2020-11-30T15:00:00+01:00")?;
    let values = page["records"].as_array().context("records")?.iter();
    let values: Vec<_> = values.map(|record| record["value"].clone()).collect();
    assert_eq!(values, [r#"{"total": 19.90}"#, "b", "c", "d", "e", "f"]);
    Ok(())
}

#[tokio::test]
async fn every_response_matches_the_openapi_file() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    let api = Api::of(&cluster.brokers()[0]);
    let file = api.get("openapi.json")?;
    for words in [
        "user create u",
        "token create u",
        "acl add u read topic:t",
        "policy set p ^p max-length:=1",
    ] {
        Program::of(&cluster).ok(&words.split(' ').collect::<Vec<_>>())?;
    }
    let schema = tidelog_tests::schemas::examples()
        .join("order.avsc")
        .display()
        .to_string();
    Program::of(&cluster).ok(&["schema", "register", "t-value", &schema])?;
    let mut unchecked = BTreeSet::new();
    for (path, item) in file["paths"].as_object().context("paths")? {
        let methods = item.as_object().context("a path")?.keys();
        unchecked.extend(
            methods
                .filter(|key| *key != "parameters")
                .map(|method| format!("{method} {path}")),
        );
    }
    let record = json!({"key_base64": "/w==", "value": "{}", "headers": {"h": null}});
    let mut calls = vec![
        ("post /topics".to_owned(), json!({"name": "t", "partitions": 1})),
        (
            "post /queues".to_owned(),
            json!({"name": "q", "topics": ["t"], "attempts": 3}),
        ),
        ("post /topics/{topic}/records".to_owned(), record),
        (
            "post /topics/{topic}/records".to_owned(),
            json!({"value_json": {"id": 1, "customer": "ada"}}),
        ),
        ("post /queues/{queue}/receive".to_owned(), json!({"wait": "25s"})),
        (
            "post /queues/{queue}/ack".to_owned(),
            json!({"outcome": "reject", "reason": "no"}),
        ),
        (
            "post /groups/{group}/offsets".to_owned(),
            json!({"topic": "t", "to": "beginning"}),
        ),
        (
            "patch /quotas/{user}".to_owned(),
            json!({"fetch_bytes_per_second": "1MiB"}),
        ),
        (
            "post /exchanges".to_owned(),
            json!({"name": "e", "type": "fanout"}),
        ),
        (
            "post /exchanges/{exchange}/bind".to_owned(),
            json!({"queue": "q"}),
        ),
    ];
    let questions = unchecked.iter().filter(|call| call.starts_with("get "));
    calls.extend(questions.map(|call| (call.clone(), Value::Null)));
    let changes = [
        ("patch /moves", json!({"bytes_per_second": 1024})),
        ("post /moves/cancel", json!({"topic": "t", "partition": 0})),
        ("patch /topics/{topic}", json!({"partitions": 2, "force": true})),
        ("patch /queues/{queue}", json!({"lock": "1m"})),
        ("post /queues/{queue}/redrive", json!({"only": ["0:0"]})),
        ("post /queues/{queue}/messages", json!({"value": "a"})),
        ("post /queues/{queue}/free", json!({"worker": "w"})),
        ("post /queues/{queue}/purge", json!({"preview": true})),
        ("post /exchanges/{exchange}/publish", json!({"value": "a"})),
        ("post /exchanges/{exchange}/unbind", json!({"queue": "q"})),
        ("delete /exchanges/{exchange}", Value::Null),
        ("delete /queues/{queue}", Value::Null),
        ("delete /connections/{connection}", Value::Null),
        ("delete /groups/{group}", Value::Null),
        ("delete /topics/{topic}", Value::Null),
        ("get /deleted-topics", Value::Null),
        ("post /topics/{topic}/restore", json!({})),
    ];
    calls.extend(changes.map(|(call, body)| (call.to_owned(), body)));
    let mut receipt = Value::Null;
    for (call, mut body) in calls {
        if call.ends_with("/ack") {
            body["receipts"] = json!([receipt]);
        }
        let (method, template) = call.split_once(' ').context("a call")?;
        let operation = &file["paths"][template][method];
        let parts = [
            ("{topic}", "t"),
            ("{group}", "g"),
            ("{queue}", "q"),
            ("{exchange}", "e"),
            ("{broker}", "1"),
            ("{connection}", "1-1"),
            ("{user}", "u"),
            ("{partition}", "0"),
            ("{offset}", "0"),
            ("{id}", "1"),
            ("{subject}", "t-value"),
        ];
        let path = parts
            .iter()
            .fold(template[1..].to_owned(), |path, (name, value)| {
                path.replace(name, value)
            });
        let query = if call == "get /queues/{queue}/messages" {
            "?state=dead"
        } else {
            ""
        };
        let text = if body.is_null() {
            String::new()
        } else {
            body.to_string()
        };
        let response = api
            .call(&method.to_uppercase(), &(path + query), text)?
            .ok()
            .context(call.clone())?;
        receipt = response["messages"][0]["receipt"].clone();
        for (value, part) in [
            (body, &operation["requestBody"]),
            (response, &operation["responses"]["200"]),
        ] {
            conforms(&value, &part["content"]["application/json"]["schema"], &file).context(call.clone())?;
        }
        unchecked.remove(&call);
    }
    assert_eq!(
        Vec::from_iter(unchecked),
        [
            "post /login",
            "post /logout",
            "post /sign-on/revoke",
            "post /sign-on/token"
        ]
    );
    let error = serde_json::from_slice(&api.call("GET", "groups/g", "")?.body)?;
    conforms(&error, &file["components"]["schemas"]["Error"], &file)
}

/// Checks types and fields. Unlike JSON Schema, it also refuses a field that is not described.
pub(super) fn conforms(value: &Value, schema: &Value, file: &Value) -> Result<()> {
    if let Some(target) = schema["$ref"].as_str() {
        return conforms(
            value,
            file.pointer(&target[1..]).context(target.to_owned())?,
            file,
        );
    }
    if let Some(choices) = schema["oneOf"].as_array() {
        let fitting = choices
            .iter()
            .filter(|choice| conforms(value, choice, file).is_ok());
        ensure!(fitting.count() == 1, "{value} is not one of {schema}");
    }
    let kind = match value {
        Value::Null => "null",
        Value::Bool(_) => "boolean",
        Value::Number(number) if number.is_f64() => "number",
        Value::Number(_) => "integer",
        Value::String(_) => "string",
        Value::Array(_) => "array",
        Value::Object(_) => "object",
    };
    let kinds = &schema["type"];
    ensure!(
        kinds.is_null() || kinds.to_string().contains(kind),
        "{value} is no {kinds}"
    );
    // `required` does not apply to a null that the type allows.
    if value.is_null() && !kinds.is_null() {
        return Ok(());
    }
    for item in value.as_array().into_iter().flatten() {
        conforms(item, &schema["items"], file)?;
    }
    for name in schema["required"]
        .as_array()
        .into_iter()
        .flatten()
        .filter_map(Value::as_str)
    {
        ensure!(value.get(name).is_some(), "{value} lacks {name}");
    }
    if let Some((fields, described)) = value.as_object().zip(schema["properties"].as_object()) {
        for (name, field) in fields {
            let own = described
                .get(name)
                .with_context(|| format!("{name} is not described"))?;
            conforms(field, own, file).context(name.clone())?;
        }
    }
    Ok(())
}
