//! `tidelog bucket restore` and `tidelog bucket refill`: records return into the running cluster.

use std::collections::BTreeMap;

use anyhow::Result;
use clap::Args;
use serde_json::json;
use tidelog_toolkit::admin::AdminExt as _;
use tidelog_toolkit::moment::moment;
use tidelog_types::plural;

use super::reporting;
use crate::args::ConnectFlags;
use crate::output::{self, OutputFlag};

#[derive(Debug, Args)]
pub(crate) struct RestoreFlags {
    /// The topic's name at that time
    topic: String,
    /// Take the last restore point up to this time, such as 2026-11-30T14:00Z or -1h
    #[arg(long, value_name = "TIME", value_parser = moment, allow_hyphen_values = true)]
    at: i64,
    /// The name of the new topic
    #[arg(long = "as", value_name = "NAME")]
    name: String,
    /// Go on although that point lacks some of the topic's records
    #[arg(long)]
    accept_loss: bool,
    #[command(flatten)]
    output: OutputFlag,
    #[command(flatten)]
    connect: ConnectFlags,
}

#[derive(Debug, Args)]
pub(crate) struct RefillFlags {
    /// The topics; by default all that have a partition without a leader
    topics: Vec<String>,
    /// Go on although a broker that is down has later records, or an object is missing
    #[arg(long)]
    accept_loss: bool,
    #[command(flatten)]
    output: OutputFlag,
    #[command(flatten)]
    connect: ConnectFlags,
}

pub(super) async fn restore(flags: &RestoreFlags) -> Result<()> {
    let (admin, topic, name) = (flags.connect.admin().await?, &flags.topic, &flags.name);
    let copy = admin
        .tools()
        .restore_topic_from_bucket(topic, name, flags.at, flags.accept_loss);
    let copy = reporting(copy, || format!("copying {topic} within the bucket")).await?;
    for partition in &copy.incomplete {
        crate::report!("warning: {name}-{partition} lacks records that the bucket does not have");
    }
    let part = if copy.incomplete.is_empty() {
        "the"
    } else {
        "a part of the"
    };
    let sentence = format!(
        "topic {name} has {part} records that {topic} had at {}. It has no retention; set one, or delete it \
         when you are done",
        output::exact_moment(copy.point_ms)
    );
    let shown = json!({"topic": name, "point_ms": copy.point_ms, "end_offsets": copy.ends,
        "incomplete_partitions": copy.incomplete});
    output::done(flags.output.output, &shown, &sentence)
}

pub(super) async fn refill(flags: &RefillFlags) -> Result<()> {
    let (admin, mut topics) = (flags.connect.admin().await?, flags.topics.clone());
    if topics.is_empty() {
        topics.extend(
            admin
                .list_topics(true)
                .await?
                .topics
                .into_iter()
                .map(|topic| topic.name),
        );
    }
    // The other topics need their groups' positions.
    topics.sort_by_key(|topic| !topic.starts_with("__"));
    let (mut ends, mut failure) = (BTreeMap::new(), None);
    for topic in &topics {
        match reporting(admin.tools().refill_from_bucket(topic, flags.accept_loss), || {
            format!("refilling {topic}")
        })
        .await
        {
            Ok(filled) => {
                for (partition, end) in filled {
                    crate::report!("{topic}-{partition} is back, and goes on at offset {end}");
                    ends.insert(format!("{topic}-{partition}"), end);
                }
            }
            // One topic must not keep the others from coming back.
            Err(error) => {
                if let Some(earlier) = failure.replace(error) {
                    crate::report!("tidelog: {earlier}");
                }
            }
        }
    }
    failure.map_or(Ok(()), Err)?;
    let sentence = match ends.len() {
        0 => "no partition lacks a leader, so nothing was changed".to_owned(),
        count => format!(
            "refilled {}; records that neither the bucket nor a replica had are lost",
            plural(count, "partition")
        ),
    };
    output::done(flags.output.output, &json!({"end_offsets": ends}), &sentence)
}
