//! `tidelog topic restore`

use anyhow::Result;
use clap::Args;
use serde::Serialize;
use tidelog_client::{Admin, Error, ErrorCode};

use super::key;
use crate::args::ConnectFlags;
use crate::exit::{Exit, Failure};
use crate::output::{self, OutputFlag};
use crate::suggest;

/// Flags of `tidelog topic restore`.
#[derive(Debug, Args)]
pub(crate) struct Flags {
    /// Name or id of the deleted topic, as shown by `tidelog topic list --deleted`
    topic: String,
    /// Restore under this name, e.g. if a new topic uses the old name
    #[arg(long = "as", value_name = "NAME")]
    new_name: Option<String>,
    #[command(flatten)]
    output: OutputFlag,
    #[command(flatten)]
    connect: ConnectFlags,
}

/// The JSON output.
#[derive(Debug, Serialize)]
struct RestoreOutput {
    name: String,
    restored: bool,
}

/// Runs the command.
pub(super) async fn run(flags: &Flags) -> Result<()> {
    let admin = flags.connect.admin().await?;
    let restored = admin
        .restore_topic(key(&flags.topic), flags.new_name.as_deref())
        .await;
    let name = match restored {
        Ok(name) => name,
        Err(error) => return Err(refused(&admin, flags, error).await),
    };
    let sentence = format!("topic {name} restored, with its records and committed offsets");
    let restored = true;
    output::done(flags.output.output, &RestoreOutput { name, restored }, &sentence)
}

async fn refused(admin: &Admin, flags: &Flags, error: Error) -> anyhow::Error {
    let topic = &flags.topic;
    match error.code() {
        Some(ErrorCode::TopicAlreadyExists) if flags.new_name.is_none() => {
            let text = format!(
                "another topic named {topic} already exists; restore the deleted topic under a new name, \
                 e.g. `tidelog topic restore {topic} --as {topic}-restored`"
            );
            Failure::new(Exit::Failed, text).into()
        }
        Some(ErrorCode::UnknownTopicOrPartition | ErrorCode::UnknownTopicId) => {
            let deleted = admin.list_deleted_topics().await.unwrap_or_default();
            let names = deleted.iter().map(|topic| topic.name.as_str());
            let hint = suggest::hint(topic, names, "tidelog topic list --deleted");
            let text = format!("cannot restore {topic:?}: no deleted topic has that name; {hint}");
            Failure::new(Exit::NotFound, text).into()
        }
        _ => error.into(),
    }
}
