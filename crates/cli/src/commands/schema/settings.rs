//! `tidelog schema config`

use anyhow::Result;
use clap::Args;
use serde_json::json;
use tidelog_client::admin::{Compatibility, CompatibilityPolicy, SchemaMode, SchemaSettings};
use tidelog_toolkit::admin::AdminExt as _;

use super::CommonFlags;
use super::naming::warn_if_mistyped;
use crate::commands::Effect;
use crate::output::{self, Columns};

/// Flags of `tidelog schema config`.
#[derive(Debug, Args)]
pub(crate) struct Flags {
    /// Subject; by default the whole registry, whose settings subjects inherit
    subject: Option<String>,
    /// The level that new versions must meet: none, backward, forward or full. With _transitive,
    /// against every version instead of the latest
    #[arg(long, value_name = "LEVEL")]
    compatibility: Option<Compatibility>,
    /// With lenient, a JSON Schema's open objects may gain and lose properties; strict otherwise
    #[arg(long, value_name = "POLICY")]
    policy: Option<CompatibilityPolicy>,
    /// One of readwrite, readonly and import
    #[arg(long, value_name = "MODE")]
    mode: Option<SchemaMode>,
    /// Inherit again the settings that are not given
    #[arg(long)]
    reset: bool,
    #[command(flatten)]
    common: CommonFlags,
}

impl Flags {
    const fn settings(&self) -> SchemaSettings {
        SchemaSettings {
            compatibility: self.compatibility,
            policy: self.policy,
            mode: self.mode,
        }
    }

    pub(super) fn effect(&self) -> Effect {
        if self.reset || self.settings() != SchemaSettings::default() {
            Effect::Changes
        } else {
            Effect::Reads
        }
    }
}

pub(super) async fn run(flags: &Flags) -> Result<()> {
    let (admin, subject) = (flags.common.connect.admin().await?, flags.subject.as_deref());
    let (own, effective) = admin
        .tools()
        .set_schema_settings(subject, flags.settings(), flags.reset)
        .await?;
    if let Some(subject) = subject {
        warn_if_mistyped(&admin, subject).await;
    }

    let values = [
        effective.compatibility.unwrap_or_default().name(),
        effective.policy.unwrap_or_default().name(),
        effective.mode.unwrap_or_default().name(),
    ];
    let shown =
        json!({"subject": subject, "compatibility": values[0], "policy": values[1], "mode": values[2]});
    output::show(flags.common.output.output, &shown, |_| {
        let mut columns = Columns::new(&["SETTING", "VALUE", "SOURCE"]);
        for ((name, value), own) in ["compatibility", "policy", "mode"]
            .into_iter()
            .zip(values)
            .zip(own.words())
        {
            columns.row([name, value, if own.is_empty() { "inherited" } else { "set" }].map(str::to_owned));
        }
        columns
    })
}
