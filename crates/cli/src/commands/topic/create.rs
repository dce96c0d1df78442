//! `tidelog topic create`

use anyhow::Result;
use clap::Args;
use serde::Serialize;
use tidelog_client::admin::CreatedTopic;
use tidelog_client::{Admin, ErrorCode, NewTopic};
use tidelog_types::plural;

use super::configs::{finds_bucket, name_and_value, no_effect_note, without_effect};
use crate::args::ConnectFlags;
use crate::exit::Failure;
use crate::output::OutputFlag;
use crate::{output, suggest};

/// Flags of `tidelog topic create`.
#[derive(Debug, Args)]
pub(crate) struct Flags {
    /// Topic name: 1 to 249 characters from a-z A-Z 0-9 . _ -
    name: String,
    /// Number of partitions; by default the broker's setting (3 unless configured)
    #[arg(short, long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    partitions: Option<u32>,
    /// Replicas per partition; by default 3, or the number of brokers if that is lower
    #[arg(short, long, visible_alias = "replicas", value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    replication_factor: Option<u32>,
    /// Topic config, by its Kafka name, e.g. retention.ms=1d or max.message.bytes=4MiB; repeatable
    #[arg(short, long, value_name = "NAME=VALUE", value_parser = name_and_value)]
    config: Vec<(String, String)>,
    /// Succeed if the topic already exists
    #[arg(long)]
    if_not_exists: bool,
    /// Validate the request without creating the topic
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    output: OutputFlag,
    #[command(flatten)]
    connect: ConnectFlags,
}

/// The JSON output.
#[derive(Debug, Serialize)]
struct CreateOutput {
    name: String,
    /// Null unless the topic was created.
    topic_id: Option<String>,
    /// False if the topic existed already, and after a dry run.
    created: bool,
    partitions: Option<u32>,
    replication_factor: Option<u32>,
    /// Configs that were set but have no effect.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    without_effect: Vec<String>,
}

/// Runs the command.
pub(super) async fn run(flags: &Flags) -> Result<()> {
    if let Some(flag) = flags.config.iter().find_map(|(name, value)| flag_of(name, value)) {
        return Err(flag.into());
    }
    let admin = flags.connect.admin().await?;
    let created = match admin.create_topic(new_topic(flags)).await {
        Ok(created) => Some(created),
        Err(error) if flags.if_not_exists && error.code() == Some(ErrorCode::TopicAlreadyExists) => None,
        Err(error) => {
            let names = flags.config.iter().map(|(name, _)| name.as_str());
            return Err(suggest::config_error(names, error));
        }
    };
    let idle = idle(&admin, flags).await;
    output::done(
        flags.output.output,
        &shown(flags, created.as_ref(), &idle),
        &message(flags, created.as_ref(), &idle),
    )
}

fn new_topic(flags: &Flags) -> NewTopic {
    let mut topic = NewTopic::new(&flags.name)
        .validate_only(flags.dry_run)
        .timeout(flags.connect.timeout());
    if let Some(partitions) = flags.partitions {
        topic = topic.partitions(partitions);
    }
    if let Some(replicas) = flags.replication_factor {
        topic = topic.replication_factor(replicas);
    }
    for (name, value) in &flags.config {
        topic = topic.config(name, value);
    }
    topic
}

/// Returns a usage error if `name` was given with `--config` but is not a topic config and has its
/// own flag, such as `--partitions`.
fn flag_of(name: &str, value: &str) -> Option<Failure> {
    let flag = match name {
        "partitions" | "num.partitions" => "--partitions",
        "replication.factor" | "default.replication.factor" => "--replication-factor",
        _ => return None,
    };
    Some(Failure::usage(format!(
        "{name:?} is not a topic config; use {flag} {value}"
    )))
}

fn shown(flags: &Flags, created: Option<&CreatedTopic>, idle: &[&str]) -> CreateOutput {
    let topic_id = created.and_then(|created| created.topic_id);
    CreateOutput {
        name: flags.name.clone(),
        topic_id: topic_id.map(|id| id.to_string()),
        created: topic_id.is_some(),
        partitions: created.map(|created| created.partitions),
        replication_factor: created.map(|created| created.replication_factor),
        without_effect: idle.iter().copied().map(str::to_owned).collect(),
    }
}

async fn idle<'a>(admin: &Admin, flags: &'a Flags) -> Vec<&'a str> {
    let mut set = flags.config.iter().rev();
    let policy = set.find(|(name, _)| name == "cleanup.policy");
    let policy = policy.map_or("delete", |(_, policy)| policy.as_str());
    let names = flags.config.iter().map(|(name, _)| name.as_str());
    let has_bucket = finds_bucket(admin, &flags.name, names.clone()).await;
    without_effect(names, policy, has_bucket)
}

fn message(flags: &Flags, created: Option<&CreatedTopic>, idle: &[&str]) -> String {
    let name = &flags.name;
    match created {
        None => format!("topic {name} already exists"),
        Some(created) => format!(
            "topic {name} {}: {}, replication factor {}{}",
            if flags.dry_run {
                "would be created (dry run)"
            } else {
                "created"
            },
            plural(created.partitions, "partition"),
            created.replication_factor,
            no_effect_note(idle)
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn config_with_own_flag_suggests_that_flag() {
        let refusal = flag_of("partitions", "12").unwrap();
        assert_eq!(refusal.exit, crate::exit::Exit::Usage);
        assert!(refusal.message.contains("--partitions 12"), "{refusal}");
        assert!(flag_of("replication.factor", "3").is_some() && flag_of("max.message.bytes", "1").is_none());
    }
}
