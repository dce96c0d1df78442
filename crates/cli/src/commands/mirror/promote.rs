//! `tidelog mirror promote`

use anyhow::Result;
use clap::Args;
use regex::Regex;
use serde_json::json;
use tidelog_mirror::whole_name;
use tidelog_toolkit::admin::MirrorExt as _;
use tidelog_types::plural;

use super::status::last_round;
use crate::args::ConnectFlags;
use crate::commands::confirm::{self, ConfirmFlag};
use crate::commands::schema::skip_ids;
use crate::output::{self, OutputFlag};
use crate::{report, waiting};

/// Flags of `tidelog mirror promote`.
#[derive(Debug, Args)]
pub(crate) struct Flags {
    /// Mirror name
    mirror: String,
    /// The topics whose whole name matches
    #[arg(long, value_name = "REGEX", default_value = ".*", value_parser = whole_name)]
    topics: Regex,
    /// Do not wait for the source, and end the running mirror; what is not copied is lost
    #[arg(long)]
    source_is_lost: bool,
    /// Promote even if retention then deletes records that a group has not read
    #[arg(long, conflicts_with = "source_is_lost")]
    accept_loss: bool,
    /// The offsets that each partition then leaves unused
    #[arg(
        long,
        value_name = "N",
        default_value_t = 1_000_000,
        requires = "source_is_lost"
    )]
    skip: u32,
    #[command(flatten)]
    confirm: ConfirmFlag,
    #[command(flatten)]
    output: OutputFlag,
    #[command(flatten)]
    connect: ConnectFlags,
}

pub(super) fn confirm(flags: &Flags) -> Result<()> {
    if !flags.source_is_lost {
        return Ok(());
    }
    confirm::ask(
        flags.confirm,
        &format!("Give up the records that mirror {} has not copied?", flags.mirror),
    )
}

pub(super) async fn run(flags: &Flags) -> Result<()> {
    let admin = flags.connect.admin().await?;
    let (mirror, topics) = tidelog_mirror::choose(&admin, &flags.mirror, &flags.topics).await?;
    if flags.source_is_lost {
        report!("{}", last_round(mirror.report()));
        skip_ids(&admin).await?;
        tidelog_mirror::promote_without_source(&admin, &mirror, &topics, flags.skip.into()).await?;
        if topics.len() < mirror.topic_count as usize {
            report!("tidelog: warning: the mirror has ended; start it again for its other topics");
        }
    } else {
        let check = async |mirror: &_| {
            if flags.accept_loss {
                return Ok(());
            }
            tidelog_mirror::check_readers(&admin, mirror, &topics, jiff::Timestamp::now().as_millisecond())
                .await
        };
        check(&mirror).await?;
        let mut last = String::new();
        let show = |reason: &str| {
            waiting::answered();
            if std::mem::replace(&mut last, reason.to_owned()) != reason {
                report!("waiting, because {reason}");
            }
        };
        for problem in tidelog_mirror::promote(&admin, &flags.mirror, &topics, show, check).await? {
            report!("tidelog: warning: {problem}");
        }
    }
    let names: Vec<_> = topics.iter().map(|topic| topic.name.to_string()).collect();
    let sentence = format!("promoted {}", plural(names.len(), "topic"));
    output::done(
        flags.output.output,
        &json!({"mirror": flags.mirror, "promoted": names}),
        &sentence,
    )
}
