//! `tidelog queue describe`

use anyhow::Result;
use clap::Args;
use tidelog_client::QueueDescription;
use tidelog_toolkit::queue::json::ShownDescription;

use super::cells;
use crate::args::ConnectFlags;
use crate::output::{self, Columns, OutputFlag, or_dash};
use crate::suggest::for_queue;

/// Flags of `tidelog queue describe`.
#[derive(Debug, Args)]
pub(crate) struct Flags {
    /// Queue name
    queue: String,
    #[command(flatten)]
    output: OutputFlag,
    #[command(flatten)]
    connect: ConnectFlags,
}

/// Runs the command.
pub(super) async fn run(flags: &Flags) -> Result<()> {
    let admin = flags.connect.admin().await?;
    let (queue, owner) = for_queue(
        &admin,
        &flags.queue,
        admin.describe_queue_and_owner(&flags.queue).await,
    )
    .await?;
    output::show_all(
        flags.output.output,
        &ShownDescription::new(&queue, owner.as_deref()),
        |wide| {
            let summary = cells::summaries(std::slice::from_ref(&queue.summary), wide);
            let mut tables = vec![summary, partitions(&queue)];
            tables.extend((!queue.workers.is_empty()).then(|| workers(&queue)));
            tables.extend((!queue.configs.is_empty()).then(|| configs(&queue)));
            tables.extend(owner.clone().map(|owner| dead_letters(&queue, owner)));
            tables
        },
    )?;
    cells::report_hindrance(&queue.summary);
    Ok(())
}

fn partitions(queue: &QueueDescription) -> Columns {
    let is_held_up = queue
        .partitions
        .iter()
        .any(|partition| partition.hindrance.is_some());
    let mut names = vec![
        "TOPIC",
        "PARTITION",
        "START",
        "END",
        "AVAILABLE",
        "ACQUIRED",
        "DELAYED",
        "DEAD",
    ];
    names.extend(is_held_up.then_some("HELD-UP"));
    let mut columns = Columns::new(&names);
    for partition in &queue.partitions {
        let mut row = vec![
            partition.topic.clone(),
            partition.partition.to_string(),
            or_dash(partition.start_offset),
            or_dash(partition.high_watermark),
        ];
        row.extend(cells::counts(queue.summary.counts.and(Some(partition.counts))));
        let kind = partition.hindrance.as_ref().map(|hindrance| &hindrance.kind);
        row.extend(is_held_up.then(|| or_dash(kind)));
        columns.row(row);
    }
    columns
}

fn dead_letters(queue: &QueueDescription, owner: String) -> Columns {
    let mut columns = Columns::new(&["DEAD-LETTER-TOPIC", "OWNER"]);
    columns.row([or_dash(queue.summary.dead_letter_topic.as_ref()), owner]);
    columns
}

fn workers(queue: &QueueDescription) -> Columns {
    let mut columns = Columns::new(&["WORKER", "SESSIONS", "ACQUIRED"]);
    for worker in &queue.workers {
        let name = unless_empty(&worker.name);
        columns.row([name, worker.sessions.to_string(), worker.acquired.to_string()]);
    }
    columns
}

fn configs(queue: &QueueDescription) -> Columns {
    let mut columns = Columns::new(&["CONFIG", "VALUE", "SOURCE"]);
    for config in &queue.configs {
        let source = if config.is_default { "default" } else { "queue" };
        columns.row([
            config.name.clone(),
            unless_empty(&config.value),
            source.to_owned(),
        ]);
    }
    columns
}

fn unless_empty(text: &str) -> String {
    or_dash((!text.is_empty()).then_some(text))
}
