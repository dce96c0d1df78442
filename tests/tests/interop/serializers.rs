//! Records with a schema pass between Confluent's serializers, the client and the command line.

use std::path::Path;
use std::process::Command;

use anyhow::{Result, ensure};
use tidelog_tests::program::{Program, examples, stderr};
use tidelog_tests::schemas;
use tidelog_tests::steps::schemas::{consume, start};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn python_and_rust_and_the_command_line_read_each_other() -> Result<()> {
    let python = schemas::python_program(Path::new(env!("CARGO_TARGET_TMPDIR")))?;
    let cluster = start(1, &[]).await?;
    let tidelog = &Program::of(&cluster);
    schemas::create_topics(tidelog, "orders")?;
    schemas::exchange(tidelog, &python, &schemas::urls(&cluster, "http://")?, "orders")?;
    let example = |name: &str| -> Result<String> {
        let output = Command::new(examples()?.join(name))
            .args(cluster.bootstrap())
            .output()?;
        ensure!(output.status.success(), "{name}: {}", stderr(&output));
        Ok(String::from_utf8(output.stdout)?)
    };
    let printed = example("typed_values")?;
    for topic in ["orders-avro", "orders-protobuf", "orders-json"] {
        assert!(
            printed.contains(&format!(r#"{topic}: Order {{ id: 7, customer: "theirs" }}"#)),
            "{printed}"
        );
        assert!(consume(tidelog, topic)?.ends_with("{\"id\":1,\"customer\":\"rust\"}\n"));
    }
    let printed = example("order_schemas")?;
    for text in [
        r#""ada", coupon: None"#,
        "OldOrderPlaced { order_id: 2",
        "OrderPlaced.currency",
    ] {
        assert!(printed.contains(text), "{printed}");
    }
    Ok(())
}
