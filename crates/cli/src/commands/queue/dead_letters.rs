//! `tidelog queue dead-letters`

use anyhow::Result;
use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use tidelog_client::Admin;
use tidelog_toolkit::admin::AdminExt as _;

use super::listing::{Column, ListFlags};
use super::parking::FromFlag;
use crate::args::ConnectFlags;
use crate::commands::confirm::several;
use crate::output::{moment, or_dash, unless_empty};

const COLUMNS: [Column; 5] = [
    ("RECORD", |it| it.position.to_string()),
    ("DELIVERIES", |it| it.deliveries.to_string()),
    ("REASON", |it| unless_empty(&it.reason)),
    ("COPY", |it| or_dash(it.dead_letter.as_ref())),
    ("DIED", |it| or_dash(it.time_ms.map(moment))),
];

/// A letter behind an exchange knows neither its deliveries nor its original.
const PARKED_COLUMNS: [Column; 3] = [COLUMNS[0], COLUMNS[2], COLUMNS[4]];

/// Flags of `tidelog queue dead-letters`.
#[derive(Debug, Args)]
pub(crate) struct Flags {
    /// Only the dead letters whose reason contains this text, in the same case
    #[arg(long, value_name = "TEXT", value_parser = NonEmptyStringValueParser::new())]
    reason: Option<String>,
    #[command(flatten)]
    list: ListFlags,
    #[command(flatten)]
    from: FromFlag,
    #[command(flatten)]
    connect: ConnectFlags,
}

/// Runs the command.
pub(super) async fn run(flags: &Flags) -> Result<()> {
    let (admin, name) = (flags.connect.admin().await?, &flags.list.queue);
    let place = flags.from.place(&admin, name, |_| true).await;
    let letters = admin
        .tools()
        .dead_letters(name)
        .parked_in(place.parking.as_deref());
    let page = async |token: Option<String>| {
        letters
            .with_reason(flags.reason.as_deref())
            .page(token.as_deref())
            .await
    };
    let columns: &[Column] = if place.parking.is_some() {
        &PARKED_COLUMNS
    } else {
        &COLUMNS
    };
    if !flags.list.print(&admin, "dead letters", columns, page).await? {
        point_to_source(&admin, name).await;
    }
    place.report_rest(name);
    Ok(())
}

/// Explains an empty result if the queue holds the dead letters of others.
async fn point_to_source(admin: &Admin, name: &str) {
    if let Ok(queue) = admin.tools().describe_queue(name).await
        && !queue.source_queues.is_empty()
    {
        crate::report!(
            "tidelog: queue \"{name}\" holds the dead letters of {}; name the queue in which they died",
            several("queue", &queue.source_queues)
        );
    }
}
