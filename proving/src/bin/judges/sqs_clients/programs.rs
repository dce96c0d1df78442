//! Installs the clients, and builds our programs for them.

use std::path::{Path, PathBuf};

use anyhow::{Result, bail};
use tidelog_tests::kafka::java::{ClassPath, QUICK};
use tidelog_tests::kafka::{node, sources};
use tidelog_tests::{python, sqs};
use tokio::process::Command;

/// Returns the command of a part of the judge. It still needs its queues and its endpoint.
pub(super) async fn build(folder: &Path, part: &str) -> Result<Command> {
    let (ours, scratch) = (sqs::programs().join("orders"), python::scratch()?);
    let python = |requirements, file| sqs::program(&scratch, requirements, file).map(Command::from);
    let mut command;
    match part {
        "boto3" | "boto3-secure" | "boto3-fifo" => {
            let (workers, sends) = if part == "boto3-fifo" {
                ("20", "2")
            } else {
                ("3", "1")
            };
            command = python(sqs::JSON, "orders/with_boto3.py")?;
            command.args([workers, sends]);
        }
        "celery" | "celery-secure" => {
            command = python("requirements-celery.txt", "orders/with_celery.py")?;
            // Otherwise Celery warns if it is run as root, as it is in a container.
            command.env("PYTHONWARNINGS", "ignore");
        }
        "awscli" => {
            command = Command::new("bash");
            // An `aws` from pip may come first on the user's path.
            let path = format!("/usr/bin:{}", std::env::var("PATH")?);
            command.arg(ours.join("with_awscli.sh")).env("PATH", path);
        }
        "sqs-consumer" => command = with_node("clients/sqs/orders/node", folder.join("sqs-node")).await?,
        "go" => command = with_go(&ours.join("go"), &folder.join("sqs-go")).await?,
        "spring" => command = with_spring(&ours.join("spring"), "sqs-spring", QUICK)?,
        _ => bail!("part {part} has no program"),
    }
    sqs::isolate(command.as_std_mut());
    Ok(command)
}

/// Installs a folder of `tests` in `copy`, and returns the command of its `orders.js`.
pub(crate) async fn with_node(source: &str, copy: PathBuf) -> Result<Command> {
    let installed = node::install(source, copy).await?;
    let mut command = Command::new("node");
    command.arg(installed.join("orders.js"));
    Ok(command)
}

/// Builds a module's `orders.go` in `copy`, and returns its command.
pub(crate) async fn with_go(source: &Path, copy: &Path) -> Result<Command> {
    std::fs::create_dir_all(copy)?;
    for file in ["go.mod", "orders.go"] {
        std::fs::copy(source.join(file), copy.join(file))?;
    }
    sources::shell(copy, "go build -mod=mod -o orders").await?;
    Ok(Command::new(copy.join("orders")))
}

/// Compiles a folder's `Orders.java` into the scratch folder `name`, and returns its command.
pub(crate) fn with_spring(source: &Path, name: &str, options: &[&str]) -> Result<Command> {
    let scratch = python::scratch()?;
    let jars = ClassPath::of_project(&source.join("pom.xml"), &scratch.join(format!("jars-{name}")))?;
    let mut command = Command::from(jars.with_compiled(source, &scratch.join(name))?.java(options));
    command.arg("shop.Orders");
    Ok(command)
}
