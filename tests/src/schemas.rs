//! The schema registry, and programs that use it through other makers' serializers.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Result, ensure};
use serde_json::{Value, json};

use crate::cluster::Cluster;
use crate::program::{Program, stderr};
use crate::{checkout, python};

/// The flags that give a broker the registry's listener on any free port.
pub const LISTEN: [&str; 2] = ["--registry-listen", "127.0.0.1:0"];

/// The endings of the topics that the programs use. `line` holds a nested Protobuf message.
const KINDS: [&str; 4] = ["avro", "protobuf", "json", "line"];

/// Returns the folder with `order.avsc`, `order.proto` and `order.json`.
pub fn examples() -> PathBuf {
    checkout::path("examples/schemas")
}

/// Returns the folder of the programs. Each takes `URLS SCHEMAS PREFIX [RECORDS]`. Without records
/// it prints the base64 of one for each kind of topic. It decodes records that are given in hex.
pub fn programs() -> PathBuf {
    checkout::path("tests/clients/schemas")
}

/// Returns the registry's URLs, with commas between them. Each begins with `start`.
pub fn urls(cluster: &Cluster, start: &str) -> Result<String> {
    let urls = cluster
        .brokers()
        .iter()
        .map(|broker| Ok(format!("{start}{}", broker.bound("registry")?)));
    Ok(urls.collect::<Result<Vec<_>>>()?.join(","))
}

/// Returns the command of the program that uses Confluent's serializers for Python.
pub fn python_program(scratch: &Path) -> Result<impl Fn() -> Command + use<>> {
    let environment = python::environment(scratch, &programs().join("requirements.txt"))?;
    Ok(move || {
        let mut command = Command::new(environment.join("bin/python"));
        command.arg(programs().join("serializers.py"));
        command
    })
}

/// Creates the topics of an [`exchange`], which check their records.
pub fn create_topics(tidelog: &Program, prefix: &str) -> Result<()> {
    for topic in KINDS.map(|kind| format!("{prefix}-{kind}")) {
        tidelog.ok(&[
            "topic",
            "create",
            &topic,
            "-p",
            "1",
            "-c",
            "value.schema.validation=record",
        ])?;
    }
    Ok(())
}

/// Has a program write a record of each kind, which `tidelog consume` must show. Then the program
/// must read what `tidelog produce` wrote. The topics' names begin with `prefix`.
pub fn exchange(tidelog: &Program, program: &dyn Fn() -> Command, urls: &str, prefix: &str) -> Result<()> {
    let run = |records: Option<String>| -> Result<Value> {
        let output = program()
            .arg(urls)
            .arg(examples())
            .arg(prefix)
            .args(records)
            .output()?;
        ensure!(output.status.success(), "{}", stderr(&output));
        Ok(serde_json::from_slice(&output.stdout)?)
    };
    let sample = |kind, name| {
        if kind == "line" {
            json!({"sku": name})
        } else {
            json!({"id": 7, "customer": name})
        }
    };
    let (written, mut ours) = (run(None)?, json!({}));
    for kind in KINDS {
        let topic = &format!("{prefix}-{kind}");
        let produce = |flags: &[&str], input: Value| {
            let output =
                tidelog.run_with_input(&[&["produce", topic], flags].concat(), &input.to_string())?;
            ensure!(output.status.success(), "{topic}: {}", stderr(&output));
            Ok(())
        };
        produce(&["-i", "json"], json!({"value_base64": written[kind]}))?;
        produce(
            if kind == "line" {
                &["--message", "Order.Line"]
            } else {
                &[]
            },
            sample(kind, "ours"),
        )?;
        let reading = ["consume", topic, "--from", "beginning", "-n", "2"];
        let shown = tidelog.json_lines(&reading)?;
        ensure!(
            shown == [sample(kind, "theirs"), sample(kind, "ours")],
            "{topic}: {shown:?}"
        );
        ours[kind] = hex::encode(
            tidelog
                .run(&["consume", topic, "--from", "1", "-n", "1", "-o", "raw"])?
                .stdout,
        )
        .into();
    }
    let read = run(Some(ours.to_string()))?;
    ensure!(
        KINDS.iter().all(|kind| read[kind] == sample(kind, "ours")),
        "{read}"
    );
    Ok(())
}

/// Registers an Avro schema whose documentation has about `bytes` of text that cannot be
/// compressed. Returns the start of that text.
pub fn register_large(tidelog: &Program, scratch: &Path, subject: &str, bytes: usize) -> Result<String> {
    let words = std::iter::repeat_with(|| format!("{:016x}", rand::random::<u64>()));
    let doc: String = words.take(bytes / 16).collect();
    let schema = serde_json::json!({"type": "record", "name": "Large", "doc": doc, "fields": []});
    let file = scratch.join(format!("{subject}.avsc"));
    std::fs::write(&file, schema.to_string())?;
    tidelog.ok(&["schema", "register", subject, &file.to_string_lossy()])?;
    Ok(doc[..32].to_owned())
}

/// Registers a schema and deletes it permanently. Returns the start of its text.
pub fn remove_one(cluster: &Cluster) -> Result<String> {
    let tidelog = Program::of(cluster);
    let text = register_large(&tidelog, cluster.folder(), "removed", 4096)?;
    tidelog.ok(&["schema", "delete", "removed", "--yes"])?;
    tidelog.ok(&["schema", "delete", "removed", "--permanent", "--yes"])?;
    Ok(text)
}

/// Removes a schema, which cuts the metadata log. Waits until no metadata file of these brokers has
/// its text.
pub async fn cut_metadata_log(cluster: &Cluster, brokers: &[u32]) -> Result<()> {
    let text = remove_one(cluster)?;
    crate::wait::until(
        "the schema's text to be gone",
        crate::cluster::READY,
        async || {
            for broker in cluster
                .brokers()
                .iter()
                .filter(|broker| brokers.contains(&broker.id))
            {
                for folder in ["metadata/db", "metadata/snapshots"] {
                    for file in std::fs::read_dir(broker.data_dir().join(folder))? {
                        let path = file?.path();
                        let has_text = String::from_utf8_lossy(&std::fs::read(&path)?).contains(&text);
                        ensure!(!has_text, "{} has it", path.display());
                    }
                }
            }
            Ok(())
        },
    )
    .await
}
