//! `tidelog mirror status`

use anyhow::Result;
use bytesize::ByteSize;
use clap::Args;
use serde_json::{Value, json};
use tidelog_client::admin::v1::{Mirror, MirrorReport};
use tidelog_toolkit::admin::{AdminExt as _, MirrorExt as _, MirrorTopic};
use tidelog_toolkit::units::rough_duration;

use crate::args::ConnectFlags;
use crate::exit::{Exit, Failure};
use crate::output::{self, Columns, OutputFlag};

/// Flags of `tidelog mirror status`.
#[derive(Debug, Args)]
pub(crate) struct Flags {
    /// Show only this mirror, with its topics
    mirror: Option<String>,
    #[command(flatten)]
    output: OutputFlag,
    #[command(flatten)]
    connect: ConnectFlags,
}

pub(super) async fn run(flags: &Flags) -> Result<()> {
    let (mut all, topics) = flags
        .connect
        .admin()
        .await?
        .tools()
        .list_mirrors(flags.mirror.as_deref())
        .await?;
    if let Some(name) = &flags.mirror {
        all.retain(|mirror| mirror.name == *name);
        if all.is_empty() {
            let text = format!("mirror {name:?} does not exist; `tidelog mirror status` lists the mirrors");
            return Err(Failure::new(Exit::NotFound, text).into());
        }
    }
    let own = flags.mirror.as_ref().map(|_| &topics[..]);
    let shown: Vec<_> = all.iter().map(|mirror| to_json(mirror, own)).collect();
    output::show_all(flags.output.output, &shown, |_| tables(&all, &topics))
}

fn to_json(mirror: &Mirror, topics: Option<&[MirrorTopic]>) -> Value {
    let topic = |one: &MirrorTopic| json!({"topic": one.name, "partitions": one.partitions, "promoted": one.is_promoted, "skipped": one.skipped});
    json!({
        "mirror": mirror.name,
        "source_cluster_id": mirror.source_cluster_id,
        "running": mirror.is_running(),
        "mirrored_topics": mirror.topic_count,
        "copied_groups": mirror.report().group_count,
        "lag": mirror.report().lag,
        "bytes_per_second": mirror.report().bytes_per_second,
        "round_age_ms": mirror.report().round_age_ms,
        "problems": mirror.report().problems,
        "topics": topics.map(|all| all.iter().map(topic).collect::<Vec<_>>()),
    })
}

fn tables(all: &[Mirror], topics: &[MirrorTopic]) -> Vec<Columns> {
    let mut tables = vec![Columns::new(&[
        "MIRROR", "SOURCE", "TOPICS", "GROUPS", "PROGRESS",
    ])];
    let mut problems = None;
    for mirror in all {
        let state = match mirror.topic_count {
            _ if mirror.is_running() => progress(mirror.report()),
            0 => "ended".to_owned(),
            _ => format!(
                "not running for {}; {}",
                span(mirror.silence_ms),
                last_round(mirror.report())
            ),
        };
        tables[0].row([
            mirror.name.clone(),
            mirror.source_cluster_id.clone(),
            mirror.topic_count.to_string(),
            mirror.report().group_count.to_string(),
            state,
        ]);
        for problem in &mirror.report().problems {
            problems
                .get_or_insert_with(|| Columns::new(&["MIRROR", "PROBLEM"]))
                .row([mirror.name.clone(), problem.clone()]);
        }
    }
    let mut own = Columns::new(&["TOPIC", "PARTITIONS", "STATE", "SKIPPED"]);
    for topic in topics {
        let state = if topic.is_promoted { "promoted" } else { "mirrored" };
        own.row([
            topic.name.to_string(),
            topic.partitions.to_string(),
            state.to_owned(),
            topic.skipped.to_string(),
        ]);
    }
    tables.extend((!topics.is_empty()).then_some(own).into_iter().chain(problems));
    tables
}

fn span(ms: u64) -> String {
    rough_duration(ms as i64)
}

pub(super) fn last_round(report: &MirrorReport) -> String {
    let complete = |age| format!("the copy is complete up to {} ago", span(age));
    report
        .round_age_ms
        .map_or_else(|| "the copy was never complete".to_owned(), complete)
}

pub(super) fn progress(report: &MirrorReport) -> String {
    let left = report.lag.checked_div(report.gain).filter(|seconds| *seconds > 0);
    let left = left.map(|seconds| format!(", about {} left", span(seconds.saturating_mul(1000))));
    let rate = ByteSize::b(report.bytes_per_second);
    format!(
        "{} offsets behind, {rate}/s{}; {}",
        report.lag,
        left.unwrap_or_default(),
        last_round(report)
    )
}
