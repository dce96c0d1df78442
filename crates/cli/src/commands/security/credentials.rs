//! `tidelog token` and `tidelog access-key`

use std::time::Duration;

use anyhow::Result;
use clap::{Args, Subcommand};
use jiff::{Span, SpanRelativeTo};
use serde::Serialize;
use tidelog_client::admin::v1::TokenSummary;
use tidelog_toolkit::admin::AdminExt as _;
use tidelog_types::{AccessKeyId, UserName};

use super::common::{CommonFlags, warn};
use crate::commands::confirm::{self, ConfirmFlag};
use crate::commands::each::Each;
use crate::commands::{Effect, run_interruptible};
use crate::exit::Failure;
use crate::output::{self, Columns, OutputFormat, moment};

/// `tidelog token …`
#[derive(Debug, Subcommand)]
pub(crate) enum TokenCommand {
    /// Create a token that logs in as a user, and print it once
    Create(CreateFlags),
    /// List the tokens that have not expired
    List(ListFlags),
    /// Revoke tokens and close their connections; asks for confirmation on a terminal
    Revoke(RevokeFlags),
}

/// `tidelog access-key …`
#[derive(Debug, Subcommand)]
pub(crate) enum AccessKeyCommand {
    /// Create a key that signs SQS requests as a user, and print it once as environment variables
    Create(CreateFlags),
    /// List the access keys that have not expired
    List(ListFlags),
    /// Revoke access keys and end their requests; asks for confirmation on a terminal
    Revoke(RevokeFlags),
}

#[derive(Clone, Copy)]
enum Kind {
    Token,
    AccessKey,
}

/// Flags of both `create` commands.
#[derive(Debug, Args)]
pub(crate) struct CreateFlags {
    /// User to act as
    user: UserName,
    /// Time until it expires, e.g. 12h or 365d; at most ten years
    #[arg(long, value_name = "TIME", default_value = "90d", value_parser = lifetime)]
    expires_in: Duration,
    /// Note to show in `list`, such as the purpose
    #[arg(long, value_name = "TEXT")]
    note: Option<String>,
    #[command(flatten)]
    common: CommonFlags,
}

/// Flags of both `list` commands.
#[derive(Debug, Args)]
pub(crate) struct ListFlags {
    /// List only those of this user
    user: Option<UserName>,
    #[command(flatten)]
    common: CommonFlags,
}

/// Flags of both `revoke` commands.
#[derive(Debug, Args)]
pub(crate) struct RevokeFlags {
    /// Ids as shown by `list`, not the secrets
    #[arg(required = true)]
    ids: Vec<String>,
    #[command(flatten)]
    confirm: ConfirmFlag,
    #[command(flatten)]
    common: CommonFlags,
}

/// A token or access key in the JSON output.
#[derive(Serialize)]
struct ShownToken<'a> {
    id: &'a str,
    user: &'a str,
    expires: String,
    note: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    token: Option<&'a str>,
}

#[derive(Serialize)]
struct ShownKey<'a> {
    #[serde(flatten)]
    listing: ShownToken<'a>,
    secret: &'a str,
}

impl ShownToken<'_> {
    /// Returns the sentence that reports a new credential of this kind.
    fn announcement(&self, kind: &str) -> String {
        format!(
            "{kind} {} of user {} is valid until {}; save it now, because it is shown only once",
            self.id, self.user, self.expires
        )
    }
}

impl<'a> From<&'a TokenSummary> for ShownToken<'a> {
    fn from(token: &'a TokenSummary) -> Self {
        Self {
            id: &token.id,
            user: &token.user,
            expires: moment(token.expires_ms),
            note: &token.note,
            token: None,
        }
    }
}

impl Kind {
    const fn noun(self) -> &'static str {
        match self {
            Self::Token => "token",
            Self::AccessKey => "access key",
        }
    }

    /// Checks the form of an id. The error does not repeat the argument, which may be a secret.
    fn check_id(self, id: &str) -> Result<(), String> {
        match self {
            Self::Token if id.len() == 16 && id.bytes().all(|byte| byte.is_ascii_hexdigit()) => Ok(()),
            Self::Token => Err("a token id has 16 hex digits; `tidelog token list` shows the ids".to_owned()),
            Self::AccessKey => match id.parse::<AccessKeyId>() {
                Ok(_) => Ok(()),
                Err(error) => Err(format!("{error}; `tidelog access-key list` shows the ids")),
            },
        }
    }
}

/// Runs a subcommand of `tidelog token`.
pub(crate) fn run_token(command: &TokenCommand) -> Result<()> {
    match command {
        TokenCommand::Create(flags) => run_interruptible(Effect::Changes, create_token(flags)),
        TokenCommand::List(flags) => run_interruptible(Effect::Reads, list(Kind::Token, flags)),
        TokenCommand::Revoke(flags) => confirm_and_revoke(Kind::Token, flags),
    }
}

/// Runs a subcommand of `tidelog access-key`.
pub(crate) fn run_access_key(command: &AccessKeyCommand) -> Result<()> {
    match command {
        AccessKeyCommand::Create(flags) => run_interruptible(Effect::Changes, create_access_key(flags)),
        AccessKeyCommand::List(flags) => run_interruptible(Effect::Reads, list(Kind::AccessKey, flags)),
        AccessKeyCommand::Revoke(flags) => confirm_and_revoke(Kind::AccessKey, flags),
    }
}

fn lifetime(text: &str) -> Result<Duration, String> {
    let span = text.parse::<Span>().ok();
    let signed = span.and_then(|span| span.to_duration(SpanRelativeTo::days_are_24_hours()).ok());
    let lifetime = signed
        .filter(jiff::SignedDuration::is_positive)
        .map(jiff::SignedDuration::unsigned_abs);
    lifetime.ok_or_else(|| {
        "expected a positive duration in weeks, days, hours, minutes or seconds, such as 30d".to_owned()
    })
}

async fn create_token(flags: &CreateFlags) -> Result<()> {
    let (admin, note) = (flags.common.connect.admin().await?, flags.note.as_deref());
    let user = flags.user.as_str();
    let created = admin
        .tools()
        .create_token(user, flags.expires_in, note.unwrap_or_default())
        .await?;
    let shown = ShownToken {
        token: Some(&created.secret),
        ..ShownToken::from(&created.listing)
    };
    let sentence = shown.announcement("token");
    flags
        .common
        .done(shown, &sentence, Some(&created.secret), &created.receipt)
}

async fn create_access_key(flags: &CreateFlags) -> Result<()> {
    let (admin, note) = (flags.common.connect.admin().await?, flags.note.as_deref());
    let creating =
        admin
            .tools()
            .create_access_key(flags.user.as_str(), flags.expires_in, note.unwrap_or_default());
    let created = creating.await?;
    let (listing, secret) = (ShownToken::from(&created.listing), created.secret.as_str());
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

async fn list(kind: Kind, flags: &ListFlags) -> Result<()> {
    let admin = flags.common.connect.admin().await?;
    let user = flags.user.as_ref().map(UserName::as_str);
    let mut tokens = match kind {
        Kind::Token => admin.tools().list_tokens(user).await?,
        Kind::AccessKey => admin.tools().list_access_keys(user).await?,
    };
    tokens.sort_by(|a, b| (&a.user, a.expires_ms).cmp(&(&b.user, b.expires_ms)));
    let shown: Vec<_> = tokens.iter().map(ShownToken::from).collect();
    output::show(flags.common.format(), &shown, |_| {
        let mut columns = Columns::new(&["ID", "USER", "EXPIRES", "NOTE"]);
        for token in &shown {
            columns.row([token.id, token.user, &token.expires, token.note].map(str::to_owned));
        }
        columns
    })
}

fn confirm_and_revoke(kind: Kind, flags: &RevokeFlags) -> Result<()> {
    for id in &flags.ids {
        kind.check_id(id).map_err(Failure::usage)?;
    }
    let question = format!("Revoke {}?", confirm::several(kind.noun(), &flags.ids));
    confirm::ask(flags.confirm, &question)?;
    run_interruptible(Effect::Changes, revoke(kind, flags))
}

async fn revoke(kind: Kind, flags: &RevokeFlags) -> Result<()> {
    let admin = flags.common.connect.admin().await?;
    let revoke = async |id: &str| {
        let receipt = match kind {
            Kind::Token => admin.tools().revoke_token(id).await?,
            Kind::AccessKey => admin.tools().revoke_access_key(id).await?,
        };
        warn(&receipt);
        Ok(None)
    };
    let each = Each::new(kind.noun(), "revoked", flags.common.format());
    each.run(&flags.ids, revoke).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lifetime_needs_unit_and_positive_length() {
        assert_eq!(lifetime("90d"), Ok(Duration::from_hours(90 * 24)));
        assert_eq!(lifetime("1h30m"), Ok(Duration::from_mins(90)));
        for bad in ["", "90", "0s", "-1d", "1y"] {
            lifetime(bad).unwrap_err();
        }
    }
}
