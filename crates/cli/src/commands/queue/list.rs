//! `tidelog queue list`

use anyhow::Result;
use clap::Args;
use serde::Serialize;
use tidelog_client::Admin;
use tidelog_client::admin::v1::QueueSummary;
use tidelog_cluster::routing::Vhost;
use tidelog_toolkit::admin::AdminExt as _;
use tidelog_toolkit::queue::json::ShownQueue;

use super::{cells, vhosts};
use crate::args::ConnectFlags;
use crate::output::{self, OutputFlag};
use crate::report;

/// Flags of `tidelog queue list`.
#[derive(Debug, Args)]
pub(crate) struct Flags {
    /// List only the queues of this topic
    #[arg(short, long, value_name = "TOPIC")]
    topic: Option<String>,
    /// List only the queues of this virtual host, by the names that its AMQP clients use
    #[arg(long, value_name = "VHOST")]
    vhost: Option<String>,
    #[command(flatten)]
    output: OutputFlag,
    #[command(flatten)]
    connect: ConnectFlags,
}

#[derive(Serialize)]
struct ShownEntry<'a> {
    #[serde(flatten)]
    queue: ShownQueue<'a>,
    #[serde(skip_serializing_if = "Option::is_none")]
    amqp_name: Option<&'a str>,
}

/// Runs the command.
pub(super) async fn run(flags: &Flags) -> Result<()> {
    let admin = flags.connect.admin().await?;
    let mut queues = admin.tools().list_queues(flags.topic.as_deref()).await?;
    let vhost = Vhost::new(flags.vhost.as_deref().unwrap_or_default());
    if flags.vhost.is_some() {
        narrow(&admin, &vhost, &mut queues).await?;
    }
    let shown: Vec<_> = queues
        .iter()
        .map(|queue| ShownEntry {
            queue: queue.into(),
            amqp_name: flags.vhost.is_some().then(|| vhost.local(&queue.name)),
        })
        .collect();
    output::show(flags.output.output, &shown, |wide| {
        let mut renamed = queues.clone();
        for queue in &mut renamed {
            queue.name.drain(..vhost.prefix().len());
        }
        let rows: Vec<_> = renamed.iter().map(|queue| (queue, queue.rates)).collect();
        let rates: &[&str] = if wide {
            &cells::RATES
        } else {
            &["IN/S", "ACCEPTED/S", "WAIT"]
        };
        cells::summaries(&rows, rates, wide)
    })?;
    for queue in &queues {
        cells::report_hindrance(queue);
    }
    Ok(())
}

/// Keeps the queues of one vhost.
async fn narrow(admin: &Admin, vhost: &Vhost, queues: &mut Vec<QueueSummary>) -> Result<()> {
    if vhost.prefix().is_empty() {
        let others = vhosts::by_prefix(admin, &admin.tools().list_queue_names(None).await?).await?;
        queues.retain(|queue| !others.contains_key(vhosts::prefix_of(&queue.name)));
    } else {
        queues.retain(|queue| queue.name.starts_with(vhost.prefix()));
    }
    if queues.is_empty() {
        report!("tidelog: found no queue in vhost '{vhost}'; see `tidelog queue vhosts`");
    }
    Ok(())
}
