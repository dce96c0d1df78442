//! `tidelog group list`

use anyhow::Result;
use clap::Args;
use serde::Serialize;
use tidelog_client::admin::v1::GroupSummary;

use crate::args::ConnectFlags;
use crate::output::{self, Columns, OutputFlag};
use crate::staleness::refuse_stale;

/// Flags of `tidelog group list`.
#[derive(Debug, Args)]
pub(crate) struct Flags {
    #[command(flatten)]
    output: OutputFlag,
    #[command(flatten)]
    connect: ConnectFlags,
}

#[derive(Debug, Serialize)]
struct ShownListing {
    group: String,
    state: String,
    members: u32,
}

/// Runs the command.
pub(super) async fn run(flags: &Flags) -> Result<()> {
    let admin = flags.connect.admin().await?;
    let listed = admin.list_groups().await?;
    let shown: Vec<ShownListing> = listed.groups.into_iter().map(ShownListing::from).collect();
    output::show(flags.output.output, &shown, |_| columns(&shown))?;
    Ok(refuse_stale(listed.answered_by.as_ref())?)
}

fn columns(groups: &[ShownListing]) -> Columns {
    let mut columns = Columns::new(&["GROUP", "STATE", "MEMBERS"]);
    for group in groups {
        columns.row([
            group.group.clone(),
            group.state.clone(),
            group.members.to_string(),
        ]);
    }
    columns
}

impl From<GroupSummary> for ShownListing {
    fn from(group: GroupSummary) -> Self {
        Self {
            group: group.group_id,
            state: group.state,
            members: group.members,
        }
    }
}
