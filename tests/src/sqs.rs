//! Programs that use a cluster through SQS's clients.

pub mod client;
mod request;

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Result;

use crate::cluster::Broker;
use crate::{checkout, python};

/// The flags that give a broker an SQS listener on any free port.
pub const LISTEN: [&str; 2] = ["--sqs-listen", "127.0.0.1:0"];
/// The requirements of a boto3 that speaks JSON.
pub const JSON: &str = "requirements.txt";
/// The requirements of a boto3 that speaks the Query protocol.
pub const QUERY: &str = "requirements-query.txt";

pub fn programs() -> PathBuf {
    checkout::path("tests/clients/sqs")
}

/// Gives a broker an SQS listener on any free port, from its next start.
pub fn serve(broker: &mut Broker) {
    broker.set_env("TIDELOG__LISTENERS__SQS", LISTEN[1]);
}

/// Returns the address of a started broker's SQS listener.
pub fn address(broker: &Broker) -> Result<String> {
    broker.bound("sqs")
}

/// Returns the [isolated](isolate) command that runs one of the Python [`programs`].
pub fn program(scratch: &Path, requirements: &str, name: &str) -> Result<Command> {
    let environment = python::environment(scratch, &programs().join(requirements))?;
    let mut command = Command::new(environment.join("bin/python"));
    command
        .env("PYTHONPYCACHEPREFIX", scratch.join("pycache"))
        .arg(programs().join(name));
    isolate(&mut command);
    Ok(command)
}

/// Gives a command's SDK dummy keys. It reads none of the user's files, and looks for no other
/// host.
pub fn isolate(command: &mut Command) {
    for (name, _) in std::env::vars_os() {
        if name.to_string_lossy().starts_with("AWS_") {
            command.env_remove(name);
        }
    }
    command.envs([
        ("AWS_ACCESS_KEY_ID", "dummy"),
        ("AWS_SECRET_ACCESS_KEY", "dummy"),
        ("AWS_DEFAULT_REGION", "local"),
        ("AWS_REGION", "local"),
        ("AWS_EC2_METADATA_DISABLED", "true"),
        ("AWS_CONFIG_FILE", "/dev/null"),
        ("AWS_SHARED_CREDENTIALS_FILE", "/dev/null"),
    ]);
}
