//! The JSON of an export or an import. It is that of a registry's `GET /schemas`, and an export
//! adds entries with settings.

use std::collections::HashSet;

use anyhow::{Context, Result};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tidelog_client::admin::v1::SubjectVersion;
use tidelog_client::admin::{
    Compatibility, CompatibilityPolicy, SchemaFormat, SchemaGuid, SchemaId, SchemaMode, SchemaReference,
    SchemaVersion, Subject,
};

/// The number of versions after which Confluent's registry ends a list without saying so.
pub(super) const PAGE_SIZE: usize = 1000;

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct VersionEntry {
    pub(super) subject: Subject,
    pub(super) version: SchemaVersion,
    pub(super) id: SchemaId,
    pub(super) guid: Option<SchemaGuid>,
    pub(super) schema_type: Option<SchemaFormat>,
    pub(super) references: Option<Vec<SchemaReference>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) metadata: Option<Value>,
    #[serde(skip_serializing)]
    pub(super) rule_set: Option<Value>,
    pub(super) schema: String,
    pub(super) deleted: Option<bool>,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct SettingsEntry {
    /// Null for the whole registry.
    pub(super) subject: Option<Subject>,
    pub(super) compatibility_level: Option<Compatibility>,
    pub(super) compatibility_policy: Option<CompatibilityPolicy>,
    pub(super) mode: Option<SchemaMode>,
}

/// The input of an import.
#[derive(Debug, Default)]
pub(super) struct Entries {
    pub(super) versions: Vec<VersionEntry>,
    pub(super) settings: Vec<SettingsEntry>,
    /// False if all pages are full, so that more may follow.
    pub(super) has_last_page: bool,
}

impl TryFrom<SubjectVersion> for VersionEntry {
    type Error = anyhow::Error;

    fn try_from(one: SubjectVersion) -> Result<Self> {
        let schema = one.schema.unwrap_or_default();
        let unknown = || {
            format!(
                "version {} of {} has a form that this tidelog does not know",
                one.version, one.subject
            )
        };
        Ok(Self {
            subject: one.subject.parse()?,
            version: SchemaVersion(one.version),
            id: SchemaId(schema.id),
            guid: schema.to_guid(),
            schema_type: Some(schema.known_format().with_context(unknown)?),
            references: Some(schema.to_references().with_context(unknown)?),
            metadata: schema.metadata.as_deref().map(serde_json::from_str).transpose()?,
            rule_set: None,
            schema: schema.text,
            deleted: Some(one.deleted),
        })
    }
}

impl VersionEntry {
    pub(super) fn place(&self) -> (Subject, SchemaVersion) {
        (self.subject.clone(), self.version)
    }

    pub(super) fn is_live(&self) -> bool {
        self.deleted != Some(true)
    }
}

impl Entries {
    pub(super) fn add(&mut self, text: &str) -> Result<()> {
        anyhow::ensure!(!text.trim().is_empty(), "it is empty");
        let pages: Vec<Vec<Value>> = serde_json::Deserializer::from_str(text)
            .into_iter()
            .collect::<Result<_, _>>()?;
        self.has_last_page |= pages.iter().any(|page| page.len() != PAGE_SIZE);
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

    /// Marks the versions that `live` lacks as deleted.
    pub(super) fn keep_live(&mut self, live: &Self) -> Result<()> {
        anyhow::ensure!(
            live.has_last_page,
            "--live ends with a full page; add the next page, even if it is empty"
        );
        let mut live: HashSet<_> = live
            .versions
            .iter()
            .filter(|one| one.is_live())
            .map(VersionEntry::place)
            .collect();
        for entry in &mut self.versions {
            entry.deleted = Some(!live.contains(&entry.place()));
        }
        for entry in &self.versions {
            live.remove(&entry.place());
        }
        if let Some((subject, version)) = live.iter().min() {
            anyhow::bail!(
                "only --live has version {version} of {subject}; check that the lists are complete and not swapped"
            );
        }
        Ok(())
    }

    /// Puts each version after those that it refers to. Ids do not show that after an import.
    pub(super) fn sort(&mut self) {
        let mut waiting = std::mem::take(&mut self.versions);
        waiting.sort_by_key(|entry| (entry.id, entry.version));
        while !waiting.is_empty() {
            let names: HashSet<_> = waiting.iter().map(VersionEntry::place).collect();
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
    fn versions_outside_a_whole_live_list_are_deleted() {
        let list = |count| {
            let page =
                (1..=count).map(|n| serde_json::json!({"subject": "a", "version": n, "id": n, "schema": ""}));
            let mut entries = Entries::default();
            entries.add(&page.collect::<Value>().to_string()).unwrap();
            entries
        };
        let mut all = list(2);
        all.keep_live(&list(1)).unwrap();
        assert!(all.versions[0].is_live() && !all.versions[1].is_live());
        assert!(list(1).keep_live(&list(2)).is_err());
        assert!(list(PAGE_SIZE + 1).keep_live(&list(PAGE_SIZE)).is_err());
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
