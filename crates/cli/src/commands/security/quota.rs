//! `tidelog quota`

use anyhow::Result;
use bytesize::ByteSize;
use clap::{ArgGroup, Args, Subcommand};
use indicatif::BinaryBytes;
use serde::Serialize;
use tidelog_toolkit::admin::{AdminExt as _, QuotaRate};
use tidelog_toolkit::quotas;

use super::common::{CommonFlags, EVERY_USER, user_or_every};
use crate::commands::{Effect, run_interruptible};
use crate::output::{self, Columns};

/// `tidelog quota …`
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Limit the bytes that a user produces, fetches or stores at each broker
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
    /// Size of the topics and queues that the user has created, e.g. 20GiB
    #[arg(long, value_name = "BYTES", group = "rates")]
    stored: Option<ByteSize>,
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
    /// Remove only the limit of stored bytes
    #[arg(long)]
    stored: bool,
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
    stored_bytes: Option<u64>,
}

/// Runs the subcommand.
pub(crate) fn run(command: &Command) -> Result<()> {
    let (user, common, verb, [rates @ .., stored]) = match command {
        Command::List(flags) => return run_interruptible(Effect::Reads, list(flags)),
        Command::Set(flags) => {
            let rates =
                [flags.produce, flags.fetch, flags.stored].map(|size| size.map(|size| Some(size.as_u64())));
            (&flags.user, &flags.common, "set", rates)
        }
        Command::Remove(flags) => {
            let all = !(flags.produce || flags.fetch || flags.stored);
            let rates =
                [flags.produce, flags.fetch, flags.stored].map(|is_named| (is_named || all).then_some(None));
            (&flags.user, &flags.common, "removed", rates)
        }
    };
    let rates = [QuotaRate::Produce, QuotaRate::Fetch].into_iter().zip(rates);
    let rates: Vec<_> = rates.filter_map(|(rate, change)| Some((rate, change?))).collect();
    run_interruptible(Effect::Changes, async {
        let admin = common.connect.admin().await?;
        let receipt = quotas::alter(&admin, user, &rates, stored.as_ref()).await?;
        let sentence = match user.as_str() {
            EVERY_USER => format!("default quota {verb}"),
            user => format!("quota of user {user} {verb}"),
        };
        common.done(ShownChange { user }, &sentence, None, &receipt)
    })
}

async fn list(flags: &CommonFlags) -> Result<()> {
    let quotas = flags
        .connect
        .admin()
        .await?
        .tools()
        .list_quotas()
        .await?
        .into_iter();
    let shown = quotas.map(|quota| ShownQuota {
        user: quota.user,
        produce_bytes_per_second: quota.produce_bytes_per_second,
        fetch_bytes_per_second: quota.fetch_bytes_per_second,
        stored_bytes: quota.stored_bytes,
    });
    let shown: Vec<_> = shown.collect();
    output::show(flags.format(), &shown, |_| {
        let cell = |rate: Option<u64>| output::or_dash(rate.map(|bytes| format!("{}/s", BinaryBytes(bytes))));
        let count = 3 + usize::from(shown.iter().any(|quota| quota.stored_bytes.is_some()));
        let mut columns = Columns::new(&["USER", "PRODUCE", "FETCH", "STORED"][..count]);
        for quota in &shown {
            let (produce, fetch) = (quota.produce_bytes_per_second, quota.fetch_bytes_per_second);
            columns.row(
                [
                    quota.user.clone(),
                    cell(produce),
                    cell(fetch),
                    output::or_dash(quota.stored_bytes.map(BinaryBytes)),
                ]
                .into_iter()
                .take(count)
                .collect::<Vec<_>>(),
            );
        }
        columns
    })
}
