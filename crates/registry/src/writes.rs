//! One caller's calls that bring a schema or change the registry. A refusal that rests on this
//! broker's metadata is given only after catching up.

use std::collections::HashMap;
use std::sync::Arc;

use tidelog_cluster::schemas::refusals::{forbidden, no_subject};
use tidelog_cluster::schemas::{
    SchemaContent, SchemaEdit, SchemaImage, SchemaResult, SettingsEdit, VersionToAdd,
};
use tidelog_cluster::{ClusterImage, Command, decide, level};
use tidelog_types::{
    AclOperation, ErrorCode, Refusal, SchemaGuid, SchemaId, SchemaMode, SchemaSettings, SchemaVersion,
    Subject,
};
use tokio::time::Instant;

use crate::draft::Draft;
use crate::finding::Search;
use crate::host::Need;
use crate::judging::versions_that_count;
use crate::reads::{Calls, Version, Which, version_in};

/// The version that a registration found or made.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Registration {
    pub version: Version,
    pub is_new: bool,
}

/// The place that an imported version had in its old registry.
#[derive(Debug, Clone, Copy)]
pub struct Origin {
    pub id: SchemaId,
    /// `None` means the one that its text gives.
    pub guid: Option<SchemaGuid>,
    /// `None` means the next one.
    pub version: Option<SchemaVersion>,
    pub is_deleted: bool,
    /// True if the subject must be in the mode IMPORT, as Confluent's API demands.
    pub needs_mode: bool,
}

impl Calls {
    /// Adds a schema to a subject, unless the subject has it. Only adding needs the right to write.
    pub async fn register(&self, subject: &Subject, draft: &Draft) -> Result<Registration, Refusal> {
        self.require_read(subject)?;
        self.judged(|image| self.register_by(image, subject, draft)).await
    }

    /// Finds the version of a subject that has a schema.
    pub async fn look_up(
        &self,
        subject: &Subject,
        draft: &Draft,
        with_deleted: bool,
    ) -> Result<Version, Refusal> {
        self.require_read(subject)?;
        let look = async |image: Arc<ClusterImage>| {
            let image = &image.schemas;
            version_in(image, subject, Which::Latest, with_deleted)?;
            let content = self.parse(image, draft, false).await?;
            let found = self.version_with((image, subject), &content, Search::Lookup { with_deleted });
            found.await?.ok_or_else(|| {
                let text = format!("subject {subject} has no version with this schema");
                Refusal::new(ErrorCode::UnknownSchema, text).with_advice("register it first")
            })
        };
        self.judged(look).await
    }

    /// Returns the reasons why a schema does not meet a subject's level, against one version or as
    /// a registration would judge it. It changes nothing.
    pub async fn check(
        &self,
        subject: &Subject,
        draft: &Draft,
        against: Option<Which>,
    ) -> Result<Vec<String>, Refusal> {
        self.require_read(subject)?;
        // A verdict that rests on old metadata would look like a true one.
        self.registry.catch_up(self.began).await?;
        let image = &self.registry.schemas();
        let content = self.parse(image, draft, false).await?;
        let versions = match against.map(|which| (which, version_in(image, subject, which, false))) {
            None => match self
                .version_with((image, subject), &content, Search::Registration)
                .await?
            {
                Some(_) => return Ok(Vec::new()),
                None => versions_that_count(image, subject, image.settings(Some(subject))),
            },
            Some((Which::Latest, Err(_))) => Vec::new(),
            Some((_, version)) => version.map(|version| vec![(version.version, version.id)])?,
        };
        self.require_checkable((image, subject), &content).await?;
        self.objections((image, subject), &content, versions).await
    }

    /// Registers schemas in order on a copy of the registry, and fails as the first refused one
    /// would. A reference without a version to an earlier one's subject means that schema. Returns
    /// the version that the last would have.
    pub async fn rehearse(&self, drafts: Vec<(Subject, Draft)>) -> Result<Option<Registration>, Refusal> {
        drafts
            .iter()
            .try_for_each(|(subject, _)| self.require_read(subject))?;
        self.registry.catch_up(self.began).await?;
        let (mut copy, mut versions, mut last) = (
            ClusterImage::clone(&self.registry.host.image()),
            HashMap::new(),
            None,
        );
        level::check_schemas(&copy)?;
        for (subject, mut draft) in drafts {
            for reference in draft
                .references
                .iter_mut()
                .filter(|reference| reference.version.0 == 0)
            {
                reference.version = versions
                    .get(&reference.subject)
                    .copied()
                    .unwrap_or(reference.version);
            }
            let content = self
                .parse(&copy.schemas, &draft, false)
                .await
                .map_err(|refusal| refusal.context(&subject))?;
            let known = self.version_with((&copy.schemas, &subject), &content, Search::Registration);
            if let Some(version) = known.await? {
                versions.insert(subject, version.version);
                last = Some(Registration {
                    version,
                    is_new: false,
                });
                continue;
            }
            self.require_compatible(&copy.schemas, &subject, &content).await?;
            let new = VersionToAdd {
                subject: subject.clone(),
                content: Arc::clone(&content),
                judged_at: copy.index,
                user: self.rights.user(),
            };
            let (changes, outcome) = decide(
                &copy,
                copy.index,
                &Command::AlterSchemas(SchemaEdit::Register(new)),
            );
            outcome.result?;
            copy.replay(copy.index, &changes);
            let found = copy.schemas.find(&subject, &content, false);
            let version = found.and_then(|found| Version::of(&copy.schemas, &subject, found));
            versions.extend(version.as_ref().map(|version| (subject, version.version)));
            last = version.map(|version| Registration {
                version,
                is_new: true,
            });
        }
        Ok(last)
    }

    /// Adds a version of another registry. A schema that does not parse is kept with its flaw.
    pub async fn import(&self, subject: &Subject, draft: &Draft, origin: Origin) -> Result<Version, Refusal> {
        self.rights.require(Need::Cluster)?;
        let import = async |image: Arc<ClusterImage>| {
            level::check_schemas(&image)?;
            if origin.needs_mode && image.schemas.settings(Some(subject)).mode != Some(SchemaMode::Import) {
                return Err(forbidden(format!(
                    "subject {subject} takes an id or a version only in the mode IMPORT"
                ))
                .with_advice("set that mode, or omit both"));
            }
            let Origin {
                id,
                version,
                is_deleted,
                ..
            } = origin;
            let mut content = self.parse(&image.schemas, draft, true).await?;
            if let Some(guid) = origin.guid {
                Arc::make_mut(&mut content).guid = guid;
            }
            // A schema that parses only now keeps its flaw until the command can mend it.
            let flawed = image
                .schemas
                .schema(id)
                .filter(|stored| stored.is_flawed_form_of(&content));
            if let Some(flawed) = flawed.filter(|_| image.feature_level < level::FIFTH) {
                content = Arc::clone(flawed);
            }
            let new = VersionToAdd {
                subject: subject.clone(),
                content: Arc::clone(&content),
                judged_at: image.index,
                // An import restores the schemas of all users, so it may fill the registry.
                user: None,
            };
            let result = self
                .commit(
                    SchemaEdit::Import {
                        new,
                        id,
                        version,
                        is_deleted,
                    },
                    Need::Cluster,
                )
                .await?;
            Ok(Version {
                is_deleted,
                ..self.added(subject, content, &result)
            })
        };
        self.judged(import).await
    }

    /// Deletes a version or a whole subject, and returns the versions that were deleted.
    pub async fn delete(
        &self,
        subject: &Subject,
        which: Option<Which>,
        permanent: bool,
    ) -> Result<Vec<SchemaVersion>, Refusal> {
        let need = Need::Subject(AclOperation::Delete, subject);
        self.rights.require(need)?;
        let version = match which {
            Some(Which::Latest) => {
                self.registry.catch_up(self.began).await?;
                Some(version_in(&self.registry.schemas(), subject, Which::Latest, permanent)?.version)
            }
            Some(Which::Number(version)) => Some(version),
            None => None,
        };
        let edit = SchemaEdit::Delete {
            subject: subject.clone(),
            version,
            permanent,
        };
        match self.commit(edit, need).await {
            Err(low) if low.code == ErrorCode::UnsupportedVersion => Err(no_subject(subject)),
            result => Ok(result?.versions),
        }
    }

    /// Changes settings. Without `force`, only what has no versions yet can get the mode IMPORT.
    pub async fn configure(&self, edit: SettingsEdit, force: bool) -> Result<(), Refusal> {
        let (image, imports) = (self.registry.schemas(), edit.set.mode == Some(SchemaMode::Import));
        let need = match &edit.subject {
            Some(subject) if !imports => Need::Subject(AclOperation::AlterConfigs, subject),
            _ => Need::Cluster,
        };
        if let Err(refusal) = self.rights.require(need) {
            // The registry client of kafkajs sets the level after each registration.
            return match &edit.subject {
                Some(subject) if sets_level_in_force(&image, &edit) => {
                    self.rights.require(Need::Subject(AclOperation::Write, subject))
                }
                _ => Err(refusal),
            };
        }
        let mut subjects = image
            .subjects(None)
            .filter(|(name, _)| edit.subject.as_ref().is_none_or(|own| own == *name));
        if imports && !force && subjects.any(|(_, subject)| subject.iter(false).next().is_some()) {
            return Err(
                forbidden("the mode IMPORT is meant for subjects without versions")
                    .with_advice("use force to set it anyway"),
            );
        }
        let own = SettingsEdit {
            user: self.rights.user(),
            ..edit.clone()
        };
        self.commit(SchemaEdit::Configure(own), need).await.map(drop)
    }

    async fn register_by(
        &self,
        cluster: Arc<ClusterImage>,
        subject: &Subject,
        draft: &Draft,
    ) -> Result<Registration, Refusal> {
        level::check_schemas(&cluster)?;
        let image = &cluster.schemas;
        let content = self.parse(image, draft, false).await?;
        let known = self.version_with((image, subject), &content, Search::Registration);
        if let Some(version) = known.await? {
            return Ok(Registration {
                version,
                is_new: false,
            });
        }
        let need = Need::Subject(AclOperation::Write, subject);
        self.rights.require(need)?;
        self.require_compatible(image, subject, &content).await?;
        self.require_right_to_loosen((image, subject), &content).await?;
        let new = VersionToAdd {
            subject: subject.clone(),
            content: Arc::clone(&content),
            judged_at: cluster.index,
            user: self.rights.user(),
        };
        let result = self.commit(SchemaEdit::Register(new), need).await?;
        Ok(Registration {
            version: self.added(subject, content, &result),
            is_new: true,
        })
    }

    async fn require_compatible(
        &self,
        image: &Arc<SchemaImage>,
        subject: &Subject,
        content: &Arc<SchemaContent>,
    ) -> Result<(), Refusal> {
        let settings = image.settings(Some(subject));
        // In another mode the command is refused, whatever the comparison says.
        if settings.mode.unwrap_or_default() != SchemaMode::ReadWrite {
            return Ok(());
        }
        self.require_checkable((image, subject), content).await?;
        let versions = versions_that_count(image, subject, settings);
        let reasons = self.objections((image, subject), content, versions).await?;
        if reasons.is_empty() {
            return Ok(());
        }
        let text = format!(
            "{subject} is {}. {}",
            settings.compatibility.unwrap_or_default(),
            reasons.join(" ")
        );
        Err(Refusal::new(ErrorCode::IncompatibleSchema, text))
    }

    /// Compares a schema with versions. The reasons name fields, so they are only for a caller who
    /// may read all that those versions refer to.
    async fn objections(
        &self,
        (image, subject): (&Arc<SchemaImage>, &Subject),
        content: &Arc<SchemaContent>,
        versions: Vec<(SchemaVersion, SchemaId)>,
    ) -> Result<Vec<String>, Refusal> {
        let settings = image.settings(Some(subject));
        let reasons = self
            .registry
            .objections(
                (image, settings),
                content,
                versions.clone(),
                (&self.party, self.deadline()),
            )
            .await?;
        let mut compared = versions.iter().filter_map(|(_, id)| image.schema(*id));
        if reasons.is_empty() || compared.all(|old| self.may_read_references(image, old)) {
            return Ok(reasons);
        }
        Ok(vec![format!(
            "This schema is not compatible. To see why, ask for the `describe` right on all that {subject} \
             refers to."
        )])
    }

    /// Runs a call on this broker's metadata. It runs again after a conflict, and after a refusal
    /// if catching up has changed the registry.
    async fn judged<T, F>(&self, attempt: impl Fn(Arc<ClusterImage>) -> F) -> Result<T, Refusal>
    where
        F: Future<Output = Result<T, Refusal>>,
    {
        let mut has_caught_up = false;
        loop {
            let image = self.registry.host.image();
            let refusal = match attempt(Arc::clone(&image)).await {
                Ok(result) => return Ok(result),
                Err(refusal) => refusal,
            };
            if refusal.code == ErrorCode::InvalidUpdateVersion {
                if Instant::now() < self.deadline() {
                    continue;
                }
                return Err(refusal.with_code(ErrorCode::ThrottlingQuotaExceeded));
            }
            if refusal.code.is_retriable() || std::mem::replace(&mut has_caught_up, true) {
                return Err(refusal);
            }
            self.registry.catch_up(self.began).await?;
            if self.registry.host.image().index == image.index {
                return Err(refusal);
            }
        }
    }

    async fn parse(
        &self,
        image: &Arc<SchemaImage>,
        draft: &Draft,
        keeps_flawed: bool,
    ) -> Result<Arc<SchemaContent>, Refusal> {
        draft.check_limits()?;
        for reference in &draft.references {
            self.require_read(&reference.subject)?;
        }
        // A schema can use the types that its references have from theirs.
        for (reference, ..) in image.resolve(draft.format, &draft.pinned_references(image))? {
            self.require_read(&reference.subject)?;
        }
        self.registry
            .parse(image, draft, keeps_flawed, (&self.party, self.deadline()))
            .await
            .map(Arc::new)
    }

    /// Proposes an edit, and waits for the live brokers to have it.
    async fn commit(&self, edit: SchemaEdit, need: Need<'_>) -> Result<SchemaResult, Refusal> {
        let (host, within) = (
            &self.registry.host,
            self.deadline().saturating_duration_since(Instant::now()),
        );
        let outcome = host.propose(edit, Some((&*self.rights, need)), within).await?;
        match &outcome.result {
            Ok(_) => host.spread(outcome.index).await,
            Err(conflict) if conflict.code == ErrorCode::InvalidUpdateVersion => {
                self.registry.await_index(outcome.index).await?;
            }
            Err(_) => {}
        }
        outcome.result
    }

    /// Returns the version that a command added. An equal schema may have been stored before it.
    fn added(&self, subject: &Subject, proposed: Arc<SchemaContent>, result: &SchemaResult) -> Version {
        let id = result.id.unwrap_or(SchemaId(0));
        Version {
            subject: subject.clone(),
            version: result.versions.first().copied().unwrap_or(SchemaVersion(0)),
            id,
            is_deleted: false,
            content: self.registry.schemas().schema(id).cloned().unwrap_or(proposed),
        }
    }
}

fn sets_level_in_force(image: &SchemaImage, edit: &SettingsEdit) -> bool {
    let compatibility = Some(
        image
            .settings(edit.subject.as_ref())
            .compatibility
            .unwrap_or_default(),
    );
    let same = SchemaSettings {
        compatibility,
        ..SchemaSettings::default()
    };
    edit.set == same && edit.switches.normalize.is_none() && !edit.resets_compatibility && !edit.resets_mode
}
