//! `tidelog bucket resume-retention`.

use anyhow::{Result, ensure};
use bytesize::ByteSize;
use clap::Args;
use serde_json::{Map, json};
use tidelog_toolkit::admin::AdminExt as _;

use super::reporting;
use crate::args::ConnectFlags;
use crate::commands::confirm::{self, ConfirmFlag};
use crate::output::{self, Columns, OutputFlag, OutputFormat};

#[derive(Debug, Args)]
pub(crate) struct Flags {
    /// Show what retention would delete, and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Go on although some partitions could not be checked
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    confirm: ConfirmFlag,
    #[command(flatten)]
    output: OutputFlag,
    #[command(flatten)]
    connect: ConnectFlags,
}

pub(super) async fn run(flags: &Flags) -> Result<()> {
    let (admin, format) = (flags.connect.admin().await?, flags.output.output);
    let preview = reporting(admin.tools().preview_retention(), || {
        "looking for expired records".to_owned()
    });
    let Some(expired) = preview.await? else {
        let shown = json!({"resumed": false, "expired": {}});
        return output::done(format, &shown, "retention does not rest, so nothing was changed");
    };
    let unchecked = expired.iter().filter(|(_, one)| one.is_unchecked);
    let unchecked: Vec<_> = unchecked.map(|(topic, _)| topic.clone()).collect();
    ensure!(
        unchecked.is_empty() || flags.force,
        "the expired records of {} are not known yet, so nothing was changed; retry when the cluster is \
         healthy, or pass --force, which may delete all their records",
        output::some_of(&unchecked)
    );
    let (mut columns, mut topics) = (Columns::new(&["TOPIC", "EXPIRED RECORDS", "SIZE"]), Map::new());
    for (topic, one) in &expired {
        columns.row([
            topic.clone(),
            one.records.to_string(),
            ByteSize(one.size_bytes).to_string(),
        ]);
        topics.insert(
            topic.clone(),
            json!({"records": one.records, "size_bytes": one.size_bytes}),
        );
    }
    if format != OutputFormat::Json && expired.is_empty() {
        output::line("no record has expired")?;
    } else if format != OutputFormat::Json {
        columns.print()?;
    }
    let deleted = admin.list_deleted_topics().await?.into_iter();
    let deleted: Vec<_> = deleted.map(|topic| topic.name).collect();
    if format != OutputFormat::Json && !deleted.is_empty() {
        output::line(&format!(
            "these deleted topics will be erased when their delay is over, also from the history; `tidelog \
             topic restore` keeps one: {}",
            output::some_of(&deleted)
        ))?;
    }
    let sentence = if flags.dry_run {
        "nothing was changed (dry run); to keep records, raise their topic's retention first"
    } else {
        confirm::ask(flags.confirm, "Let retention delete all expired records?")?;
        admin.tools().resume_retention().await?;
        "retention deletes again"
    };
    output::done(
        format,
        &json!({"resumed": !flags.dry_run, "expired": topics, "deleted_topics": deleted}),
        sentence,
    )
}
