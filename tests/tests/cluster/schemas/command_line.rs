//! `tidelog schema`, `produce` and `consume`. No schema ends a broker (S7).

use anyhow::{Result, ensure};
use serde_json::{Value, json};
use tidelog_tests::cluster::Cluster;
use tidelog_tests::program::{Program, refused, stderr};
use tidelog_tests::steps::schemas::{consume, produce, register, words};

const ADA: &str = r#"{"id":1,"customer":"ada"}"#;

fn save(cluster: &Cluster, name: &str, bytes: impl AsRef<[u8]>) -> Result<String> {
    let path = cluster.folder().join("files").join(name);
    std::fs::create_dir_all(path.parent().expect("a folder"))?;
    std::fs::write(&path, bytes)?;
    Ok(path.display().to_string())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn records_go_in_and_come_out_as_json() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    let tidelog = &Program::of(&cluster);
    for topic in ["avsc", "proto", "json"] {
        tidelog.ok(&["topic", "create", topic, "-p", "1"])?;
        register(tidelog, &format!("{topic}-value"), &format!("order.{topic}"))?;
        let notices = produce(tidelog, topic, &format!("{ADA}\r\n\r\n"))?;
        assert!(
            notices.contains(&format!("encoded by {topic}-value version 1")),
            "{notices}"
        );
        let output =
            tidelog.run_with_input(&["produce", topic], r#"{"id":1,"customer":"ada","costumer":2}"#)?;
        refused(&output, 1, &["line 1", "does not match", "costumer"])?;
        assert_eq!(consume(tidelog, topic)?, format!("{ADA}\n"));
        assert_eq!(
            consume(tidelog, &format!("{topic} --filter customer.:.ada"))?,
            format!("{ADA}\n")
        );
    }
    assert_eq!(consume(tidelog, "avsc --raw")?, "\0\0\0\0\x01\x02\x06ada\n");

    // A copy keeps its bytes, and bytes that only look like a frame stay bytes.
    tidelog.ok(&words("topic create copy -p 1"))?;
    let shown = consume(tidelog, "avsc -o json")?;
    assert!(
        shown.contains(&format!(r#""value_json":{ADA},"value_schema_id":1"#)),
        "{shown}"
    );
    produce(tidelog, "copy -i json", &shown.replace(ADA, "{}"))?;
    produce(tidelog, "copy", "\0\0\0\0\x01\x02\x06adam\n\0\0\0\0\x09x\n")?;
    assert_eq!(
        consume(tidelog, "copy")?,
        format!("{ADA}\n\0\0\0\0\x01\x02\x06adam\n\0\0\0\0\x09x\n")
    );

    tidelog.ok(&[
        "schema",
        "register",
        "avsc-key",
        &save(&cluster, "key.avsc", r#""string""#)?,
    ])?;
    tidelog.ok(&words("queue create work --topic avsc --from latest"))?;
    produce(
        tidelog,
        "avsc -i json -k 42",
        &format!(r#"{{"value_json":{ADA}}}"#),
    )?;
    assert_eq!(consume(tidelog, "avsc -f %k;")?, r#";"42";"#);
    assert_eq!(consume(tidelog, "avsc --filter-key ^42$ -f %o")?, "1");
    refused(
        &tidelog.run_with_input(&words("produce avsc -k {42"), ADA)?,
        1,
        &["the key does not match"],
    )?;
    // A header of the original must not name the schema of an edited value.
    let edited = format!(r#"{{"value_json":{ADA},"headers":{{"__value_schema_id":"old"}}}}"#);
    produce(tidelog, "proto -i json", &edited)?;
    assert_eq!(consume(tidelog, "proto")?, format!("{ADA}\n{ADA}\n"));
    // This is a 64-bit number, unless the topic has a schema.
    let number = "\0\0\0\0\x01\x02\x02a\n";
    produce(tidelog, "copy", number)?;
    assert!(consume(tidelog, "copy")?.ends_with(number));
    produce(tidelog, "json --raw", number)?;
    assert!(consume(tidelog, "json")?.ends_with("{\"id\":1,\"customer\":\"a\"}\n"));
    let ada: Value = serde_json::from_str(ADA)?;
    assert_eq!(
        tidelog.json(&words("queue receive work --wait 30s -o json"))?["value_json"],
        ada
    );
    assert_eq!(
        tidelog.json(&words("queue inspect work 0:1 -o json"))?["record"]["key_json"],
        "42"
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn files_are_taken_as_people_save_them_and_bad_ones_end_no_broker() -> Result<()> {
    let mut cluster = Cluster::start(1).await?;
    let tidelog = &Program::of(&cluster);
    let try_file = |subject, name, bytes: &[u8]| {
        tidelog.run(&["schema", "register", subject, &save(&cluster, name, bytes)?])
    };
    let avro = "\u{feff}// An order.\r\n{\"type\":\"record\",\"name\":\"Order\",\r\n\"fields\":[{\"name\":\"to\",\"type\":\"Address\"}]}\r\n";
    let utf16: Vec<u8> = avro.encode_utf16().flat_map(u16::to_le_bytes).collect();
    save(
        &cluster,
        "address.avsc",
        r#"{"type":"fixed","name":"Address","size":2}"#,
    )?;
    save(
        &cluster,
        "shop/types/money.proto",
        "\u{feff}syntax = \"proto3\";\r\nmessage Money { int64 cents = 1; }\r\n",
    )?;
    save(&cluster, "types/money.json", r#"{"type":"integer"}"#)?;
    let proto = "/* An order. */ syntax = \"proto3\"; import \"shop/types/money.proto\";
        import \"google/protobuf/timestamp.proto\"; message O { Money total = 1; google.protobuf.Timestamp at = 2; }";
    for (subject, name, bytes) in [
        ("a-value", "a.avsc", avro.as_bytes()),
        ("a-value", "A.AVSC", &utf16),
        ("p-value", "shop/v1/order.proto", proto.as_bytes()),
        (
            "j-value",
            "j.json",
            br#"{"properties":{"total":{"$ref":"types/money.json"}}}"#,
        ),
    ] {
        let output = try_file(subject, name, bytes)?;
        ensure!(output.status.success(), "{name}: {}", stderr(&output));
    }
    let listed = || -> Result<Vec<String>> {
        let all = tidelog.json(&words("schema list --all -o json"))?;
        Ok(all
            .as_array()
            .unwrap()
            .iter()
            .map(|one| one["subject"].as_str().unwrap().to_owned())
            .collect())
    };
    let subjects = [
        "Address",
        "a-value",
        "j-value",
        "p-value",
        "shop/types/money.proto",
        "types/money.json",
    ];
    assert_eq!(listed()?, subjects);

    save(
        &cluster,
        "bad.proto",
        "syntax = \"proto3\";\n\nmessage Bad { int32 = 1; }",
    )?;
    let nested = format!(
        "syntax = \"proto3\"; option (a) = {}{};",
        "{a:".repeat(100_000),
        "}".repeat(100_000)
    );
    for (name, text, wanted) in [
        (
            "b.avsc",
            "{\"type\":\"record\",\n\"name\" \"B\"}",
            &["b.avsc", "line 2"][..],
        ),
        (
            "b.proto",
            "syntax = \"proto3\"; import \"bad.proto\";",
            &["bad.proto", "line 3"],
        ),
        ("c.proto", &nested, &["c.proto", "INVALID_SCHEMA"]),
        (
            "b.json",
            r#"{"$ref":"file:///no/such/file"}"#,
            &["b.json", "no/such/file"],
        ),
    ] {
        refused(&try_file("b-value", name, text.as_bytes())?, 1, wanted)?;
    }
    let incompatible = br#"{"type":"record","name":"Order","fields":[{"name":"currency","type":"string"}]}"#;
    refused(
        &try_file("a-value", "a2.avsc", incompatible)?,
        1,
        &["BACKWARD", "Order.currency", "default"],
    )?;
    assert_eq!(listed()?, subjects);
    ensure!(cluster.broker(1).is_running()?);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn export_moves_ids_deletions_and_settings_to_another_cluster() -> Result<()> {
    let (old, new) = tokio::try_join!(Cluster::start(1), Cluster::start(1))?;
    let (from, to) = (&Program::of(&old), &Program::of(&new));
    from.ok(&words("schema config t-value --compatibility none"))?;
    for file in ["order.json", "order.proto", "order.avsc"] {
        register(from, "t-value", file)?;
    }
    from.ok(&words("schema delete t-value 1"))?;
    from.ok(&words("schema delete t-value 1 --permanent"))?;
    from.ok(&words("schema delete t-value 2"))?;
    refused(&from.run(&words("schema show --id 1"))?, 4, &["the id 1"])?;
    let exported = from.ok(&words("schema export"))?;
    for _ in 0..2 {
        let output = to.run_with_input(&words("schema import"), &exported)?;
        ensure!(output.status.success(), "{}", stderr(&output));
    }
    assert_eq!(to.ok(&words("schema export"))?, exported);
    for line in ["schema show --id 2 -o json", "schema show t-value -o json"] {
        assert_eq!(to.json(&words(line))?, from.json(&words(line))?);
    }
    let guid = "00000000-0000-0000-0000-000000000009";
    let page =
        json!([{"subject": "f", "version": 1, "id": 9, "guid": guid, "schema": "\"int\""}]).to_string();
    let import = |flags: &str| to.run_with_input(&words(&format!("schema import{flags}")), &page);
    assert!(stderr(&import("")?).contains("does not mark deleted versions"));
    let live = new.folder().join("live.json");
    std::fs::write(&live, "[]")?;
    ensure!(import(&format!(" --live {}", live.display()))?.status.success());
    let first = &to.json(&words("schema export"))?[0];
    assert_eq!((&first["guid"], &first["deleted"]), (&json!(guid), &json!(true)));
    let taken = json!([{"subject": "other", "version": 1, "id": 3, "schema": "\"int\""}]);
    refused(
        &to.run_with_input(&words("schema import"), &taken.to_string())?,
        1,
        &["1 of 1 version"],
    )
}
