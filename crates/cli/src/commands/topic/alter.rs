//! `tidelog topic alter`

use std::collections::BTreeMap;

use anyhow::Result;
use clap::Args;
use serde::Serialize;
use tidelog_client::{Admin, ConfigChange};

use super::configs::{name_and_value, no_effect_note, without_effect};
use crate::args::ConnectFlags;
use crate::output::{self, OutputFlag};
use crate::suggest;

/// Flags of `tidelog topic alter`.
#[derive(Debug, Args)]
pub(crate) struct Flags {
    /// Topic name
    name: String,
    /// Config to set, by its Kafka name, e.g. retention.ms=1d or min.insync.replicas=2; repeatable
    #[arg(
        short,
        long,
        value_name = "NAME=VALUE",
        value_parser = name_and_value,
        required_unless_present = "delete_config"
    )]
    config: Vec<(String, String)>,
    /// A config to reset to its default; repeatable
    #[arg(long, value_name = "NAME")]
    delete_config: Vec<String>,
    /// Validate the request without changing anything
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    output: OutputFlag,
    #[command(flatten)]
    connect: ConnectFlags,
}

/// The JSON output.
#[derive(Debug, Serialize)]
struct AlterOutput<'a> {
    name: &'a str,
    /// False after a dry run.
    altered: bool,
    set: BTreeMap<&'a str, &'a str>,
    deleted: &'a [String],
}

/// Runs the command.
pub(super) async fn run(flags: &Flags) -> Result<()> {
    let mut change = ConfigChange::default().validate_only(flags.dry_run);
    for (name, value) in &flags.config {
        change = change.set(name, value);
    }
    for name in &flags.delete_config {
        change = change.remove(name);
    }
    let admin = flags.connect.admin().await?;
    if let Err(error) = admin.alter_topic_configs(&flags.name, change).await {
        return Err(refused(&admin, flags, error).await);
    }
    let shown = AlterOutput {
        name: &flags.name,
        altered: !flags.dry_run,
        set: flags
            .config
            .iter()
            .map(|(name, value)| (name.as_str(), value.as_str()))
            .collect(),
        deleted: &flags.delete_config,
    };
    let what = if flags.dry_run {
        "would be altered (dry run)"
    } else {
        "altered"
    };
    // Report only configs that have no effect under any `cleanup.policy`. Configs that are
    // ineffective only under the topic's current policy are shown by `topic describe`.
    let set = flags.config.iter().map(|(name, _)| name.as_str());
    let idle = no_effect_note(&without_effect(set, "compact,delete"));
    output::done(
        flags.output.output,
        &shown,
        &format!("topic {} {what}{idle}", flags.name),
    )
}

async fn refused(admin: &Admin, flags: &Flags, error: tidelog_client::Error) -> anyhow::Error {
    let set = flags.config.iter().map(|(name, _)| name.as_str());
    let names = set.chain(flags.delete_config.iter().map(String::as_str));
    match suggest::config_error(names, error).downcast::<tidelog_client::Error>() {
        Ok(error) => suggest::topic_error(admin, &flags.name, error).await,
        Err(failure) => failure,
    }
}
