//! `tidelog schema export` and `import`. Their JSON is that of a registry's `GET /schemas`, and an
//! export adds entries with settings.

use std::collections::HashSet;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use clap::Args;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tidelog_client::{
    Compatibility, CompatibilityPolicy, NewSchema, SchemaFilter, SchemaFormat, SchemaId, SchemaMode,
    SchemaReference, SchemaSettings, SchemaVersion, Subject,
};
use tidelog_types::plural;

use super::CommonFlags;
use super::files::read_text;
use crate::args::ConnectFlags;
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
    #[command(flatten)]
    common: CommonFlags,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct VersionEntry {
    subject: Subject,
    version: SchemaVersion,
    id: SchemaId,
    schema_type: Option<SchemaFormat>,
    references: Option<Vec<SchemaReference>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    metadata: Option<Value>,
    #[serde(skip_serializing)]
    rule_set: Option<Value>,
    schema: String,
    deleted: Option<bool>,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct SettingsEntry {
    /// Null for the whole registry.
    subject: Option<Subject>,
    compatibility_level: Option<Compatibility>,
    compatibility_policy: Option<CompatibilityPolicy>,
    mode: Option<SchemaMode>,
}

/// The input of an import.
#[derive(Debug, Default)]
pub(super) struct Entries {
    versions: Vec<VersionEntry>,
    settings: Vec<SettingsEntry>,
}

pub(super) async fn export(flags: &ExportFlags) -> Result<()> {
    let admin = flags.connect.admin().await?;
    let filter = SchemaFilter {
        with_deleted: true,
        with_text: true,
        ..SchemaFilter::default()
    };
    let (mut settings, mut lines) = (vec![(None, admin.schema_settings(None).await?.own)], Vec::new());
    for one in admin.list_schemas(&filter).await? {
        settings.extend(one.settings.map(|found| (Some(one.subject.clone()), found.own)));
        lines.push(serde_json::to_string(&VersionEntry {
            subject: one.subject,
            version: one.version,
            id: one.schema.id,
            schema_type: Some(one.schema.format),
            references: Some(one.schema.references),
            metadata: one
                .schema
                .metadata
                .as_deref()
                .map(serde_json::from_str)
                .transpose()?,
            rule_set: None,
            schema: one.schema.text,
            deleted: Some(one.is_deleted),
        })?);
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
    let mut entries = Entries::default();
    let standard_input = flags.files.is_empty().then_some(Path::new("-"));
    for path in flags.files.iter().map(PathBuf::as_path).chain(standard_input) {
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
    entries.sort();
    Ok(entries)
}

impl Entries {
    fn add(&mut self, text: &str) -> Result<()> {
        anyhow::ensure!(!text.trim().is_empty(), "it is empty");
        let pages: Vec<Vec<Value>> = serde_json::Deserializer::from_str(text)
            .into_iter()
            .collect::<Result<_, _>>()?;
        for (index, entry) in pages.into_iter().flatten().enumerate() {
            let place = || format!("entry {}", index + 1);
            anyhow::ensure!(
                entry.is_object(),
                "{} is not an object; import a registry's /schemas?deleted=true, or an export",
                place()
            );
            if entry.get("id").is_none() {
                self.settings
                    .push(serde_json::from_value(entry).with_context(place)?);
                continue;
            }
            let version: VersionEntry = serde_json::from_value(entry).with_context(place)?;
            let mut rules = version
                .rule_set
                .iter()
                .filter_map(Value::as_object)
                .flat_map(|set| set.values());
            anyhow::ensure!(
                rules.all(|rules| rules.as_array().is_none_or(Vec::is_empty)),
                "version {} of {} has a rule set, and those are not supported",
                version.version,
                version.subject
            );
            self.versions.push(version);
        }
        Ok(())
    }

    /// Puts each version after those that it refers to. Ids do not show that after an import.
    fn sort(&mut self) {
        let mut waiting = std::mem::take(&mut self.versions);
        waiting.sort_by_key(|entry| (entry.id, entry.version));
        while !waiting.is_empty() {
            let names: HashSet<_> = waiting
                .iter()
                .map(|entry| (entry.subject.clone(), entry.version))
                .collect();
            let (ready, rest): (Vec<_>, Vec<_>) = waiting.into_iter().partition(|entry| {
                let mut references = entry.references.iter().flatten();
                references.all(|one| !names.contains(&(one.subject.clone(), one.version)))
            });
            if ready.is_empty() {
                // A cycle, which the broker refuses.
                return self.versions.extend(rest);
            }
            self.versions.extend(ready);
            waiting = rest;
        }
    }
}

/// Goes on after a refused version. Repeating an import changes nothing.
pub(super) async fn import(flags: &ImportFlags, entries: Entries) -> Result<()> {
    let admin = flags.common.connect.admin().await?;
    let (total, mut refused) = (entries.versions.len(), 0);
    for (index, entry) in entries.versions.into_iter().enumerate() {
        let name = format!("version {} of {}", entry.version, entry.subject);
        let mut schema = NewSchema::new(
            entry.subject.as_str(),
            entry.schema_type.unwrap_or_default(),
            entry.schema,
        );
        schema.references = entry.references.unwrap_or_default();
        schema.metadata = entry.metadata.as_ref().map(Value::to_string);
        let importing = admin.import_schema(&schema, entry.id, entry.version, entry.deleted == Some(true));
        match waiting::on(|| format!("importing {name}"), importing).await {
            Ok(imported) => {
                if let Some(flaw) = imported.schema.flaw {
                    report!("tidelog: warning: {name} was imported, but decodes nothing: {flaw}");
                }
            }
            Err(error) if error.is_retriable() || error.is_denied() || error.code().is_none() => {
                return Err(error).with_context(|| format!("importing stopped at {name}; run it again"));
            }
            Err(error) => {
                refused += 1;
                report!("tidelog: {name} was not imported: {error}");
            }
        }
        if (index + 1) % 100 == 0 {
            report!("imported {} of {total} versions", index + 1 - refused);
        }
    }
    if refused > 0 {
        let text = format!(
            "{refused} of {} not imported, and no settings were",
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
            .set_schema_settings(entry.subject.as_ref().map(Subject::as_str), settings, false)
            .await?;
    }
    let sentence = format!("imported {}", plural(total, "version"));
    output::done(flags.common.output.output, &json!({"versions": total}), &sentence)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pages_are_joined_and_references_come_first() {
        let mut entries = Entries::default();
        let pages = r#"[{"subject":"a","version":1,"id":1,"schema":"","references":[{"name":"B","subject":"b","version":3}]}]
            [{"subject":"b","version":3,"id":2,"schema":"","ruleSet":null,"ts":7},{"subject":null,"mode":"READONLY"}]"#;
        entries.add(pages).unwrap();
        entries.sort();
        assert_eq!(
            entries
                .versions
                .iter()
                .map(|entry| entry.id.0)
                .collect::<Vec<_>>(),
            [2, 1]
        );
        assert_eq!(entries.settings.len(), 1);
    }

    #[test]
    fn rule_sets_and_error_responses_are_refused() {
        let with_rules = r#"[{"subject":"a","version":1,"id":1,"schema":"","ruleSet":{"domainRules":[{}]}}]"#;
        for text in [
            with_rules,
            r#"{"error_code":401}"#,
            r#"[{"subject":"a","schema":""}]"#,
            "",
        ] {
            assert!(Entries::default().add(text).is_err(), "{text}");
        }
    }
}
