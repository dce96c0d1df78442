//! `tidelog cluster voters`

use anyhow::Result;
use clap::Args;
use serde::Serialize;
use tidelog_toolkit::admin::AdminExt as _;
use tidelog_toolkit::moves::Survey;

use super::moves;
use crate::args::ConnectFlags;
use crate::commands::Effect;
use crate::commands::confirm::{self, ConfirmFlag};
use crate::output::{self, OutputFlag, OutputFormat, join};

/// Flags of `tidelog cluster voters`.
#[derive(Debug, Args)]
pub(crate) struct Flags {
    /// The brokers that shall vote: 1, 3, 5, 7 or 9 of them. Without it, the voters are shown
    #[arg(value_name = "ID", value_delimiter = ',')]
    voters: Vec<u32>,
    #[command(flatten)]
    confirm: ConfirmFlag,
    #[command(flatten)]
    output: OutputFlag,
    #[command(flatten)]
    connect: ConnectFlags,
}

impl Flags {
    pub(super) const fn effect(&self) -> Effect {
        if self.voters.is_empty() {
            Effect::Reads
        } else {
            Effect::Changes
        }
    }
}

/// The JSON output.
#[derive(Debug, Serialize)]
struct VotersOutput {
    voters: Vec<u32>,
    /// Differs from `voters` until a change has ended.
    chosen: Vec<u32>,
}

/// Runs the command.
pub(super) async fn run(flags: &Flags) -> Result<()> {
    let admin = flags.connect.admin().await?;
    let mut survey = moves::survey(&admin).await?;
    if !flags.voters.is_empty() {
        let (before, after) = (survey.voters().len(), flags.voters.len());
        if after < before {
            let question = format!("With {after} voters in place of {before}, fewer may fail. Go on?");
            confirm::ask(flags.confirm, &question)?;
        }
        admin.tools().set_voters(&flags.voters).await?;
        let changing = |now: &Survey, _: &Survey| now.voter_change();
        survey = moves::follow(&admin, moves::survey(&admin).await?, changing).await?;
        crate::report!("{}", moves::LIST_VOTERS);
    } else if let Some(change) = survey.voter_change() {
        crate::report!("{change}");
    }
    let shown = VotersOutput {
        voters: survey.voters(),
        chosen: survey.chosen_voters(),
    };
    if flags.output.output == OutputFormat::Json {
        return output::json_line(&shown);
    }
    output::line(&join(&shown.voters))
}
