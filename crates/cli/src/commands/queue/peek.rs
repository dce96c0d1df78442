//! `tidelog queue peek`

use anyhow::Result;
use clap::Args;
use tidelog_client::admin::v1::RecordState;
use tidelog_toolkit::admin::AdminExt as _;
use tidelog_toolkit::queue::json::state_name;
use tidelog_toolkit::queue::peek_state;

use super::listing::{Column, ListFlags};
use crate::args::ConnectFlags;
use crate::output::{moment, or_dash, unless_empty};

/// Number of available messages from which a queue may not have looked at all of them.
const LONG_BACKLOG: u64 = 1000;

const COLUMNS: [Column; 7] = [
    ("RECORD", |it| it.position.to_string()),
    ("STATE", |it| state_name(it.state()).to_owned()),
    ("SENT", |it| {
        or_dash(it.record.as_ref().map(|record| moment(record.timestamp_ms)))
    }),
    ("DELIVERIES", |it| it.deliveries.to_string()),
    ("UNTIL", |it| or_dash(it.time_ms.map(moment))),
    ("WORKER", |it| unless_empty(&it.worker)),
    ("REASON", |it| unless_empty(&it.reason)),
];

/// Flags of `tidelog queue peek`.
#[derive(Debug, Args)]
pub(crate) struct Flags {
    /// List only the messages in this state: available, delayed or acquired; repeatable
    #[arg(long, value_parser = peek_state, value_delimiter = ',')]
    state: Vec<RecordState>,
    #[command(flatten)]
    list: ListFlags,
    #[command(flatten)]
    connect: ConnectFlags,
}

/// Runs the command.
pub(super) async fn run(flags: &Flags) -> Result<()> {
    let admin = flags.connect.admin().await?;
    let page = async |token: Option<String>| {
        admin
            .tools()
            .peek(&flags.list.queue, &flags.state, token.as_deref())
            .await
    };
    flags.list.print(&admin, "messages", &COLUMNS, page).await?;
    if flags.state.contains(&RecordState::Delayed)
        && !flags.state.contains(&RecordState::Available)
        && let Ok(queue) = admin.tools().queue_summary(&flags.list.queue).await
        && queue
            .counts
            .is_some_and(|counts| counts.available >= LONG_BACKLOG)
    {
        crate::report!(
            "tidelog: delayed messages behind the queue's backlog may be missing, because they count as \
             available until the queue reaches them; use --state available,delayed to list both"
        );
    }
    Ok(())
}
