//! `tidelog schema export` and `import`

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use clap::Args;
use serde_json::{Value, json};
use tidelog_client::Admin;
use tidelog_client::admin::v1::{NewSchema, SubjectVersion};
use tidelog_client::admin::{SchemaSettings, Subject, v1};
use tidelog_toolkit::admin::{AdminExt as _, settings_of};
use tidelog_types::plural;

use super::CommonFlags;
use super::entries::{Entries, SettingsEntry, VersionEntry};
use super::merging::merge;
use crate::args::ConnectFlags;
use crate::encoding::read_text;
use crate::exit::{Exit, Failure};
use crate::{output, report, waiting};

/// Maximum size of the input, in bytes. Versions that share a schema repeat its text.
const MAX_INPUT_BYTES: usize = 1024 * 1024 * 1024;

/// Flags of `tidelog schema export`.
#[derive(Debug, Args)]
pub(crate) struct ExportFlags {
    #[command(flatten)]
    connect: ConnectFlags,
}

/// Flags of `tidelog schema import`.
#[derive(Debug, Args)]
pub(crate) struct ImportFlags {
    /// An export, or the pages of another registry's /schemas?deleted=true; by default standard
    /// input
    files: Vec<PathBuf>,
    /// The other registry's plain /schemas. Versions that it lacks are imported as deleted;
    /// repeatable
    #[arg(long, value_name = "FILE")]
    live: Vec<PathBuf>,
    #[command(flatten)]
    common: CommonFlags,
}

pub(super) async fn all_versions(admin: &Admin) -> Result<Vec<SubjectVersion>> {
    let filter = v1::ListSchemasRequest {
        with_deleted: true,
        with_text: true,
        ..v1::ListSchemasRequest::default()
    };
    Ok(admin.tools().list_schemas(&filter).await?)
}

pub(super) async fn export(flags: &ExportFlags) -> Result<()> {
    let admin = flags.connect.admin().await?;
    let (own, _) = admin
        .tools()
        .set_schema_settings(None, SchemaSettings::default(), false)
        .await?;
    let (mut settings, mut lines) = (vec![(None, own)], Vec::new());
    for one in all_versions(&admin).await? {
        settings.push((
            Some(one.subject.parse()?),
            settings_of(one.own_settings.as_ref())?,
        ));
        lines.push(serde_json::to_string(&VersionEntry::try_from(one)?)?);
    }
    settings.dedup();
    for (subject, own) in settings
        .into_iter()
        .filter(|(_, own)| *own != SchemaSettings::default())
    {
        lines.push(serde_json::to_string(&SettingsEntry {
            subject,
            compatibility_level: own.compatibility,
            compatibility_policy: own.policy,
            mode: own.mode,
        })?);
    }
    output::line(&format!("[\n{}\n]", lines.join(",\n")))
}

/// Reads and checks the whole input, so that a mistake in it imports nothing.
pub(super) fn read(flags: &ImportFlags) -> Result<Entries> {
    let mut entries = read_all(&flags.files)?;
    if !flags.live.is_empty() {
        entries
            .keep_live(&read_all(&flags.live)?)
            .context("nothing was imported")?;
    } else if !entries.versions.is_empty() && entries.versions.iter().all(|one| one.deleted.is_none()) {
        report!(
            "tidelog: warning: the input does not mark deleted versions, so they arrive as live ones; to \
             correct that, import it again with --live and the registry's plain /schemas"
        );
    }
    if !entries.has_last_page {
        report!("tidelog: warning: the input ends with a full page; import the registry's next page too");
    }
    Ok(entries)
}

/// Reads standard input if there are no files.
fn read_all(files: &[PathBuf]) -> Result<Entries> {
    let mut entries = Entries::default();
    let standard_input = files.is_empty().then_some(Path::new("-"));
    for path in files.iter().map(PathBuf::as_path).chain(standard_input) {
        let added = entries.add(&read_text(path, MAX_INPUT_BYTES)?);
        added.with_context(|| {
            format!(
                "nothing was imported, because {} is not a list of schemas",
                if path == "-" {
                    "the input".to_owned()
                } else {
                    path.display().to_string()
                }
            )
        })?;
    }
    Ok(entries)
}

pub(super) async fn import(flags: &ImportFlags, entries: Entries) -> Result<()> {
    let total = store(&flags.common.connect.admin().await?, entries).await?;
    let sentence = format!("imported {}", plural(total, "version"));
    output::done(flags.common.output.output, &json!({"versions": total}), &sentence)
}

/// Returns the number of versions. Goes on after a refused one. Repeating it changes nothing.
pub(super) async fn store(admin: &Admin, mut entries: Entries) -> Result<usize> {
    let present = all_versions(admin).await?.into_iter().map(VersionEntry::try_from);
    let present = present.collect::<Result<Vec<_>, _>>()?;
    let known: BTreeMap<_, _> = present
        .iter()
        .map(|one| (one.place(), (one.id, &one.schema, one.is_live())))
        .collect();
    for ((subject, old), new) in merge(&mut entries.versions, &present) {
        report!("version {old} of {subject} keeps its id as version {new}, because its number is taken");
    }
    entries.sort();
    let (total, mut refused, mut first) = (entries.versions.len(), 0, None);
    for (index, entry) in entries.versions.into_iter().enumerate() {
        if known.get(&entry.place()) == Some(&(entry.id, &entry.schema, entry.is_live())) {
            continue;
        }
        let name = format!("version {} of {}", entry.version, entry.subject);
        let mut schema = NewSchema::new(
            entry.subject.as_str(),
            entry.schema_type.unwrap_or_default(),
            entry.schema,
        );

        schema.references = entry.references.into_iter().flatten().map(Into::into).collect();
        schema.metadata = entry.metadata.as_ref().map(Value::to_string);
        let importing = admin.tools().import_schema(v1::ImportSchemaRequest {
            schema: Some(schema),
            id: entry.id.0,
            version: entry.version.0,
            deleted: entry.deleted == Some(true),
            guid: entry.guid.map_or_default(|guid| guid.as_bytes().to_vec().into()),
        });
        match waiting::on(|| format!("importing {name}"), importing).await {
            Ok(imported) => {
                if let Some((old, guid)) = entry.guid.zip(imported.schema().to_guid())
                    && old != guid
                {
                    report!("tidelog: warning: {name} has the GUID {guid} here, not {old}");
                }
                if let Some(flaw) = &imported.schema().flaw {
                    report!("tidelog: warning: {name} was imported, but decodes nothing: {flaw}");
                }
            }
            Err(error) if error.is_retriable() || error.is_denied() || error.code().is_none() => {
                return Err(error).with_context(|| format!("importing stopped at {name}; run it again"));
            }
            Err(error) => {
                refused += 1;
                report!("tidelog: {name} was not imported: {error}");
                first.get_or_insert(entry.subject);
            }
        }
        if (index + 1) % 100 == 0 {
            report!("imported {} of {total} versions", index + 1 - refused);
        }
    }
    if let Some(subject) = first {
        let text = format!(
            "{refused} of {} not imported, and no settings were. The first is of {subject}; if that subject was \
             deleted and registered again, delete it here permanently too",
            plural(total, "version")
        );
        return Err(Failure::new(Exit::Failed, text).into());
    }
    for entry in &entries.settings {
        let settings = SchemaSettings {
            compatibility: entry.compatibility_level,
            policy: entry.compatibility_policy,
            mode: entry.mode,
        };
        admin
            .tools()
            .set_schema_settings(entry.subject.as_ref().map(Subject::as_str), settings, false)
            .await?;
    }
    Ok(total)
}
