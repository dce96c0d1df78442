//! `tidelog mirror run`

use std::cell::RefCell;

use anyhow::Result;
use bytesize::ByteSize;
use clap::Args;
use reqwest::Url;
use tidelog_client::Admin;
use tidelog_client::admin::v1::MirrorReport;
use tidelog_mirror::{Observer, RunOptions, Source};
use tidelog_types::plural;
use tokio_util::sync::CancellationToken;

use super::source::SourceFlags;
use super::status::progress;
use crate::args::ConnectFlags;
use crate::commands::schema::Registry;
use crate::report;

/// Flags of `tidelog mirror run`.
#[derive(Debug, Args)]
pub(crate) struct Flags {
    /// A name for the mirror
    mirror: String,
    #[command(flatten)]
    pub(super) source: SourceFlags,
    /// The source's schema registry, with USER:PASSWORD@ if it needs a login; its schemas are
    /// copied before their records
    #[arg(
        long,
        value_name = "URL",
        env = "TIDELOG_FROM_REGISTRY",
        hide_env_values = true
    )]
    from_registry: Option<Url>,
    /// Stop copying schemas, although an earlier run has copied them
    #[arg(long, conflicts_with = "from_registry")]
    without_registry: bool,
    /// The most bytes to read from the source in a second, e.g. 50MiB
    #[arg(long, value_name = "BYTES")]
    rate: Option<ByteSize>,
    /// Go on where the source has deleted records before they were copied
    #[arg(long)]
    accept_gaps: bool,
    #[command(flatten)]
    connect: ConnectFlags,
}

struct Terminal {
    admin: Admin,
    registry: Option<Registry>,
    /// The problems that are already printed.
    problems: RefCell<Vec<String>>,
}

impl Observer for Terminal {
    async fn copy_schemas(&self) -> Result<()> {
        match &self.registry {
            Some(registry) => registry.copy_to(&self.admin).await,
            None => Ok(()),
        }
    }

    fn show(&self, report: &MirrorReport, partition_count: usize) {
        let known = self.problems.replace(report.problems.clone());
        for problem in report.problems.iter().filter(|problem| !known.contains(problem)) {
            report!("tidelog: warning: {problem}");
        }
        report!("{}: {}", plural(partition_count, "partition"), progress(report));
    }
}

pub(super) async fn run(flags: &Flags, source: Source, signalled: CancellationToken) -> Result<()> {
    let terminal = Terminal {
        admin: flags.connect.admin().await?,
        registry: flags.from_registry.clone().map(Registry::new).transpose()?,
        problems: RefCell::default(),
    };
    let options = RunOptions {
        name: flags.mirror.clone(),
        selection: flags.source.selection(),
        rate: flags.rate.map(|rate| rate.as_u64()),
        accepts_gaps: flags.accept_gaps,
        drops_schemas: flags.without_registry,
        has_schemas: terminal.registry.is_some(),
    };
    report!(
        "mirror {} reads the source's topics; Ctrl-C stops it",
        flags.mirror
    );
    let copying = tidelog_mirror::run(terminal.admin.clone(), source, options, &terminal);
    signalled.run_until_cancelled(copying).await.transpose().map(drop)
}
