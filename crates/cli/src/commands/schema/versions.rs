//! `tidelog schema list`, `show` and `delete`

use anyhow::Result;
use clap::Args;
use serde_json::json;
use tidelog_client::admin::{Route, SchemaId, SchemaVersion, v1};
use tidelog_toolkit::admin::AdminExt as _;
use tidelog_toolkit::schemas::{ShownSchema, ShownVersion};
use tidelog_types::plural;

use super::CommonFlags;
use crate::commands::confirm::{self, ConfirmFlag};
use crate::output::{self, Columns, OutputFormat};

/// Flags of `tidelog schema list`.
#[derive(Debug, Args)]
pub(crate) struct ListFlags {
    /// List only the subjects that begin with this
    prefix: Option<String>,
    /// List every version, also deleted ones, instead of each subject's latest
    #[arg(long)]
    all: bool,
    #[command(flatten)]
    common: CommonFlags,
}

/// Flags of `tidelog schema show`.
#[derive(Debug, Args)]
pub(crate) struct ShowFlags {
    /// Subject
    #[arg(required_unless_present = "id")]
    subject: Option<String>,
    /// Version; by default the latest
    version: Option<u32>,
    /// Print the schema with this id instead
    #[arg(long, value_name = "N", conflicts_with = "subject")]
    id: Option<u32>,
    #[command(flatten)]
    common: CommonFlags,
}

/// Flags of `tidelog schema delete`.
#[derive(Debug, Args)]
pub(crate) struct DeleteFlags {
    /// Subject
    subject: String,
    /// Version; by default all
    version: Option<u32>,
    /// Remove versions that are already deleted, so that their records no longer decode
    #[arg(long)]
    permanent: bool,
    #[command(flatten)]
    confirm: ConfirmFlag,
    #[command(flatten)]
    common: CommonFlags,
}

pub(super) async fn list(flags: &ListFlags) -> Result<()> {
    let filter = v1::ListSchemasRequest {
        prefix: flags.prefix.clone().unwrap_or_default(),
        with_deleted: flags.all,
        latest_only: !flags.all,
        ..Default::default()
    };
    let versions = flags
        .common
        .connect
        .admin()
        .await?
        .tools()
        .list_schemas(&filter)
        .await?;
    let shown: Vec<ShownVersion<'_>> = versions.iter().map(Into::into).collect();
    output::show(flags.common.output.output, &shown, |_| {
        let mut columns = Columns::new(&["SUBJECT", "VERSION", "ID", "FORMAT", "COMPATIBILITY", "STATE"]);
        for one in &shown {
            columns.row([
                one.subject.to_owned(),
                one.version.to_string(),
                one.id.to_string(),
                output::or_dash(one.format),
                one.compatibility.to_string(),
                if one.deleted { "deleted" } else { "live" }.to_owned(),
            ]);
        }
        columns
    })
}

pub(super) async fn show(flags: &ShowFlags) -> Result<()> {
    let subject = flags.subject.clone().unwrap_or_default();
    let name = match flags.id {
        Some(id) => SchemaId(id).into(),
        None => v1::GetSchemaRequest::of_subject(subject, flags.version),
    };
    let resolved = flags.common.connect.admin().await?.call(Route::Any, name).await?;
    if flags.common.output.output == OutputFormat::Json {
        return output::json_line(&ShownSchema::from(&resolved));
    }
    output::line(resolved.schema().text.trim_end())
}

pub(super) async fn delete(flags: &DeleteFlags) -> Result<()> {
    let (admin, subject) = (flags.common.connect.admin().await?, &flags.subject);
    let what = flags.version.map_or_else(
        || "all versions".to_owned(),
        |version| format!("version {version}"),
    );
    let result = if flags.permanent {
        "Their records may no longer decode"
    } else {
        "Old records will still decode"
    };
    confirm::ask(flags.confirm, &format!("Delete {what} of {subject}? {result}."))?;
    let versions = admin
        .delete_schemas(subject, flags.version.map(SchemaVersion), flags.permanent)
        .await?;
    let shown = json!({"subject": subject, "versions": versions, "permanent": flags.permanent});
    let count = if versions.is_empty() {
        what
    } else {
        plural(versions.len(), "version")
    };
    let how = if flags.permanent {
        " permanently"
    } else {
        "; old records still decode"
    };
    output::done(
        flags.common.output.output,
        &shown,
        &format!("deleted {count} of {subject}{how}"),
    )
}
