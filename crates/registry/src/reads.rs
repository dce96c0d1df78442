//! One caller's lookups. A lookup that misses catches up, and looks again (S3).

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use tidelog_cluster::schemas::refusals::{invalid, no_schema, no_subject, no_version};
use tidelog_cluster::schemas::{SchemaContent, SchemaImage, Switches, VersionEntry};
use tidelog_fair::{Lease, Party};
use tidelog_record::SchemaKey;
use tidelog_schema::Schema;
use tidelog_types::{
    AclOperation, ErrorCode, Refusal, SchemaId, SchemaSettings, SchemaValidation, SchemaVersion, Subject,
};
use tokio::time::Instant;

use crate::draft::SchemaMetadata;
use crate::host::{Need, Rights};
use crate::registry::Registry;

/// Maximum time that a call waits for its turn, and judges again after conflicts.
const MAX_WAIT: Duration = Duration::from_secs(10);

/// The registry for one request of one caller.
pub struct Calls {
    pub(crate) party: Party,
    pub(crate) registry: Arc<Registry>,
    pub(crate) rights: Box<dyn Rights>,
    /// The request sees every change that was acknowledged before this time.
    pub(crate) began: Instant,
    catches_up: bool,
}

/// A choice among a subject's versions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Which {
    Latest,
    Number(SchemaVersion),
}

/// One version of a subject.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Version {
    pub subject: Subject,
    pub version: SchemaVersion,
    pub id: SchemaId,
    pub is_deleted: bool,
    pub content: Arc<SchemaContent>,
}

/// The subjects that a caller may read, at one moment.
pub struct Catalog<'a> {
    image: Arc<SchemaImage>,
    rights: &'a dyn Rights,
}

/// A schema's references, direct or not, each after those that it refers to itself.
pub type Bundle = Vec<(String, SchemaId, Arc<SchemaContent>)>;

impl Version {
    pub(crate) fn of(
        image: &SchemaImage,
        subject: &Subject,
        (version, entry): (SchemaVersion, VersionEntry),
    ) -> Option<Self> {
        Some(Self {
            subject: subject.clone(),
            version,
            id: entry.id,
            is_deleted: entry.is_deleted,
            content: Arc::clone(image.schema(entry.id)?),
        })
    }
}

impl Catalog<'_> {
    /// Iterates over the versions by subject and number, from the subject `first` on.
    pub fn versions<'a>(
        &'a self,
        first: Option<&Subject>,
        prefix: &'a str,
        (with_deleted, latest_only): (bool, bool),
    ) -> impl Iterator<Item = Version> + use<'a> {
        let subjects = self.image.subjects(first);
        let chosen =
            subjects.filter(move |(name, _)| name.as_str().starts_with(prefix) && self.rights.may_read(name));
        chosen.flat_map(move |(name, subject)| {
            let latest = subject.iter(with_deleted).next_back();
            let versions = subject
                .iter(with_deleted)
                .filter(move |one| !latest_only || Some(*one) == latest);
            versions.filter_map(|one| Version::of(&self.image, name, one))
        })
    }

    /// Returns the subjects and versions that have a schema.
    pub fn uses(&self, id: SchemaId, with_deleted: bool) -> impl Iterator<Item = (&Subject, SchemaVersion)> {
        let uses = self.image.uses(id);
        let uses = uses
            .filter(move |(name, _, is_deleted)| (with_deleted || !is_deleted) && self.rights.may_read(name));
        uses.map(|(name, version, _)| (name, version))
    }

    /// True if a subject has a version that is not deleted.
    pub fn is_live(&self, subject: &Subject) -> bool {
        self.image
            .subject(subject)
            .is_some_and(|own| own.iter(false).next().is_some())
    }

    /// Returns the settings that a subject has itself, and those that hold for it.
    pub fn settings(&self, subject: &Subject) -> (SchemaSettings, SchemaSettings) {
        settings_in(&self.image, Some(subject))
    }

    /// Returns the live schemas that refer to a version. Those of hidden subjects count too,
    /// because they keep it from being deleted.
    pub fn referrers(&self, of: &Version) -> Vec<SchemaId> {
        let referrers = self.image.referrers(&of.subject, |version| version == of.version);
        referrers
            .filter(|id| self.image.uses(*id).any(|(.., is_deleted)| !is_deleted))
            .collect()
    }
}

impl Calls {
    pub fn new(registry: Arc<Registry>, rights: Box<dyn Rights>) -> Self {
        Self {
            party: rights.party(),
            registry,
            rights,
            began: Instant::now(),
            catches_up: true,
        }
    }

    /// Makes lookups trust a live broker's metadata, for tools that ask about every topic and id
    /// that they meet. Changes wait for all live brokers, so it is rarely out of date.
    #[must_use]
    pub fn as_known(self) -> Self {
        Self {
            catches_up: false,
            ..self
        }
    }

    /// Returns the highest id that this broker knows to have been handed out.
    pub fn last_id(&self) -> SchemaId {
        let image = self.registry.schemas();
        let imported = image.schemas().last().map(|(id, _)| id.0);
        SchemaId(image.state.last_id.max(imported.unwrap_or(0)))
    }

    /// Returns the check that a subject's topic applies, if it is a topic's.
    pub fn validation(&self, subject: &Subject) -> SchemaValidation {
        let image = self.registry.host.image();
        let of_topic = subject
            .topic()
            .and_then(|(topic, part)| Some(image.topic_by_name(&topic)?.configs.schema_validation(part)));
        of_topic.unwrap_or_default()
    }

    pub(crate) fn deadline(&self) -> Instant {
        self.began + MAX_WAIT
    }

    /// Counts the entries of a list that is encoded only while it is sent.
    pub fn hold_list(&self, count: usize) -> Result<Lease, Refusal> {
        let pool = &self.registry.listed;
        pool.try_take(&self.party, count).ok_or_else(|| {
            pool.full(&self.party)
                .refusal(ErrorCode::ThrottlingQuotaExceeded)
                .with_advice("try again, or ask for fewer with `limit`")
        })
    }

    pub(crate) async fn turn(&self) -> Result<Lease, Refusal> {
        self.registry.turn(&self.party, self.deadline()).await
    }

    pub(crate) fn require_read(&self, subject: &Subject) -> Result<(), Refusal> {
        self.rights
            .require(Need::Subject(AclOperation::Describe, subject))
    }

    pub(crate) fn may_read_references(&self, image: &SchemaImage, content: &SchemaContent) -> bool {
        let references = image.resolve(content.format, &content.references);
        references
            .iter()
            .flatten()
            .all(|(one, ..)| self.rights.may_read(&one.subject))
    }

    /// Returns the switches that a subject or the whole registry has itself, and those that hold.
    /// Only a caller that may see the [settings](Self::settings) may be shown them.
    pub fn switches(&self, subject: Option<&Subject>) -> (Switches, Switches) {
        let image = self.registry.schemas();
        (image.own_settings(subject).1, image.switches(subject))
    }

    /// Looks something up. If that fails, catches up and looks again.
    pub(crate) async fn find<T>(
        &self,
        look: impl Fn(&SchemaImage) -> Result<T, Refusal>,
    ) -> Result<T, Refusal> {
        if let Ok(found) = look(&self.registry.schemas()) {
            return Ok(found);
        }
        if self.catches_up {
            self.registry.catch_up(self.began).await?;
        }
        look(&*self.current().await?)
    }

    /// Returns the registry for a call whose answer may be empty. A broker that is starting or cut
    /// off must catch up first.
    async fn current(&self) -> Result<Arc<SchemaImage>, Refusal> {
        if !self.registry.host.is_current() {
            self.registry.catch_up(self.began).await?;
        }
        Ok(self.registry.schemas())
    }

    pub async fn list(&self) -> Result<Catalog<'_>, Refusal> {
        self.rights.require(Need::Login)?;
        Ok(Catalog {
            image: self.current().await?,
            rights: &*self.rights,
        })
    }

    /// Returns a subject's versions, and whether each is soft-deleted.
    pub async fn versions(
        &self,
        subject: &Subject,
        with_deleted: bool,
    ) -> Result<Vec<(SchemaVersion, bool)>, Refusal> {
        self.require_read(subject)?;
        self.find(|image| {
            let versions = image
                .subject(subject)
                .into_iter()
                .flat_map(|own| own.iter(with_deleted));
            let versions: Vec<_> = versions
                .map(|(version, entry)| (version, entry.is_deleted))
                .collect();
            Some(versions)
                .filter(|versions| !versions.is_empty())
                .ok_or_else(|| no_subject(subject))
        })
        .await
    }

    pub async fn version(
        &self,
        subject: &Subject,
        which: Which,
        with_deleted: bool,
    ) -> Result<Version, Refusal> {
        self.require_read(subject)?;
        self.find(|image| version_in(image, subject, which, with_deleted))
            .await
    }

    /// Returns the newest version whose metadata has all of these properties.
    pub async fn latest_with(
        &self,
        subject: &Subject,
        properties: &[(String, String)],
        with_deleted: bool,
    ) -> Result<Version, Refusal> {
        self.require_read(subject)?;
        let look = async || {
            let (image, subject, properties) =
                (self.registry.schemas(), subject.clone(), properties.to_vec());
            let search = move || {
                version_in(&image, &subject, Which::Latest, with_deleted)?;
                let versions = image
                    .subject(&subject)
                    .into_iter()
                    .flat_map(|own| own.iter(with_deleted).rev());
                let mut versions = versions.filter_map(|one| Version::of(&image, &subject, one));
                let mut seen = HashSet::new();
                let found = versions.find(|one| {
                    seen.insert(one.id) && SchemaMetadata::has_properties(&one.content, &properties)
                });
                found.ok_or_else(|| {
                    let text = format!("subject {subject} has no version with this metadata");
                    Refusal::new(ErrorCode::UnknownSchema, text).with_advice("register one")
                })
            };
            self.registry
                .blocking(self.turn().await?, move |_| search())
                .await?
        };
        if let Ok(found) = look().await {
            return Ok(found);
        }
        self.registry.catch_up(self.began).await?;
        look().await
    }

    /// Returns a schema, if the caller may read one of the subjects that have it.
    pub async fn schema(&self, key: SchemaKey) -> Result<(SchemaId, Arc<SchemaContent>), Refusal> {
        self.rights.require(Need::Login)?;
        self.find(|image| {
            let ids: Vec<_> = match key {
                SchemaKey::Id(id) => vec![id],
                SchemaKey::Guid(guid) => image.ids_of(guid).collect(),
            };
            let mut stored = ids
                .into_iter()
                .filter_map(|id| Some((id, Arc::clone(image.schema(id)?))))
                .peekable();
            stored.peek().ok_or_else(|| no_schema(key))?;
            let readable =
                stored.find(|(id, _)| image.uses(*id).any(|(subject, ..)| self.rights.may_read(subject)));
            readable.ok_or_else(|| {
                let text = format!("schema {key} needs the `describe` right on a topic that uses it");
                Refusal::new(ErrorCode::TopicAuthorizationFailed, text).with_advice("ask for that right")
            })
        })
        .await
    }

    /// Returns all that a schema refers to. The caller must be allowed to read each of those.
    pub fn bundle(&self, content: &SchemaContent) -> Result<Bundle, Refusal> {
        let image = self.registry.schemas();
        let references = image.resolve(content.format, &content.references)?.into_iter();
        let readable = references.map(|(reference, id, content)| {
            self.require_read(&reference.subject)?;
            Ok((reference.name.clone(), id, Arc::clone(content)))
        });
        readable.collect()
    }

    /// Returns what a client without a parser needs: an Avro schema with its references inlined,
    /// and the indexes of a Protobuf message.
    pub async fn for_client(
        &self,
        (id, content): (SchemaId, &Arc<SchemaContent>),
        message: Option<String>,
    ) -> Result<(Option<String>, Vec<u32>), Refusal> {
        self.bundle(content)?;
        let (registry, content) = (Arc::clone(&self.registry), Arc::clone(content));
        let describe = move || {
            let model = registry.models.load(&registry.schemas(), id, &content);
            let model: Arc<Schema> =
                model.map_err(|flaw| invalid(format!("schema {id} does not parse: {flaw}")))?;
            let indexes = model.message_indexes(message.as_deref());
            let indexes = indexes
                .map_err(|error| invalid(format!("the request does not suit schema {id}: {error}")))?;
            Ok((model.inlined(), indexes))
        };
        self.registry
            .blocking(self.turn().await?, move |_| describe())
            .await?
    }

    /// Returns the settings that a subject or the whole registry has itself, and those that hold.
    pub async fn settings(
        &self,
        subject: Option<&Subject>,
    ) -> Result<(SchemaSettings, SchemaSettings), Refusal> {
        // A change returns the settings, and its right includes only `describe-configs`.
        let hidden = subject.filter(|subject| !self.rights.may_read(subject));
        self.rights.require(hidden.map_or(Need::Login, |subject| {
            Need::Subject(AclOperation::DescribeConfigs, subject)
        }))?;
        Ok(settings_in(&*self.current().await?, subject))
    }
}

fn settings_in(image: &SchemaImage, subject: Option<&Subject>) -> (SchemaSettings, SchemaSettings) {
    (image.own_settings(subject).0, image.settings(subject))
}

pub(crate) fn version_in(
    image: &SchemaImage,
    subject: &Subject,
    which: Which,
    with_deleted: bool,
) -> Result<Version, Refusal> {
    let own = image.subject(subject).ok_or_else(|| no_subject(subject))?;
    let latest = own
        .iter(with_deleted)
        .next_back()
        .ok_or_else(|| no_subject(subject))?;
    let version = match which {
        Which::Latest => latest.0,
        Which::Number(version) => version,
    };
    let entry = own
        .versions
        .get(&version)
        .filter(|entry| with_deleted || !entry.is_deleted);
    entry
        .and_then(|entry| Version::of(image, subject, (version, *entry)))
        .ok_or_else(|| no_version(subject, version))
}
