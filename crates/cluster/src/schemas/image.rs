//! The registry's state, and its lookups.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Included, Unbounded};
use std::sync::Arc;

use tidelog_types::schema::{MAX_REFERENCED_BYTES, MAX_REFERENCES};
use tidelog_types::space::Space;
use tidelog_types::{
    Printable, Refusal, SchemaFormat, SchemaGuid, SchemaId, SchemaReference, SchemaSettings, SchemaVersion,
    Subject, UserName,
};

use super::content::SchemaContent;
use super::refusals::invalid;
use super::switches::Switches;
use crate::holdings::Holdings;
use crate::ids::MetadataIndex;
use crate::maps::{OrdMap, OrdSet, Relation};

/// A reference, and the schema that it means.
type Referent<'a> = (&'a SchemaReference, SchemaId, &'a Arc<SchemaContent>);
/// A creator, and the space that its schema or subject takes.
type Account = (Option<UserName>, [(Space, usize); 2]);

/// All schemas and subjects. A schema is kept as long as a version has it.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct SchemaImage {
    pub state: RegistryState,
    schemas: OrdMap<SchemaId, Arc<SchemaContent>>,
    subjects: OrdMap<Subject, Arc<SubjectImage>>,
    by_guid: OrdSet<(SchemaGuid, SchemaId)>,
    by_digest: OrdSet<([u8; 32], SchemaId)>,
    /// The versions that have each schema.
    uses: OrdMap<SchemaId, OrdSet<(Subject, SchemaVersion)>>,
    /// The schemas that refer to each subject.
    referrers: Relation<Subject, SchemaId>,
    creators: OrdMap<SchemaId, UserName>,
    /// The holders of each [`Space`] of the registry.
    holdings: [Holdings; 4],
}

/// The facts about the registry as a whole.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct RegistryState {
    pub settings: SchemaSettings,
    pub switches: Switches,
    /// The log index that last changed the settings.
    pub revision: MetadataIndex,
    /// The highest id that may have been handed out.
    pub last_id: u32,
}

/// A subject. It exists while it has versions or settings.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct SubjectImage {
    pub creator: Option<UserName>,
    pub versions: BTreeMap<SchemaVersion, VersionEntry>,
    pub settings: SchemaSettings,
    pub switches: Switches,
    /// The log index that last changed the subject.
    pub revision: MetadataIndex,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct VersionEntry {
    pub id: SchemaId,
    pub is_deleted: bool,
}

/// A change of the registry. `None` removes, except as the creator of a schema or subject.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SchemaChange {
    State(RegistryState),
    Schema(SchemaId, Option<Arc<SchemaContent>>, Option<UserName>),
    /// A subject's settings and revision. A subject is removed only after its versions.
    Subject(
        Subject,
        Option<(SchemaSettings, Switches, MetadataIndex)>,
        Option<UserName>,
    ),
    Version(Subject, SchemaVersion, Option<VersionEntry>),
}

impl SchemaChange {
    pub const fn is_removal(&self) -> bool {
        matches!(
            self,
            Self::Schema(_, None, _) | Self::Subject(_, None, _) | Self::Version(_, _, None)
        )
    }
}

impl SubjectImage {
    /// Iterates over the versions, oldest first. Soft-deleted ones count only `with_deleted`.
    pub fn iter(&self, with_deleted: bool) -> impl DoubleEndedIterator<Item = (SchemaVersion, VersionEntry)> {
        let all = self.versions.iter().map(|(version, entry)| (*version, *entry));
        all.filter(move |(_, entry)| with_deleted || !entry.is_deleted)
    }
}

impl SchemaImage {
    pub fn schema(&self, id: SchemaId) -> Option<&Arc<SchemaContent>> {
        self.schemas.get(&id)
    }

    pub fn schemas(&self) -> impl ExactSizeIterator<Item = (&SchemaId, &Arc<SchemaContent>)> {
        self.schemas.iter()
    }

    /// Returns the ids with this GUID. Only an import can give one schema several ids.
    pub fn ids_of(&self, guid: SchemaGuid) -> impl Iterator<Item = SchemaId> {
        let found = self
            .by_guid
            .range((guid, SchemaId(0))..=(guid, SchemaId(u32::MAX)));
        found.map(|(_, id)| *id)
    }

    /// Returns the stored schemas that have the digest of `content`.
    pub(super) fn like(
        &self,
        content: &SchemaContent,
    ) -> impl Iterator<Item = (SchemaId, &Arc<SchemaContent>)> {
        let ids = self
            .by_digest
            .range((content.digest, SchemaId(0))..=(content.digest, SchemaId(u32::MAX)));
        ids.filter_map(|(_, id)| Some((*id, self.schema(*id)?)))
    }

    pub fn subject(&self, subject: &Subject) -> Option<&SubjectImage> {
        self.subjects.get(subject).map(Arc::as_ref)
    }

    /// Returns the subjects in name order, starting at `first`.
    pub fn subjects(
        &self,
        first: Option<&Subject>,
    ) -> impl Iterator<Item = (&Subject, &SubjectImage)> + use<'_> {
        let found = self
            .subjects
            .range::<_, Subject>((first.map_or(Unbounded, Included), Unbounded));
        found.map(|(name, subject)| (name, &**subject))
    }

    pub fn entry(&self, subject: &Subject, version: SchemaVersion) -> Option<VersionEntry> {
        self.subject(subject)?.versions.get(&version).copied()
    }

    /// Returns the versions that have a schema, and whether each is soft-deleted.
    pub fn uses(&self, id: SchemaId) -> impl Iterator<Item = (&Subject, SchemaVersion, bool)> {
        let uses = self.uses.get(&id).into_iter().flatten();
        uses.filter_map(|(subject, version)| {
            Some((subject, *version, self.entry(subject, *version)?.is_deleted))
        })
    }

    /// Returns the newest live version of a subject that has this id.
    pub fn live_version(&self, subject: &Subject, id: SchemaId) -> Option<SchemaVersion> {
        let range = (subject.clone(), SchemaVersion(0))..=(subject.clone(), SchemaVersion(u32::MAX));
        let mut versions = self.uses.get(&id)?.range(range).map(|(_, version)| *version);
        versions.rfind(|version| {
            self.entry(subject, *version)
                .is_some_and(|entry| !entry.is_deleted)
        })
    }

    /// Returns the version of a subject that a client means by `wanted`: an equal schema before a
    /// similar one, a live version before a deleted one, and the newest of those.
    pub fn find(
        &self,
        subject: &Subject,
        wanted: &SchemaContent,
        with_deleted: bool,
    ) -> Option<(SchemaVersion, VersionEntry)> {
        let candidates = self.like(wanted).filter(|(_, stored)| stored.answers(wanted));
        let candidates: BTreeMap<_, _> = candidates
            .map(|(id, stored)| (id, stored.equals(wanted)))
            .collect();
        let versions = self.subject(subject)?.iter(with_deleted);
        let found = versions.filter(|(_, entry)| candidates.contains_key(&entry.id));
        found.max_by_key(|(version, entry)| (!entry.is_deleted, candidates[&entry.id], *version))
    }

    /// Returns the schemas that refer to a subject's versions for which `is_meant` holds.
    pub fn referrers<'a>(
        &'a self,
        subject: &'a Subject,
        is_meant: impl Fn(SchemaVersion) -> bool + 'a,
    ) -> impl Iterator<Item = SchemaId> {
        let refers = move |one: &SchemaReference| one.subject == *subject && is_meant(one.version);
        let ids = self.referrers.of(subject.clone()).copied();
        ids.filter(move |id| {
            self.schema(*id)
                .is_some_and(|schema| schema.references.iter().any(&refers))
        })
    }

    /// Returns the settings that hold for a subject, or for the whole registry.
    pub fn settings(&self, subject: Option<&Subject>) -> SchemaSettings {
        let (mut own, _) = self.own_settings(subject);
        own.mode = own.mode.filter(|_| !self.state.switches.overrides);
        own.or(self.state.settings)
    }

    /// Returns the switches that hold for a subject, or for the whole registry.
    pub fn switches(&self, subject: Option<&Subject>) -> Switches {
        let ((_, own), all) = (self.own_settings(subject), self.state.switches);
        Switches {
            normalize: own.normalize.or(all.normalize),
            overrides: own.overrides || all.overrides,
        }
    }

    /// Returns the settings that a subject, or the whole registry, has without inheriting.
    pub fn own_settings(&self, subject: Option<&Subject>) -> (SchemaSettings, Switches) {
        match subject.map(|subject| self.subject(subject)) {
            None => (self.state.settings, self.state.switches),
            Some(own) => own.map_or_default(|own| (own.settings, own.switches)),
        }
    }

    /// Returns all that these references lead to, each after those that it refers to itself. Of two
    /// references with one name, the first counts.
    pub fn resolve<'a>(
        &'a self,
        format: SchemaFormat,
        references: &'a [SchemaReference],
    ) -> Result<Vec<Referent<'a>>, Refusal> {
        let (mut names, mut ids, mut resolved, mut size_bytes) =
            (BTreeSet::new(), BTreeSet::new(), Vec::new(), 0);
        let mut open = vec![(None, references.iter())];
        while let Some((own, rest)) = open.last_mut() {
            let Some(reference) = rest.next() else {
                resolved.extend(own.take());
                open.pop();
                continue;
            };
            let SchemaReference {
                name,
                subject,
                version,
            } = reference;
            let id = self.entry(subject, *version).map(|entry| entry.id);
            let Some((id, schema)) = id.and_then(|id| Some((id, self.schema(id)?))) else {
                return Err(invalid(format!(
                    "the reference {} names version {version} of {subject}, which does not exist",
                    Printable(name)
                ))
                .with_advice("register that first"));
            };
            if schema.format != format {
                let text = format!(
                    "the reference {} has the format {}, not {format}",
                    Printable(name),
                    schema.format
                );
                return Err(invalid(text));
            }
            // One Avro schema can define the types of several names, but only once.
            if !names.insert(name) || (!ids.insert(id) && format == SchemaFormat::Avro) {
                continue;
            }
            size_bytes += schema.size_bytes();
            if names.len() > MAX_REFERENCES || size_bytes > MAX_REFERENCED_BYTES {
                return Err(invalid(format!(
                    "the references lead to more than {MAX_REFERENCES} schemas or 4 MiB"
                ))
                .with_advice("refer to fewer"));
            }
            open.push((Some((reference, id, schema)), schema.references.iter()));
        }
        Ok(resolved)
    }

    pub const fn version_count(&self) -> usize {
        self.holdings(Space::Versions).total()
    }

    pub const fn size_bytes(&self) -> usize {
        self.holdings(Space::SchemaBytes).total()
    }

    pub(crate) const fn holdings(&self, space: Space) -> &Holdings {
        &self.holdings[space as usize]
    }

    /// Returns the creator and the amounts of the schema or subject that a change concerns.
    fn account(&self, change: &SchemaChange) -> Option<Account> {
        match change {
            SchemaChange::State(_) => None,
            SchemaChange::Schema(id, ..) => {
                let amounts = [
                    (Space::Schemas, 1),
                    (Space::SchemaBytes, self.schema(*id)?.size_bytes()),
                ];
                Some((self.creators.get(id).cloned(), amounts))
            }
            SchemaChange::Subject(name, ..) | SchemaChange::Version(name, ..) => {
                let subject = self.subject(name)?;
                let amounts = [(Space::Subjects, 1), (Space::Versions, subject.versions.len())];
                Some((subject.creator.clone(), amounts))
            }
        }
    }

    /// Applies a change. Any order is accepted, because stored changes are sorted by their keys.
    pub(crate) fn replay(&mut self, change: &SchemaChange) {
        if let Some((creator, amounts)) = self.account(change) {
            for (space, amount) in amounts {
                self.holdings[space as usize].change(creator.as_ref(), amount, 0);
            }
        }
        self.store(change);
        if let Some((creator, amounts)) = self.account(change) {
            for (space, amount) in amounts {
                self.holdings[space as usize].change(creator.as_ref(), 0, amount);
            }
        }
    }

    fn store(&mut self, change: &SchemaChange) {
        match change {
            SchemaChange::State(state) => self.state = *state,
            SchemaChange::Schema(id, content, creator) => {
                if let Some(old) = self.schemas.remove(id) {
                    self.by_guid.remove(&(old.guid, *id));
                    self.by_digest.remove(&(old.digest, *id));
                    for reference in &old.references {
                        self.referrers.set(reference.subject.clone(), *id, false);
                    }
                    self.creators.remove(id);
                }
                if let Some(content) = content {
                    self.by_guid.insert((content.guid, *id));
                    self.by_digest.insert((content.digest, *id));
                    for reference in &content.references {
                        self.referrers.set(reference.subject.clone(), *id, true);
                    }
                    if let Some(creator) = creator {
                        self.creators.insert(*id, creator.clone());
                    }
                    self.schemas.insert(*id, Arc::clone(content));
                }
            }
            SchemaChange::Subject(name, Some((settings, switches, revision)), creator) => {
                let subject = Arc::make_mut(self.subjects.entry(name.clone()).or_default());
                (subject.settings, subject.switches, subject.revision) = (*settings, *switches, *revision);
                subject.creator.clone_from(creator);
            }
            SchemaChange::Subject(name, None, _) => drop(self.subjects.remove(name)),
            SchemaChange::Version(name, version, entry) => self.replay_version(name, *version, *entry),
        }
    }

    fn replay_version(&mut self, name: &Subject, version: SchemaVersion, entry: Option<VersionEntry>) {
        let versions = &mut Arc::make_mut(self.subjects.entry(name.clone()).or_default()).versions;
        if let Some(old) = versions.remove(&version) {
            let uses = self.uses.entry(old.id).or_default();
            uses.remove(&(name.clone(), version));
            if uses.is_empty() {
                self.uses.remove(&old.id);
            }
        }
        if let Some(entry) = entry {
            versions.insert(version, entry);
            self.uses
                .entry(entry.id)
                .or_default()
                .insert((name.clone(), version));
        }
    }

    /// Returns the changes that build this image from an empty one.
    pub(crate) fn to_changes(&self) -> impl Iterator<Item = SchemaChange> {
        let state = (self.state != RegistryState::default()).then_some(SchemaChange::State(self.state));
        let schemas = self.schemas.iter().map(|(id, content)| {
            SchemaChange::Schema(*id, Some(Arc::clone(content)), self.creators.get(id).cloned())
        });
        let subjects = self.subjects.iter().flat_map(|(name, subject)| {
            let versions = subject
                .iter(true)
                .map(|(version, entry)| SchemaChange::Version(name.clone(), version, Some(entry)));
            std::iter::once(SchemaChange::Subject(
                name.clone(),
                Some((subject.settings, subject.switches, subject.revision)),
                subject.creator.clone(),
            ))
            .chain(versions)
        });
        state.into_iter().chain(schemas).chain(subjects)
    }
}
