//! The schemas that a checking topic takes, and what references reveal.

use anyhow::Result;
use serde_json::{Value, json};
use tidelog_tests::cluster::api::Api;
use tidelog_tests::steps::schemas::words;
use tidelog_tests::{schemas, secure};

fn record(name: &str, fields: &Value) -> Value {
    json!({"schema": json!({"type": "record", "name": name, "fields": fields}).to_string()})
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn schema_neither_jams_nor_loosens_a_check() -> Result<()> {
    let cluster = secure::start(1, &schemas::LISTEN).await?;
    let (admin, registry) = (&secure::admin(&cluster), Api::of_registry(&cluster.brokers()[0])?);
    let user = |name, right| {
        secure::create_user(&cluster, name, &[(right, "topic:*")])?;
        anyhow::Ok(registry.with_token(&admin.ok(&["token", "create", name])?))
    };
    let (owner, writer) = (user("owner", "all")?, user("writer", "write")?);
    admin.ok(&words(
        "topic create a -p 1 -c value.schema.validation=json -c key.schema.validation=record",
    ))?;
    let of_json = |text: &str| json!({"schemaType": "JSON", "schema": text});
    let unchecked = of_json(r#"{"pattern":"(?<!a)b"}"#);
    let (id, more) = (
        json!({"name": "id", "type": "int"}),
        json!({"name": "n", "type": "int", "default": 0}),
    );
    for (who, subject, body, status) in [
        (&owner, "a-value", unchecked.clone(), 422),
        (&owner, "a-value", record("R", &json!([])), 422),
        (&writer, "a-value", of_json(r#"{"type":"object"}"#), 200),
        (&writer, "a-value", of_json(r#"{"type":"object"}"#), 200),
        (&writer, "a-value", of_json("{}"), 403),
        (&owner, "a-value", of_json("{}"), 200),
        (&writer, "a-key", record("R", &json!([id])), 200),
        (&writer, "a-key", record("R", &json!([id, more])), 200),
        (&writer, "a-key", record("R", &json!([])), 403),
        (&writer, "b-value", unchecked, 200),
    ] {
        let response = who.call("POST", &format!("subjects/{subject}/versions"), body.to_string())?;
        assert_eq!(response.status, status, "{body}: {}", response.text());
    }
    admin.ok(&words("topic delete a --yes"))?;
    let looser = record("R", &json!([])).to_string();
    assert_eq!(
        writer.call("POST", "subjects/a-key/versions", looser)?.status,
        403,
        "the topic can be restored"
    );
    for verb in ["create", "alter"] {
        let set = |check| {
            admin.ok(&words(&format!(
                "topic {verb} b -c value.schema.validation={check}"
            )))
        };
        assert!(format!("{:#}", set("json").unwrap_err()).contains("look-behind"));
        set("id")?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reference_shows_no_hidden_field_and_no_referrer_hides() -> Result<()> {
    let cluster = secure::start(1, &schemas::LISTEN).await?;
    let (admin, registry) = (&secure::admin(&cluster), Api::of_registry(&cluster.brokers()[0])?);
    let user = |name, topics| {
        secure::create_user(&cluster, name, &[("all", topics)])?;
        anyhow::Ok(registry.with_token(&admin.ok(&["token", "create", name])?))
    };
    let (all, hr, eve) = (
        user("all", "topic:*")?,
        user("hr", "topic:hr")?,
        user("eve", "topic:pub")?,
    );
    let person = |subject| json!({"schema": r#"["Person"]"#, "references": [{"name": subject, "subject": subject, "version": 1}]});
    hr.post(
        "subjects/hr-value/versions",
        &record("Person", &json!([{"name": "salary", "type": "int"}])),
    )?;
    all.post("subjects/pub-value/versions", &person("hr-value"))?;
    let through = eve.call(
        "POST",
        "subjects/pub-key/versions",
        person("pub-value").to_string(),
    )?;
    assert_eq!(through.status, 403);

    eve.call("PUT", "config/pub-value", r#"{"compatibility":"FULL"}"#)?;
    for (who, is_shown) in [(&all, true), (&eve, false)] {
        let verdict = who.post(
            "compatibility/subjects/pub-value/versions?verbose=true",
            &record("Person", &json!([])),
        )?;
        assert_eq!(verdict["is_compatible"], false);
        assert_eq!(verdict.to_string().contains("salary"), is_shown);
    }
    assert_eq!(hr.get("subjects/hr-value/versions/1/referencedby")?, json!([2]));
    Ok(())
}
