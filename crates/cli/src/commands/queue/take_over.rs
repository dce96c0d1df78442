//! `tidelog queue take-over`

use anyhow::Result;
use clap::Args;
use serde::Serialize;
use tidelog_cluster::queue::configs::{DEAD_LETTER_EXCHANGE, DEAD_LETTER_TOPIC};
use tidelog_toolkit::admin::{AdminExt as _, non_empty, queue_setting};

use super::name::QueueName;
use crate::args::ConnectFlags;
use crate::commands::confirm::{self, ConfirmFlag};
use crate::exit::{Exit, Failure};
use crate::output::{self, OutputFlag};
use crate::suggest::for_queue;

/// Flags of `tidelog queue take-over`.
#[derive(Debug, Args)]
pub(crate) struct Flags {
    #[command(flatten)]
    queue: QueueName,
    #[command(flatten)]
    confirm: ConfirmFlag,
    #[command(flatten)]
    output: OutputFlag,
    #[command(flatten)]
    connect: ConnectFlags,
}

/// The JSON output.
#[derive(Debug, Serialize)]
struct TakeOverOutput<'a> {
    name: &'a str,
    owner: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    dead_letter_topic: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    dead_letter_exchange: Option<&'a str>,
}

/// Runs the command. Setting the dead-letter topic or exchange again makes the caller the owner.
pub(super) async fn run(flags: &Flags) -> Result<()> {
    let (admin, name) = (flags.connect.admin().await?, &*flags.queue);
    let queue = for_queue(&admin, name, admin.tools().describe_queue(name).await).await?;
    let topic = non_empty(queue.summary().dead_letter_topic.as_str());
    let exchange = queue
        .configs
        .iter()
        .find(|config| config.name == DEAD_LETTER_EXCHANGE);
    let exchange = exchange
        .map(|config| config.value.as_str())
        .filter(|value| !value.is_empty());
    let by_topic = topic.map(|to| ("topic", DEAD_LETTER_TOPIC, to));
    let Some((kind, config, to)) = by_topic.or(exchange.map(|to| ("exchange", DEAD_LETTER_EXCHANGE, to)))
    else {
        let text = format!(
            "queue \"{name}\" has no dead-letter topic or exchange that you may describe, and only such a \
             queue has an owner; set one with `tidelog queue alter --dead-letters`"
        );
        return Err(Failure::new(Exit::Failed, text).into());
    };
    let question = format!(
        "Copy the dead records of {} to {kind} {to} with your rights? Every reader of {to} will see them.",
        queue.summary().topics.join(", ")
    );
    confirm::ask(flags.confirm, &question)?;
    admin.tools().alter_queue(name, queue_setting(config, to)).await?;
    let Some(owner) = non_empty(admin.tools().describe_queue(name).await?.owner) else {
        let text = format!(
            "queue \"{name}\" has no owner, because that needs a login and feature level 5; an open cluster \
             needs no owner, and on a secure one, run `tidelog cluster finalize` first"
        );
        return Err(Failure::new(Exit::Failed, text).into());
    };
    let shown = TakeOverOutput {
        name,
        owner: &owner,
        dead_letter_topic: topic,
        dead_letter_exchange: exchange,
    };
    let sentence = format!("queue {name} copies dead records to {kind} {to} with the rights of {owner}");
    output::done(flags.output.output, &shown, &sentence)
}
