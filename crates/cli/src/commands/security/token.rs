//! `tidelog token`

use std::time::Duration;

use anyhow::Result;
use clap::{Args, Subcommand};
use jiff::{Span, SpanRelativeTo};
use serde::Serialize;
use tidelog_client::TokenListing;
use tidelog_types::UserName;

use super::common::{CommonFlags, warn};
use crate::commands::confirm::{self, ConfirmFlag};
use crate::commands::each::Each;
use crate::commands::{Effect, run_interruptible};
use crate::exit::Failure;
use crate::output::{self, Columns, moment};

/// `tidelog token …`
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Create a token that logs in as a user, and print it once
    Create(CreateFlags),
    /// List the tokens that have not expired
    List {
        /// Only this user's tokens
        user: Option<UserName>,
        #[command(flatten)]
        common: CommonFlags,
    },
    /// Revoke tokens and close their connections; asks for confirmation on a terminal
    Revoke(RevokeFlags),
}

/// Flags of `tidelog token create`.
#[derive(Debug, Args)]
pub(crate) struct CreateFlags {
    /// User that the token logs in as
    user: UserName,
    /// Lifetime of the token, e.g. 12h or 365d; at most ten years
    #[arg(long, value_name = "TIME", default_value = "90d", value_parser = lifetime)]
    expires_in: Duration,
    /// Note to show in `token list`, such as the token's purpose
    #[arg(long, value_name = "TEXT")]
    note: Option<String>,
    #[command(flatten)]
    common: CommonFlags,
}

/// Flags of `tidelog token revoke`.
#[derive(Debug, Args)]
pub(crate) struct RevokeFlags {
    /// Token ids as shown by `token list`, not the secret tokens
    #[arg(required = true)]
    ids: Vec<String>,
    #[command(flatten)]
    confirm: ConfirmFlag,
    #[command(flatten)]
    common: CommonFlags,
}

/// A token or access key in the JSON output.
#[derive(Serialize)]
pub(super) struct ShownToken<'a> {
    id: &'a str,
    user: &'a str,
    expires: String,
    note: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    token: Option<&'a str>,
}

impl ShownToken<'_> {
    /// Returns the sentence that reports a new credential of this kind.
    pub(super) fn announcement(&self, kind: &str) -> String {
        format!(
            "{kind} {} of user {} is valid until {}; save it now, because it is shown only once",
            self.id, self.user, self.expires
        )
    }
}

impl<'a> From<&'a TokenListing> for ShownToken<'a> {
    fn from(token: &'a TokenListing) -> Self {
        Self {
            id: &token.id,
            user: &token.user,
            expires: moment(token.expires_ms),
            note: &token.note,
            token: None,
        }
    }
}

/// Runs the subcommand.
pub(crate) fn run(command: &Command) -> Result<()> {
    match command {
        Command::Create(flags) => run_interruptible(Effect::Changes, create(flags)),
        Command::List { user, common } => run_interruptible(Effect::Reads, list(user.as_ref(), common)),
        Command::Revoke(flags) => {
            // The argument is not repeated, because it may be a token.
            let is_id = |id: &String| id.len() == 16 && id.bytes().all(|byte| byte.is_ascii_hexdigit());
            if !flags.ids.iter().all(is_id) {
                let text = "a token id has 16 hex digits; `tidelog token list` shows the ids";
                return Err(Failure::usage(text).into());
            }
            let question = format!("Revoke {}?", confirm::several("token", &flags.ids));
            confirm::ask(flags.confirm, &question)?;
            run_interruptible(Effect::Changes, revoke(flags))
        }
    }
}

pub(super) fn lifetime(text: &str) -> Result<Duration, String> {
    let span = text.parse::<Span>().ok();
    let signed = span.and_then(|span| span.to_duration(SpanRelativeTo::days_are_24_hours()).ok());
    let lifetime = signed
        .filter(jiff::SignedDuration::is_positive)
        .map(jiff::SignedDuration::unsigned_abs);
    lifetime.ok_or_else(|| {
        "expected a positive duration in weeks, days, hours, minutes or seconds, such as 30d".to_owned()
    })
}

async fn create(flags: &CreateFlags) -> Result<()> {
    let (admin, note) = (flags.common.connect.admin().await?, flags.note.as_deref());
    let user = flags.user.as_str();
    let created = admin
        .create_token(user, flags.expires_in, note.unwrap_or_default())
        .await?;
    let shown = ShownToken {
        token: Some(created.token.expose()),
        ..ShownToken::from(&created.listing)
    };
    let sentence = shown.announcement("token");
    flags
        .common
        .done(shown, &sentence, Some(&created.token), &created.receipt)
}

async fn list(user: Option<&UserName>, flags: &CommonFlags) -> Result<()> {
    let admin = flags.connect.admin().await?;
    show(admin.list_tokens(user.map(UserName::as_str)).await?, flags)
}

/// Prints a list of tokens or access keys.
pub(super) fn show(mut tokens: Vec<TokenListing>, flags: &CommonFlags) -> Result<()> {
    tokens.sort_by(|a, b| (&a.user, a.expires_ms).cmp(&(&b.user, b.expires_ms)));
    let shown: Vec<_> = tokens.iter().map(ShownToken::from).collect();
    output::show(flags.format(), &shown, |_| {
        let mut columns = Columns::new(&["ID", "USER", "EXPIRES", "NOTE"]);
        for token in &shown {
            columns.row([token.id, token.user, &token.expires, token.note].map(str::to_owned));
        }
        columns
    })
}

async fn revoke(flags: &RevokeFlags) -> Result<()> {
    let admin = flags.common.connect.admin().await?;
    let revoke = async |id: &str| {
        warn(&admin.revoke_token(id).await?);
        Ok(None)
    };
    let each = Each::new("token", "revoked", flags.common.format());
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
