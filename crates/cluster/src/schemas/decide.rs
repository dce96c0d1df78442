//! The rules of the registry's command.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tidelog_types::mutant::{self, Mutant};
use tidelog_types::schema::RECOVERY_ID_JUMP;
use tidelog_types::space::Space;
use tidelog_types::{
    ErrorCode, Refusal, SchemaGuid, SchemaId, SchemaMode, SchemaSettings, SchemaVersion, Subject, UserName,
};

use super::MAX_NUMBER;
use super::content::SchemaContent;
use super::edit::{SchemaEdit, SchemaResult, SettingsEdit, VersionToAdd};
use super::image::{RegistryState, SchemaChange, SchemaImage, VersionEntry};
use super::refusals::{forbidden, invalid, no_subject, no_version};
use super::switches::Switches;
use crate::ids::{MetadataIndex, RECOVERY_JUMP};

/// An imported id above this does not raise the next id, or it could leave none.
const MAX_COUNTED_ID: u32 = 2_000_000_000;

type Decision = Result<(Vec<SchemaChange>, SchemaResult), Refusal>;

/// From feature level 5 on, creators are stored, and an import replaces a schema that did not parse
/// at an earlier import.
pub(crate) fn decide(
    image: &SchemaImage,
    index: MetadataIndex,
    edit: &SchemaEdit,
    has_fifth_level: bool,
) -> Decision {
    let user = match edit {
        SchemaEdit::Register(new) | SchemaEdit::Import { new, .. } => new.user.as_ref(),
        SchemaEdit::Configure(edit) => edit.user.as_ref(),
        SchemaEdit::CatchUp | SchemaEdit::Delete { .. } => None,
    };
    let registry = Registry {
        user: user.filter(|_| has_fifth_level),
        image,
        index,
        has_fifth_level,
    };
    match edit {
        SchemaEdit::CatchUp => Ok(Default::default()),
        SchemaEdit::Register(new) => registry.register(new),
        &SchemaEdit::Import {
            ref new,
            id,
            version,
            is_deleted,
        } => registry.import(new, version, VersionEntry { id, is_deleted }),
        SchemaEdit::Delete {
            subject,
            version,
            permanent,
        } => registry.delete(subject, *version, *permanent),
        SchemaEdit::Configure(edit) => registry.configure(edit),
    }
}

/// Returns the change that a recovery makes.
pub(crate) fn after_recovery(image: &SchemaImage) -> SchemaChange {
    SchemaChange::State(RegistryState {
        last_id: image
            .state
            .last_id
            .saturating_add(RECOVERY_ID_JUMP)
            .min(MAX_NUMBER),
        ..image.state
    })
}

struct Registry<'a> {
    user: Option<&'a UserName>,
    image: &'a SchemaImage,
    index: MetadataIndex,
    has_fifth_level: bool,
}

impl Registry<'_> {
    fn register(&self, new: &VersionToAdd) -> Decision {
        if let Some((version, entry)) = self.image.find(&new.subject, &new.content, false) {
            return Ok((Vec::new(), added(entry.id, version)));
        }
        self.check_mode(&new.subject, &[SchemaMode::ReadWrite])?;
        self.check_judgement(new)?;
        let known = self
            .image
            .like(&new.content)
            .find(|(_, stored)| stored.equals(&new.content));
        let id = known.map_or_else(|| self.next_id(), |(id, _)| id);
        self.add(
            new,
            self.next_version(&new.subject),
            VersionEntry {
                id,
                is_deleted: false,
            },
        )
    }

    fn import(&self, new: &VersionToAdd, version: Option<SchemaVersion>, entry: VersionEntry) -> Decision {
        let (VersionToAdd { subject, content, .. }, id) = (new, entry.id);
        let stored = self.image.schema(id);
        let flawed = stored.filter(|stored| {
            self.has_fifth_level && content.flaw.is_none() && stored.is_flawed_form_of(content)
        });
        if flawed.is_none() && stored.is_some_and(|stored| !stored.equals(content)) {
            return Err(forbidden(format!("the id {id} belongs to another schema here"))
                .with_advice("import before the first registration, or delete that schema permanently"));
        }
        let version = version.or_else(|| self.image.live_version(subject, id));
        let version = version.unwrap_or_else(|| self.next_version(subject));
        match self.image.entry(subject, version) {
            Some(known) if known == entry && flawed.is_none() => return Ok((Vec::new(), added(id, version))),
            Some(known) if known.id != id => {
                let text = format!("version {version} of {subject} has the id {} here", known.id);
                return Err(forbidden(text).with_advice(format!("import the id {id} as another version")));
            }
            _ => {}
        }
        self.check_mode(subject, &[SchemaMode::ReadWrite, SchemaMode::Import])?;
        self.check_judgement(new)?;
        let (mut changes, result) = self.add(new, version, entry)?;
        if let Some(flawed) = flawed {
            self.check_room(
                Space::SchemaBytes,
                self.user,
                content.size_bytes().saturating_sub(flawed.size_bytes()),
            )?;
            let mended = SchemaContent {
                guid: flawed.guid,
                ..SchemaContent::clone(content)
            };
            changes.push(SchemaChange::Schema(
                id,
                Some(Arc::new(mended)),
                self.user.cloned(),
            ));
        }
        Ok((changes, result))
    }

    fn check_room(&self, space: Space, user: Option<&UserName>, more: usize) -> Result<(), Refusal> {
        let checked = self.image.holdings(space).check(space, user, more);
        checked.map_err(|full| full.with_advice("delete unused versions permanently"))
    }

    /// Returns the user for which a subject counts, or will count once it is created.
    fn creator(&self, subject: &Subject) -> Option<&UserName> {
        self.image
            .subject(subject)
            .map_or(self.user, |own| own.creator.as_ref())
    }

    fn add(&self, new: &VersionToAdd, version: SchemaVersion, entry: VersionEntry) -> Decision {
        let (image, id) = (self.image, entry.id);
        if ![id.0, version.0]
            .iter()
            .all(|number| (1..=MAX_NUMBER).contains(number))
        {
            return Err(invalid(format!(
                "id {id} or version {version} is not from 1 to {MAX_NUMBER}"
            )));
        }
        image.resolve(new.content.format, &new.content.references)?;
        self.check_room(Space::Versions, self.creator(&new.subject), 1)?;
        let mut changes = vec![self.touch(&new.subject)?];
        if image.schema(id).is_none() {
            self.check_room(Space::Schemas, self.user, 1)?;
            self.check_room(Space::SchemaBytes, self.user, new.content.size_bytes())?;
            changes.push(SchemaChange::Schema(
                id,
                Some(self.with_own_guid(&new.content, id)),
                self.user.cloned(),
            ));
            let counts = id.0 <= MAX_COUNTED_ID || id == self.next_id();
            let last_id = image.state.last_id.max(if counts { id.0 } else { 0 });
            changes.push(SchemaChange::State(RegistryState {
                last_id,
                ..image.state
            }));
        }
        changes.push(SchemaChange::Version(new.subject.clone(), version, Some(entry)));
        Ok((changes, added(id, version)))
    }

    fn next_id(&self) -> SchemaId {
        if mutant::is_on(Mutant::ReuseSchemaId) {
            return SchemaId(self.image.schemas().last().map_or(0, |(id, _)| id.0) + 1);
        }
        // A recovery below feature level 4 could not store its jump, but the index shows it.
        let recoveries = u32::try_from(self.index.0 / RECOVERY_JUMP).unwrap_or(u32::MAX);
        let last = self
            .image
            .state
            .last_id
            .max(recoveries.saturating_mul(RECOVERY_ID_JUMP));
        let mut free = (last.saturating_add(1)..u32::MAX).map(SchemaId);
        free.find(|id| self.image.schema(*id).is_none())
            .unwrap_or(SchemaId(u32::MAX))
    }

    fn next_version(&self, subject: &Subject) -> SchemaVersion {
        let last = self
            .image
            .subject(subject)
            .and_then(|own| own.versions.last_key_value());
        SchemaVersion(last.map_or(0, |(version, _)| version.0).saturating_add(1))
    }

    /// Replaces a GUID that names another schema (S1). One text can be valid in two formats.
    fn with_own_guid(&self, content: &Arc<SchemaContent>, id: SchemaId) -> Arc<SchemaContent> {
        let mut holders = self
            .image
            .ids_of(content.guid)
            .filter_map(|id| self.image.schema(id));
        let own = SchemaGuid::from_slice(&[&content.digest[..12], &id.0.to_be_bytes()].concat());
        match own.filter(|_| holders.any(|holder| !holder.equals(content))) {
            Some(guid) => Arc::new(SchemaContent {
                guid,
                ..SchemaContent::clone(content)
            }),
            None => Arc::clone(content),
        }
    }

    /// Refuses a schema that was judged before a change that may matter for it.
    fn check_judgement(&self, new: &VersionToAdd) -> Result<(), Refusal> {
        let subjects = new
            .content
            .references
            .iter()
            .map(|one| &one.subject)
            .chain([&new.subject]);
        let revisions = subjects.filter_map(|subject| Some(self.image.subject(subject)?.revision));
        let is_current = revisions
            .chain([self.image.state.revision])
            .all(|revision| revision <= new.judged_at);
        if is_current || mutant::is_on(Mutant::IgnoreSchemaRevision) {
            return Ok(());
        }
        let text = format!(
            "subject {} changed while the schema was being judged",
            new.subject
        );
        Err(Refusal::new(ErrorCode::InvalidUpdateVersion, text).with_advice("retry"))
    }

    fn check_mode(&self, subject: &Subject, allowed: &[SchemaMode]) -> Result<(), Refusal> {
        match self.image.settings(Some(subject)).mode.unwrap_or_default() {
            mode if allowed.contains(&mode) => Ok(()),
            _ if self.image.state.switches.overrides => {
                Err(forbidden("the registry is in the mode READONLY_OVERRIDE")
                    .with_advice("set the registry's mode to READWRITE first"))
            }
            mode => Err(forbidden(format!("subject {subject} is in the mode {mode}"))
                .with_advice("set its mode to READWRITE first")),
        }
    }

    /// Returns the change that raises a subject's revision, and creates it if necessary.
    fn touch(&self, subject: &Subject) -> Result<SchemaChange, Refusal> {
        if self.image.subject(subject).is_none() {
            self.check_room(Space::Subjects, self.user, 1)?;
        }
        let (settings, switches) = self.image.own_settings(Some(subject));
        Ok(SchemaChange::Subject(
            subject.clone(),
            Some((settings, switches, self.index)),
            self.creator(subject).cloned(),
        ))
    }

    fn delete(&self, subject: &Subject, version: Option<SchemaVersion>, permanent: bool) -> Decision {
        let own = self.image.subject(subject).filter(|own| !own.versions.is_empty());
        let own = own.ok_or_else(|| no_subject(subject))?;
        let mut chosen: BTreeMap<_, _> = own
            .iter(true)
            .filter(|(own, _)| version.is_none_or(|one| one == *own))
            .collect();
        if let Some(version) = version.filter(|_| chosen.is_empty()) {
            return Err(no_version(subject, version));
        }
        self.check_mode(subject, &[SchemaMode::ReadWrite, SchemaMode::Import])?;
        let named = version.map_or_else(
            || format!("subject {subject}"),
            |one| format!("version {one} of {subject}"),
        );
        let is_live = chosen.values().any(|entry| !entry.is_deleted);
        if permanent && is_live {
            let text = format!("{named} is live");
            return Err(Refusal::new(ErrorCode::SchemaNotDeleted, text)
                .with_advice("first delete it without `permanent`"));
        } else if !permanent && !is_live {
            let text = format!("{named} is soft-deleted already");
            return Err(Refusal::new(ErrorCode::SchemaDeleted, text)
                .with_advice("delete it permanently to remove it"));
        }
        chosen.retain(|_, entry| entry.is_deleted == permanent);
        self.check_unreferenced(subject, &chosen, permanent)?;
        let mut changes = vec![self.touch(subject)?];
        for (version, entry) in &chosen {
            let left = (!permanent).then_some(VersionEntry {
                is_deleted: true,
                ..*entry
            });
            changes.push(SchemaChange::Version(subject.clone(), *version, left));
        }
        if permanent {
            let goes = |name: &Subject, version| name == subject && chosen.contains_key(&version);
            let ids: BTreeSet<_> = chosen.values().map(|entry| entry.id).collect();
            let unused = ids
                .into_iter()
                .filter(|id| self.image.uses(*id).all(|(name, version, _)| goes(name, version)));
            changes.extend(unused.map(|id| SchemaChange::Schema(id, None, None)));
            changes.extend(
                (chosen.len() == own.versions.len())
                    .then(|| SchemaChange::Subject(subject.clone(), None, None)),
            );
        }
        let versions = chosen.into_keys().collect();
        Ok((changes, SchemaResult { id: None, versions }))
    }

    /// Refuses to delete a version that another one needs (S5). A soft-deleted version still needs
    /// its references to exist, because its id stays readable.
    fn check_unreferenced(
        &self,
        subject: &Subject,
        chosen: &BTreeMap<SchemaVersion, VersionEntry>,
        permanent: bool,
    ) -> Result<(), Refusal> {
        let remains = |(name, version, is_deleted): (&Subject, SchemaVersion, bool)| {
            (permanent || !is_deleted) && !(name == subject && chosen.contains_key(&version))
        };
        let mut referrers = self
            .image
            .referrers(subject, |version| chosen.contains_key(&version));
        match referrers.find(|id| self.image.uses(*id).any(remains)) {
            Some(id) => {
                let text = format!("the schema with the id {id} refers to {subject}");
                Err(Refusal::new(ErrorCode::SchemaReferenced, text).with_advice(
                    "list all versions to find those with that id, and delete them first. If you see \
                     none, ask an administrator",
                ))
            }
            None => Ok(()),
        }
    }

    fn configure(&self, edit: &SettingsEdit) -> Decision {
        let own = edit.subject.as_ref().map(|subject| self.image.subject(subject));
        let (old, old_switches) = self.image.own_settings(edit.subject.as_ref());
        let kept = old_switches.normalize.filter(|_| !edit.resets_compatibility);
        let keeps_mode = edit.set.mode.is_none() && !edit.resets_mode;
        let switches = Switches {
            normalize: edit.switches.normalize.or(kept),
            overrides: if keeps_mode {
                old_switches.overrides
            } else {
                edit.switches.overrides
            },
        };
        let settings = edit.set.or(SchemaSettings {
            compatibility: old.compatibility.filter(|_| !edit.resets_compatibility),
            policy: old.policy.filter(|_| !edit.resets_compatibility),
            mode: old.mode.filter(|_| !edit.resets_mode),
        });
        let change = match &edit.subject {
            _ if (settings, switches) == (old, old_switches) => return Ok(Default::default()),
            None => SchemaChange::State(RegistryState {
                settings,
                switches,
                revision: self.index,
                ..self.image.state
            }),
            Some(subject) => {
                self.touch(subject)?;
                let has_versions = own.flatten().is_some_and(|own| !own.versions.is_empty());
                let exists = has_versions || (settings, switches) != Default::default();
                SchemaChange::Subject(
                    subject.clone(),
                    exists.then_some((settings, switches, self.index)),
                    self.creator(subject).cloned(),
                )
            }
        };
        Ok((vec![change], SchemaResult::default()))
    }
}

fn added(id: SchemaId, version: SchemaVersion) -> SchemaResult {
    SchemaResult {
        id: Some(id),
        versions: vec![version],
    }
}
