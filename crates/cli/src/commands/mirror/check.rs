//! `tidelog mirror check`

use std::cell::Cell;

use anyhow::Result;
use clap::Args;
use serde_json::json;
use tidelog_mirror::{Remark, Severity, Source};
use tidelog_types::plural;
use tokio::time::Instant;

use super::source::SourceFlags;
use crate::args::ConnectFlags;
use crate::exit::{Exit, Failure};
use crate::output::{self, Columns, OutputFlag};
use crate::{report, waiting};

/// Flags of `tidelog mirror check`.
#[derive(Debug, Args)]
pub(crate) struct Flags {
    #[command(flatten)]
    pub(super) source: SourceFlags,
    #[command(flatten)]
    output: OutputFlag,
    #[command(flatten)]
    connect: ConnectFlags,
}

pub(super) async fn run(flags: &Flags, source: Source) -> Result<()> {
    let (admin, selection, shown) = (
        flags.connect.admin().await?,
        flags.source.selection(),
        Cell::new(Instant::now()),
    );
    let show = |step: &str| {
        if shown.get().elapsed() >= waiting::NOTICE_DELAY {
            shown.set(Instant::now());
            report!("{step}");
        }
    };
    let checking = tidelog_mirror::check(&admin, source, &selection, show);
    let all = waiting::on(|| "checking the source".to_owned(), checking).await?;
    let json = |one: &Remark| json!({"severity": one.severity.name(), "subject": one.subject, "problem": one.problem, "cure": one.cure});
    output::show(
        flags.output.output,
        &all.iter().map(json).collect::<Vec<_>>(),
        |_| {
            let mut columns = Columns::new(&["FINDING", "SUBJECT", "PROBLEM", "CURE"]);
            for one in all.clone() {
                columns.row([one.severity.name().to_owned(), one.subject, one.problem, one.cure]);
            }
            columns
        },
    )?;
    match all.iter().filter(|one| one.severity == Severity::Blocks).count() {
        0 => Ok(()),
        count => Err(Failure::new(
            Exit::Failed,
            format!("the move has {}; see their cures", plural(count, "blocker")),
        )
        .into()),
    }
}
