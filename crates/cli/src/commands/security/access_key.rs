//! `tidelog access-key`

use std::time::Duration;

use anyhow::Result;
use clap::{Args, Subcommand};
use serde::Serialize;
use tidelog_types::{AccessKeyId, UserName};

use super::common::{CommonFlags, warn};
use super::token::{ShownToken, lifetime, show};
use crate::commands::confirm::{self, ConfirmFlag};
use crate::commands::each::Each;
use crate::commands::{Effect, run_interruptible};
use crate::exit::Failure;
use crate::output::{self, OutputFormat};

/// `tidelog access-key …`
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Create a key that signs SQS requests as a user, and print it once as environment variables
    Create(CreateFlags),
    /// List the access keys that have not expired
    List {
        /// Only this user's access keys
        user: Option<UserName>,
        #[command(flatten)]
        common: CommonFlags,
    },
    /// Revoke access keys and end their requests; asks for confirmation on a terminal
    Revoke(RevokeFlags),
}

/// Flags of `tidelog access-key create`.
#[derive(Debug, Args)]
pub(crate) struct CreateFlags {
    /// User that the key signs as
    user: UserName,
    /// Lifetime of the key, e.g. 12h or 365d; at most ten years
    #[arg(long, value_name = "TIME", default_value = "90d", value_parser = lifetime)]
    expires_in: Duration,
    /// Note to show in `access-key list`, such as the key's purpose
    #[arg(long, value_name = "TEXT")]
    note: Option<String>,
    #[command(flatten)]
    common: CommonFlags,
}

/// Flags of `tidelog access-key revoke`.
#[derive(Debug, Args)]
pub(crate) struct RevokeFlags {
    /// Key ids as shown by `access-key list`, not the secrets
    #[arg(required = true)]
    ids: Vec<String>,
    #[command(flatten)]
    confirm: ConfirmFlag,
    #[command(flatten)]
    common: CommonFlags,
}

#[derive(Serialize)]
struct ShownKey<'a> {
    #[serde(flatten)]
    listing: ShownToken<'a>,
    secret: &'a str,
}

/// Runs the subcommand.
pub(crate) fn run(command: &Command) -> Result<()> {
    match command {
        Command::Create(flags) => run_interruptible(Effect::Changes, create(flags)),
        Command::List { user, common } => run_interruptible(Effect::Reads, list(user.as_ref(), common)),
        Command::Revoke(flags) => {
            // The parser of flags would repeat the argument, which may be a secret.
            if let Some(error) = flags.ids.iter().find_map(|id| id.parse::<AccessKeyId>().err()) {
                return Err(
                    Failure::usage(format!("{error}; `tidelog access-key list` shows the ids")).into(),
                );
            }
            let question = format!("Revoke {}?", confirm::several("access key", &flags.ids));
            confirm::ask(flags.confirm, &question)?;
            run_interruptible(Effect::Changes, revoke(flags))
        }
    }
}

async fn create(flags: &CreateFlags) -> Result<()> {
    let (admin, note) = (flags.common.connect.admin().await?, flags.note.as_deref());
    let creating = admin.create_access_key(flags.user.as_str(), flags.expires_in, note.unwrap_or_default());
    let created = creating.await?;
    let (listing, secret) = (ShownToken::from(&created.listing), created.secret.expose());
    let sentence = listing.announcement("access key");
    let shown = ShownKey { listing, secret };
    flags.common.done(shown, &sentence, None, &created.receipt)?;
    if flags.common.format() == OutputFormat::Json {
        return Ok(());
    }
    let id = &created.listing.id;
    output::line(&format!("AWS_ACCESS_KEY_ID={id}"))?;
    output::line(&format!("AWS_SECRET_ACCESS_KEY={secret}"))
}

async fn list(user: Option<&UserName>, flags: &CommonFlags) -> Result<()> {
    let admin = flags.connect.admin().await?;
    show(admin.list_access_keys(user.map(UserName::as_str)).await?, flags)
}

async fn revoke(flags: &RevokeFlags) -> Result<()> {
    let admin = flags.common.connect.admin().await?;
    let revoke = async |id: &str| {
        warn(&admin.revoke_access_key(id).await?);
        Ok(None)
    };
    let each = Each::new("access key", "revoked", flags.common.format());
    each.run(&flags.ids, revoke).await
}
