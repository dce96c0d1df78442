//! `tidelog quota`

use anyhow::Result;
use bytesize::ByteSize;
use clap::{ArgGroup, Args, Subcommand};
use indicatif::BinaryBytes;
use serde::Serialize;
use tidelog_client::QuotaRate;

use super::common::{CommonFlags, EVERY_USER, user_or_every};
use crate::commands::{Effect, run_interruptible};
use crate::output::{self, Columns};

/// `tidelog quota …`
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Limit the bytes per second that a user produces or fetches at each broker
    Set(SetFlags),
    /// Remove a user's limits; the default quota then applies, if one is set
    Remove(RemoveFlags),
    /// List quotas
    List(CommonFlags),
}

/// Flags of `tidelog quota set`.
#[derive(Debug, Args)]
#[command(group = ArgGroup::new("rates").required(true).multiple(true))]
pub(crate) struct SetFlags {
    /// User name, or '*' for the default quota
    #[arg(value_parser = user_or_every)]
    user: String,
    /// Bytes per second that the user may produce, e.g. 10MiB
    #[arg(long, value_name = "BYTES", group = "rates")]
    produce: Option<ByteSize>,
    /// Bytes per second that the user may fetch, e.g. 50MiB
    #[arg(long, value_name = "BYTES", group = "rates")]
    fetch: Option<ByteSize>,
    #[command(flatten)]
    common: CommonFlags,
}

/// Flags of `tidelog quota remove`.
#[derive(Debug, Args)]
pub(crate) struct RemoveFlags {
    /// User name, or '*' for the default quota
    #[arg(value_parser = user_or_every)]
    user: String,
    /// Remove only the limit for producing
    #[arg(long)]
    produce: bool,
    /// Remove only the limit for fetching
    #[arg(long)]
    fetch: bool,
    #[command(flatten)]
    common: CommonFlags,
}

#[derive(Serialize)]
struct ShownChange<'a> {
    user: &'a str,
}

#[derive(Serialize)]
struct ShownQuota {
    user: String,
    produce_bytes_per_second: Option<u64>,
    fetch_bytes_per_second: Option<u64>,
}

/// Runs the subcommand.
pub(crate) fn run(command: &Command) -> Result<()> {
    let (user, common, verb, rates) = match command {
        Command::List(flags) => return run_interruptible(Effect::Reads, list(flags)),
        Command::Set(flags) => {
            let rates = [flags.produce, flags.fetch].map(|size| size.map(|size| Some(size.as_u64())));
            (&flags.user, &flags.common, "set", rates)
        }
        Command::Remove(flags) => {
            let both = flags.produce == flags.fetch;
            let rates = [flags.produce, flags.fetch].map(|is_named| (is_named || both).then_some(None));
            (&flags.user, &flags.common, "removed", rates)
        }
    };
    let rates = [QuotaRate::Produce, QuotaRate::Fetch].into_iter().zip(rates);
    let rates: Vec<_> = rates.filter_map(|(rate, change)| Some((rate, change?))).collect();
    run_interruptible(Effect::Changes, async {
        let receipt = common.connect.admin().await?.set_quota(user, &rates).await?;
        let sentence = match user.as_str() {
            EVERY_USER => format!("default quota {verb}"),
            user => format!("quota of user {user} {verb}"),
        };
        common.done(ShownChange { user }, &sentence, None, &receipt)
    })
}

async fn list(flags: &CommonFlags) -> Result<()> {
    let quotas = flags.connect.admin().await?.list_quotas().await?.into_iter();
    let shown = quotas.map(|quota| ShownQuota {
        user: quota.user,
        produce_bytes_per_second: quota.produce_bytes_per_second,
        fetch_bytes_per_second: quota.fetch_bytes_per_second,
    });
    let shown: Vec<_> = shown.collect();
    output::show(flags.format(), &shown, |_| {
        let cell = |rate: Option<u64>| output::or_dash(rate.map(|bytes| format!("{}/s", BinaryBytes(bytes))));
        let mut columns = Columns::new(&["USER", "PRODUCE", "FETCH"]);
        for quota in &shown {
            let (produce, fetch) = (quota.produce_bytes_per_second, quota.fetch_bytes_per_second);
            columns.row([quota.user.clone(), cell(produce), cell(fetch)]);
        }
        columns
    })
}
