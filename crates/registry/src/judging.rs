//! Parses a new schema, and compares it with a subject's versions.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use sha2::{Digest, Sha256};
use tidelog_cluster::schemas::refusals::invalid;
use tidelog_cluster::schemas::{SchemaContent, SchemaImage};
use tidelog_fair::Party;
use tidelog_schema::{Direction, Schema, StoredForm, prepare};
use tidelog_types::{
    ErrorCode, Refusal, SchemaFormat, SchemaId, SchemaReference, SchemaSettings, SchemaVersion, Subject,
};
use tokio::time::Instant;

use crate::compiler::{self, Compiler};
use crate::draft::Draft;
use crate::models::{self, source};
use crate::registry::{Preparation, Registry};

/// Maximum number of reasons in the refusal of one schema.
const MAX_REASONS: usize = 10;

impl Registry {
    /// Parses a draft. With `keeps_flawed`, one that does not parse is returned with its flaw.
    pub(crate) async fn parse(
        &self,
        image: &Arc<SchemaImage>,
        draft: &Draft,
        keeps_flawed: bool,
        (party, deadline): (&Party, Instant),
    ) -> Result<SchemaContent, Refusal> {
        let references = draft.pinned_references(image);
        match self
            .prepared(image, draft, &references, (party, deadline))
            .await?
        {
            Ok(stored) => draft.content(&stored, references),
            Err(flaw) if keeps_flawed => {
                let unparsed = StoredForm {
                    text: draft.text.clone(),
                    descriptor: Vec::new(),
                    digest: Sha256::new()
                        .chain_update(draft.format.name())
                        .chain_update([0])
                        .chain_update(&draft.text)
                        .finalize()
                        .into(),
                };
                let flaw = Some(flaw.to_string());
                Ok(SchemaContent {
                    flaw,
                    ..draft.content(&unparsed, references)?
                })
            }
            Err(flaw) => {
                let (format, text) = (draft.format, &draft.text);
                // A request without `schemaType` means Avro.
                let is_other = text.contains("\"properties\"") || text.trim_start().starts_with("syntax");
                let hint = if format == SchemaFormat::Avro && is_other {
                    ". For another format, set schemaType to JSON or PROTOBUF"
                } else {
                    ""
                };
                Err(invalid(format!(
                    "the {format} schema does not parse: {flaw}{hint}"
                )))
            }
        }
    }

    async fn prepared(
        &self,
        image: &SchemaImage,
        draft: &Draft,
        references: &[SchemaReference],
        (party, deadline): (&Party, Instant),
    ) -> Result<Preparation, Refusal> {
        let (format, normalize) = (draft.format, draft.normalize);
        let mut key = Sha256::new().chain_update([format as u8, normalize.into()]);
        let mut resolved = Vec::new();
        for (reference, _, content) in image.resolve(format, references)? {
            if content.flaw.is_some() {
                return Ok(Err(
                    format!("its reference {} does not parse", reference.name).into()
                ));
            }
            // No name is empty or has a zero byte, so the parts cannot be confused.
            key = key
                .chain_update(&reference.name)
                .chain_update([0])
                .chain_update(content.digest);
            resolved.push((reference.name.clone(), Arc::clone(content)));
        }
        let key = key.chain_update([0]).chain_update(&draft.text).finalize().into();
        if let Some(known) = self.prepared.lock().get(key) {
            return Ok(known);
        }
        let turn = self.turn(party, deadline).await?;
        if let Some(known) = self.prepared.lock().get(key) {
            return Ok(known);
        }
        let stored = match &self.compiler {
            Compiler::Child { program, argument } if format == SchemaFormat::Protobuf => {
                let sources: Vec<_> = resolved
                    .iter()
                    .map(|(name, content)| source(name, content))
                    .collect();
                let mut command = tokio::process::Command::new(program);
                command.arg(argument);
                compiler::compile(command, (&draft.text, normalize), &sources).await?
            }
            _ => {
                let text = draft.text.clone();
                let parse = move || {
                    let sources: Vec<_> = resolved
                        .iter()
                        .map(|(name, content)| source(name, content))
                        .collect();
                    prepare(format, &text, &sources, normalize).map_err(|error| error.to_string())
                };
                self.blocking(turn, move |_| parse()).await?
            }
        };
        let size_bytes = stored
            .as_ref()
            .map_or_else(String::len, |stored| stored.text.len() + stored.descriptor.len());
        let stored = stored.map(Arc::new).map_err(Arc::from);
        self.prepared.lock().insert(key, stored.clone(), size_bytes);
        Ok(stored)
    }

    /// Returns the reasons why a schema does not meet a level against these versions.
    pub(crate) async fn objections(
        self: &Arc<Self>,
        (image, settings): (&Arc<SchemaImage>, SchemaSettings),
        content: &Arc<SchemaContent>,
        versions: Vec<(SchemaVersion, SchemaId)>,
        (party, deadline): (&Party, Instant),
    ) -> Result<Vec<String>, Refusal> {
        if versions.is_empty() {
            return Ok(Vec::new());
        }
        let (registry, image, content) = (Arc::clone(self), Arc::clone(image), Arc::clone(content));
        let turn = self.turn(party, deadline).await?;
        let time_left = deadline.saturating_duration_since(Instant::now());
        let compare = move |has_left: &Arc<AtomicBool>| {
            let began = std::time::Instant::now();
            let new = models::build(&image, &content).map_err(|flaw| invalid(&*flaw))?;
            let mut reasons = Vec::new();
            for (version, id) in versions {
                if began.elapsed() > time_left || has_left.load(Ordering::Relaxed) {
                    let text = "comparing the schema with all versions takes too long";
                    return Err(Refusal::new(ErrorCode::PolicyViolation, text)
                        .with_advice("delete old versions, or use a level that is not transitive"));
                }
                match image.schema(id).map(|old| registry.models.load(&image, id, old)) {
                    Some(Ok(old)) => reasons.extend(reasons_against(&new, (&old, version), settings)),
                    _ => reasons.push(format!(
                        "Version {version} does not parse, so it cannot be compared. Delete it."
                    )),
                }
                if reasons.len() >= MAX_REASONS {
                    break;
                }
            }
            reasons.truncate(MAX_REASONS);
            Ok(reasons)
        };
        self.blocking(turn, compare).await?
    }
}

/// Returns the live versions that a level compares a new one with, newest first.
pub(crate) fn versions_that_count(
    image: &SchemaImage,
    subject: &Subject,
    settings: SchemaSettings,
) -> Vec<(SchemaVersion, SchemaId)> {
    let level = settings.compatibility.unwrap_or_default();
    let count = match level.is_backward() || level.is_forward() {
        true if level.is_transitive() => usize::MAX,
        compares => compares.into(),
    };
    let live = image
        .subject(subject)
        .into_iter()
        .flat_map(|subject| subject.iter(false).rev());
    live.take(count)
        .map(|(version, entry)| (version, entry.id))
        .collect()
}

fn reasons_against(
    new: &Schema,
    (old, version): (&Schema, SchemaVersion),
    settings: SchemaSettings,
) -> Vec<String> {
    let (level, policy) = (
        settings.compatibility.unwrap_or_default(),
        settings.policy.unwrap_or_default(),
    );
    let mut reasons = Vec::new();
    if level.is_backward() {
        let findings = new.reads(old, Direction::Backward, policy).into_iter();
        reasons.extend(findings.map(|one| {
            format!("Consumers with this schema could not read records of version {version}: {one}")
        }));
    }
    if level.is_forward() {
        let findings = old.reads(new, Direction::Forward, policy).into_iter();
        reasons.extend(findings.map(|one| {
            format!("Consumers with version {version} could not read records of this schema: {one}")
        }));
    }
    reasons
}
