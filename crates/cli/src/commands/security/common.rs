//! Flags and reports that the security commands share.

use anyhow::Result;
use clap::Args;
use serde::Serialize;
use tidelog_client::admin::v1::AlterSecurityResponse;
use tidelog_types::UserName;

use crate::args::ConnectFlags;
use crate::output::{self, OutputFlag, OutputFormat};

/// The user argument that stands for every user.
pub(super) const EVERY_USER: &str = "*";

/// The flags of every security command.
#[derive(Debug, Args)]
pub(crate) struct CommonFlags {
    #[command(flatten)]
    output: OutputFlag,
    #[command(flatten)]
    pub(super) connect: ConnectFlags,
}

/// A change in the JSON output.
#[derive(Serialize)]
struct ShownChange<'a, T> {
    #[serde(flatten)]
    change: T,
    lagging_brokers: &'a [u32],
}

impl CommonFlags {
    pub(super) const fn format(&self) -> OutputFormat {
        self.output.output
    }

    /// Reports a change. A new secret goes alone to standard output, unless that is JSON.
    pub(super) fn done(
        &self,
        change: impl Serialize,
        sentence: &str,
        secret: Option<&str>,
        receipt: &AlterSecurityResponse,
    ) -> Result<()> {
        let shown = ShownChange {
            change,
            lagging_brokers: &receipt.lagging_brokers,
        };
        output::done(self.format(), &shown, sentence)?;
        warn(receipt);
        match secret {
            Some(secret) if self.format() != OutputFormat::Json => output::line(secret),
            _ => Ok(()),
        }
    }
}

/// Prints the warnings of a receipt.
pub(super) fn warn(receipt: &AlterSecurityResponse) {
    for broker in &receipt.lagging_brokers {
        crate::report!(
            "warning: broker {broker} has not confirmed the change; it will apply the change when it \
             catches up"
        );
    }
    for warning in &receipt.warnings {
        crate::report!("warning: {warning}");
    }
    for user in &receipt.unknown_users {
        if UserName::local(user).is_ok() {
            crate::report!(
                "warning: user {user} does not exist yet; create it with `tidelog user create {user}`"
            );
        } else {
            crate::report!(
                "warning: no identity provider of this broker gives the name {user}; check prefix and \
                 groups_claim in [[security.oidc]]"
            );
        }
    }
}

/// Parses a user's name, or `*`.
pub(super) fn user_or_every(text: &str) -> Result<String, String> {
    if text != EVERY_USER {
        text.parse::<UserName>().map_err(|error| error.to_string())?;
    }
    Ok(text.to_owned())
}
