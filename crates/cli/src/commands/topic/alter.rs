//! `tidelog topic alter`

use std::collections::BTreeMap;

use anyhow::{Result, ensure};
use clap::Args;
use serde::Serialize;
use tidelog_client::Admin;
use tidelog_client::admin::v1;
use tidelog_cluster::balance::Goal;
use tidelog_cluster::configs::TopicConfigs;
use tidelog_toolkit::admin::{AdminExt as _, topic_settings};
use tidelog_types::plural;

use super::configs::{finds_bucket, name_and_value, no_effect_note, without_effect};
use crate::args::ConnectFlags;
use crate::commands::cluster::plan::{self, Plan};
use crate::commands::confirm::ConfirmFlag;
use crate::output::{self, OutputFlag, OutputFormat};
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
        required_unless_present_any = ["delete_config", "replication_factor"]
    )]
    config: Vec<(String, String)>,
    /// A config to reset to its default; repeatable
    #[arg(long, value_name = "NAME")]
    delete_config: Vec<String>,
    /// Give each partition this many replicas; brokers copy or delete them in the background
    #[arg(
        long,
        value_name = "N",
        value_parser = clap::value_parser!(u32).range(1..),
        visible_alias = "replicas",
        conflicts_with_all = ["config", "delete_config"]
    )]
    replication_factor: Option<u32>,
    #[command(flatten)]
    confirm: ConfirmFlag,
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
    if let Some(factor) = flags.replication_factor {
        return set_factor(flags, factor as usize).await;
    }
    let change = v1::AlterTopicConfigsRequest {
        remove: flags.delete_config.clone(),
        validate_only: flags.dry_run,
        ..topic_settings(flags.config.clone())
    };
    let admin = flags.connect.admin().await?;
    if let Err(error) = admin.tools().alter_topic_configs(&flags.name, change).await {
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
    let has_bucket = finds_bucket(&admin, &flags.name, set.clone()).await;
    let idle = no_effect_note(&without_effect(set, "compact,delete", has_bucket));
    output::done(
        flags.output.output,
        &shown,
        &format!("topic {} {what}{idle}", flags.name),
    )
}

/// The JSON output of `--replication-factor`.
#[derive(Debug, Serialize)]
struct FactorOutput<'a> {
    name: &'a str,
    /// False after a dry run, and if the topic has this factor.
    altered: bool,
    replication_factor: usize,
    #[serde(flatten)]
    plan: Plan,
}

async fn set_factor(flags: &Flags, factor: usize) -> Result<()> {
    let (admin, name) = (flags.connect.admin().await?, &flags.name);
    let configs = match admin.describe_topic(name).await {
        Ok(topic) => TopicConfigs::trusted(topic.configs),
        Err(error) => return Err(suggest::topic_error(&admin, name, error).await),
    };
    ensure!(
        configs.check_replicas(factor as u32).is_ok(),
        "topic {name} needs more than {} for its min.insync.replicas; lower that config first",
        plural(factor, "replica")
    );
    let survey = plan::survey(&admin).await?;
    let plan = Plan::of(&survey, &[], Goal::Fill, |one| {
        (one.topic == *name).then_some(factor)
    })?;
    if flags.output.output != OutputFormat::Json {
        plan.print()?;
    }
    let (altered, replicas) = (!flags.dry_run && !plan.is_empty(), plural(factor, "replica"));
    if altered {
        if survey
            .newest
            .placements
            .iter()
            .any(|one| one.topic == *name && one.to.len() > factor)
        {
            let question = format!("Keep only {replicas} of topic {name}?");
            plan.confirm(&admin, flags.confirm, &question).await?;
        }
        plan.start(&admin).await?;
    }
    let sentence = match (plan.is_empty(), altered) {
        (true, _) => format!("topic {name} has {replicas} already"),
        (false, true) => format!("topic {name} gets {replicas}; see `tidelog cluster moves`"),
        (false, false) => format!("topic {name} would get {replicas} (dry run)"),
    };
    let shown = FactorOutput {
        name,
        altered,
        replication_factor: factor,
        plan,
    };
    output::done(flags.output.output, &shown, &sentence)
}

async fn refused(admin: &Admin, flags: &Flags, error: tidelog_client::Error) -> anyhow::Error {
    let set = flags.config.iter().map(|(name, _)| name.as_str());
    let names = set.chain(flags.delete_config.iter().map(String::as_str));
    match suggest::config_error(names, error).downcast::<tidelog_client::Error>() {
        Ok(error) => suggest::topic_error(admin, &flags.name, error).await,
        Err(failure) => failure,
    }
}
