//! `tidelog queue vhosts`. Brokers store no vhosts, so they are found in the queues' declarations.

use std::collections::BTreeMap;

use anyhow::Result;
use clap::Args;
use serde::Serialize;
use tidelog_client::{Admin, ErrorCode};
use tidelog_cluster::routing::Vhost;
use tidelog_toolkit::admin::{AdminExt as _, ExchangesExt as _};

use crate::args::ConnectFlags;
use crate::output::{self, Columns, OutputFlag, unless_empty};
use crate::waiting;

/// Flags of `tidelog queue vhosts`.
#[derive(Debug, Args)]
pub(crate) struct Flags {
    #[command(flatten)]
    output: OutputFlag,
    #[command(flatten)]
    connect: ConnectFlags,
}

#[derive(Serialize)]
struct ShownVhost<'a> {
    name: &'a str,
    prefix: &'a str,
    queue_count: usize,
}

/// Runs the command.
pub(super) async fn run(flags: &Flags) -> Result<()> {
    let admin = flags.connect.admin().await?;
    let queues = admin.tools().list_queue_names(None).await?;
    let (vhosts, root) = (by_prefix(&admin, &queues).await?, Vhost::default());
    let mut rows = BTreeMap::new();
    for queue in &queues {
        let vhost = vhosts.get(prefix_of(queue)).unwrap_or(&root);
        let row = rows.entry(vhost.prefix()).or_insert_with(|| ShownVhost {
            name: vhost.as_str(),
            prefix: vhost.prefix(),
            queue_count: 0,
        });
        row.queue_count += 1;
    }
    let shown: Vec<_> = rows.into_values().collect();
    output::show(flags.output.output, &shown, |_| {
        let mut columns = Columns::new(&["VHOST", "PREFIX", "QUEUES"]);
        for one in &shown {
            columns.row([
                one.name.to_owned(),
                unless_empty(one.prefix),
                one.queue_count.to_string(),
            ]);
        }
        columns
    })
}

/// Returns the vhosts other than `/` in which one of these queues was declared.
pub(super) async fn by_prefix(admin: &Admin, queues: &[String]) -> Result<BTreeMap<String, Vhost>> {
    let (routing, mut vhosts) = (admin.exchanges("/"), BTreeMap::<String, Vhost>::new());
    for queue in queues {
        let prefix = prefix_of(queue);
        if prefix.is_empty() || vhosts.contains_key(prefix) {
            continue;
        }
        let vhost = match routing.tools().queue_use_page(queue, 1, None).await {
            // The queue was deleted after it was listed.
            Err(error) if error.code() == Some(ErrorCode::GroupIdNotFound) => continue,
            result => Vhost::new(&result?.vhost),
        };
        waiting::answered();
        if vhost.prefix() == prefix {
            vhosts.insert(prefix.to_owned(), vhost);
        }
    }
    Ok(vhosts)
}

/// Returns the part of a name that may be a vhost's prefix.
pub(super) fn prefix_of(queue: &str) -> &str {
    queue.find('.').map_or("", |dot| &queue[..=dot])
}
