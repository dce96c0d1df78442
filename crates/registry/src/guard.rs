//! Keeps a topic's check in working order. A schema must not make it refuse every record, and the
//! producers that it checks must not loosen it.

use std::collections::BTreeMap;
use std::sync::Arc;

use tidelog_cluster::TopicConfigs;
use tidelog_cluster::schemas::refusals::invalid;
use tidelog_cluster::schemas::{SchemaContent, SchemaImage};
use tidelog_types::{
    AclOperation, Compatibility, ErrorCode, RecordPart, Refusal, SchemaFormat, SchemaSettings,
    SchemaValidation, Subject, TopicName,
};

use crate::host::Need;
use crate::judging::versions_that_count;
use crate::models;
use crate::reads::{Calls, Which, version_in};

impl Calls {
    /// Refuses configs that switch on a check which the topic's latest schema cannot serve.
    pub async fn check_topic_configs(
        &self,
        topic: &TopicName,
        set: &BTreeMap<String, String>,
    ) -> Result<(), Refusal> {
        let (configs, image) = (TopicConfigs::trusted(set.clone()), self.registry.schemas());
        for part in [RecordPart::Key, RecordPart::Value] {
            let (subject, validation) = (Subject::of(topic, part), configs.schema_validation(part));
            if validation != self.validation(&subject)
                && let Ok(latest) = version_in(&image, &subject, Which::Latest, false)
                && let Some(reason) = self.obstacle(&image, &latest.content, validation).await?
            {
                let is_open =
                    self.rights.may_read(&subject) && self.may_read_references(&image, &latest.content);
                let reason = if is_open { &reason } else { "it cannot be checked" };
                let text = format!(
                    "{}.schema.validation={validation} would refuse every record of the latest version of \
                     {subject}, because {reason}",
                    part.name()
                );
                return Err(Refusal::new(ErrorCode::InvalidConfig, text)
                    .with_advice("change that schema, or use the check `id`"));
            }
        }
        Ok(())
    }

    /// Refuses a new version by which the subject's topic could not check records.
    pub(crate) async fn require_checkable(
        &self,
        (image, subject): (&Arc<SchemaImage>, &Subject),
        content: &Arc<SchemaContent>,
    ) -> Result<(), Refusal> {
        let validation = self.guarded_validation(subject);
        match self.obstacle(image, content, validation).await? {
            Some(reason) => Err(invalid(format!(
                "the topic of {subject} has the check `{validation}`, and would refuse every record of \
                 this schema, because {reason}"
            ))
            .with_advice("change the schema, or the topic's check")),
            None => Ok(()),
        }
    }

    /// Demands the right to change a topic's check for a version that may loosen it. A serializer
    /// needs none for the first version, or for Avro and Protobuf that all live versions read.
    pub(crate) async fn require_right_to_loosen(
        &self,
        (image, subject): (&Arc<SchemaImage>, &Subject),
        content: &Arc<SchemaContent>,
    ) -> Result<(), Refusal> {
        let settings = SchemaSettings {
            compatibility: Some(Compatibility::ForwardTransitive),
            ..SchemaSettings::default()
        };
        let versions = || versions_that_count(image, subject, settings);
        let is_harmless = match self.guarded_validation(subject) {
            SchemaValidation::None => true,
            _ if content.format == SchemaFormat::Json => versions().is_empty(),
            _ => {
                let reasons = self.registry.objections(
                    (image, settings),
                    content,
                    versions(),
                    (&self.party, self.deadline()),
                );
                reasons.await?.is_empty()
            }
        };
        if is_harmless {
            return Ok(());
        }
        self.rights
            .require(Need::Subject(AclOperation::AlterConfigs, subject))
            .map_err(|refusal| {
                let opening = format!("this version of {subject} changes its topic's check, and ");
                Refusal::explained(refusal.code, refusal.explanation().after(opening))
            })
    }

    /// Returns the check of a subject's topic. While that is deleted, its check can come back.
    fn guarded_validation(&self, subject: &Subject) -> SchemaValidation {
        let image = self.registry.host.image();
        let Some((name, part)) = subject
            .topic()
            .filter(|(name, _)| image.topic_by_name(name).is_none())
        else {
            return self.validation(subject);
        };
        let deleted = image.deleted_topics_named(name);
        let mut checks = deleted.map(|topic| topic.configs.schema_validation(part));
        checks
            .find(|check| *check != SchemaValidation::None)
            .unwrap_or_default()
    }

    /// Returns the reason why a check cannot use a schema, if there is one.
    async fn obstacle(
        &self,
        image: &Arc<SchemaImage>,
        content: &Arc<SchemaContent>,
        validation: SchemaValidation,
    ) -> Result<Option<String>, Refusal> {
        Ok(match (validation, content.format) {
            (SchemaValidation::None | SchemaValidation::Id, _) => None,
            _ if content.flaw.is_some() => Some("it does not parse".to_owned()),
            (_, SchemaFormat::Json) => {
                let (image, content) = (Arc::clone(image), Arc::clone(content));
                let reason = move || {
                    models::build(&image, &content)
                        .ok()?
                        .unchecked()
                        .map(str::to_owned)
                };
                self.registry
                    .blocking(self.turn().await?, move |_| reason())
                    .await?
            }
            (SchemaValidation::Json, format) => Some(format!("its format is {format}, not JSON")),
            (SchemaValidation::Record, _) => None,
        })
    }
}
