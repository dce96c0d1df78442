//! Finds what would break in a move. It writes to neither cluster.
//!
//! - `finding`: the results
//! - `topics`: configs, records and sizes
//! - `cluster`: groups, brokers' configs, users and their rights

mod cluster;
mod finding;
mod topics;

use anyhow::Result;
use tidelog_client::Admin;

use self::finding::Remarks;
pub use self::finding::{Remark, Severity};
use crate::source::Source;
use crate::topics::Selection;

/// Returns the findings, with the blockers first. `show` gets the name of each step.
pub async fn check(
    admin: &Admin,
    mut source: Source,
    selection: &Selection,
    show: impl Fn(&str),
) -> Result<Vec<Remark>> {
    let (metadata, mut all) = (source.metadata(true).await?, Remarks::default());
    topics::check((admin, &mut source), (&metadata, selection), &mut all, &show).await?;
    show("reading groups, configs and rights");
    cluster::check((admin, &mut source), (&metadata, selection), &mut all).await;
    all.add(
        Severity::Unseen,
        "clients",
        "their versions cannot be read",
        "compare them with the tested clients in the manual",
    );
    all.add(
        Severity::Unseen,
        "__consumer_offsets",
        "tools that read this topic stop working",
        "let them use the admin calls",
    );
    Ok(all.sorted())
}
