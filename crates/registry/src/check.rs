//! Checks the records of a produced batch against the topic's schemas (S6).
//!
//! The cost of a batch shows only while it is checked, so it gets up to three passes of rising
//! [`Effort`]. Only the last needs a slot, and so a cheap batch never waits for costly ones. The
//! batch is stored unchanged.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tidelog_cluster::TopicImage;
use tidelog_cluster::schemas::{SchemaContent, SchemaImage};
use tidelog_fair::Party;
use tidelog_record::{
    Batch, CheckProgress, DEFAULT_OPENED_BYTES, MAX_REPORTED_RECORDS, ProducedError, RecordView, SchemaFrame,
    SchemaKey,
};
use tidelog_schema::Steps;
use tidelog_types::advice::{Explanation, HasAdvice};
use tidelog_types::mutant::{self, Mutant};
use tidelog_types::{
    ErrorCode, RecordPart, Refusal, SchemaId, SchemaValidation, SchemaVersion, Subject, plural,
};
use tokio::time::Instant;

use crate::models::Model;
use crate::registry::Registry;

/// Maximum size and work of a batch that is checked at once. That takes well under a millisecond.
const QUICK_BYTES: usize = 64 * 1024;
const QUICK_STEPS: u64 = 10_000;
/// Maximum size and work of a batch that is checked in one step of its party's CPU time.
const SHORT_BYTES: usize = 4 * 1024 * 1024;
const SHORT_STEPS: u64 = 1_000_000;
/// Maximum number of such passes. Each ends at a schema that is not loaded.
const SHORT_PASSES: usize = 4;
/// Maximum work for one batch. Compressed, it can have millions of records that each take their
/// full budget.
const MAX_STEPS: u64 = 50_000_000;
/// The work that loading a schema counts for.
const LOAD_STEPS: u64 = 2_000_000;

/// The checks that a topic has for keys and values.
#[derive(Debug, Clone)]
pub struct TopicRules {
    parts: Vec<(RecordPart, SchemaValidation, Subject)>,
    needs_keys: bool,
}

impl TopicRules {
    /// Returns `None` for a topic that checks no schemas.
    pub fn of(topic: &TopicImage) -> Option<Self> {
        let parts = [RecordPart::Key, RecordPart::Value]
            .into_iter()
            .filter_map(|part| {
                let validation = topic.configs.schema_validation(part);
                (validation != SchemaValidation::None)
                    .then(|| (part, validation, Subject::of(&topic.name, part)))
            });
        let parts: Vec<_> = parts.collect();
        (!parts.is_empty()).then(|| Self {
            parts,
            needs_keys: topic.is_compacted(),
        })
    }
}

impl Registry {
    /// Makes all checks of a produced batch's records, and returns the batch to store. `since` is
    /// when the request arrived.
    pub async fn check(
        self: &Arc<Self>,
        party: &Party,
        rules: TopicRules,
        batch: Batch,
        since: Instant,
    ) -> Result<Batch, Refusal> {
        let mut has_caught_up = false;
        loop {
            match self.verdict(party, &rules, &batch).await? {
                Ok(batch) => return Ok(batch),
                Err(Stop::Unknown(_)) if !has_caught_up => {}
                Err(Stop::Unknown(refusal) | Stop::Refused(refusal)) => return Err(refusal),
                Err(Stop::TooSlow | Stop::Unloaded(..)) => {
                    let text = "the batch takes too much work to check against its schemas";
                    return Err(
                        Refusal::new(ErrorCode::MessageTooLarge, text).with_advice("send smaller batches")
                    );
                }
            }
            // This is the code that every client repeats, and that says that nothing was appended.
            let later = |old: Refusal| {
                let text = old.explanation().context("nothing was appended");
                Refusal::explained(ErrorCode::NotEnoughReplicas, text)
            };
            self.catch_up(since).await.map_err(later)?;
            has_caught_up = true;
        }
    }

    async fn verdict(
        self: &Arc<Self>,
        party: &Party,
        rules: &TopicRules,
        batch: &Batch,
    ) -> Result<Result<Batch, Stop>, Refusal> {
        let image = self.schemas();
        let new_pass = || {
            let (registry, image) = (Arc::clone(self), Arc::clone(&image));
            let (rules, batch) = (rules.clone(), batch.clone());
            move |effort: Effort| Pass::new(&registry, &image, effort).run(&rules, &batch)
        };
        let mut verdict = Pass::new(self, &image, Effort::Quick).run(rules, batch);
        for round in 0..=SHORT_PASSES {
            match verdict {
                Err(Stop::Unloaded(id, content)) if round < SHORT_PASSES => {
                    let (registry, image) = (Arc::clone(self), Arc::clone(&image));
                    let turn = self.compilers.take(party, 1).await;
                    self.blocking(turn, move |_| drop(registry.models.load(&image, id, &content)))
                        .await?;
                }
                Err(Stop::TooSlow) if round == 0 => {}
                Err(Stop::TooSlow | Stop::Unloaded(..)) => break,
                verdict => return Ok(verdict),
            }
            let pass = new_pass();
            verdict = self.cpu.run(party, async move { pass(Effort::Short) }).await;
        }
        let (pass, turn) = (new_pass(), self.costly_checks.take(party, 1).await);
        self.blocking(turn, move |has_left| pass(Effort::Full(Arc::clone(has_left))))
            .await
    }
}

/// The work that a pass may take.
enum Effort {
    /// On an async worker.
    Quick,
    Short,
    /// On a thread of its own, until the flag is set. Only this pass loads schemas.
    Full(Arc<AtomicBool>),
}

/// The reason why a pass gave no batch.
enum Stop {
    /// The pass reached its limit of work.
    TooSlow,
    /// The pass may not load this schema.
    Unloaded(SchemaId, Arc<SchemaContent>),
    /// The refusal holds unless this broker's metadata is old.
    Unknown(Refusal),
    Refused(Refusal),
}

impl From<ProducedError> for Stop {
    fn from(error: ProducedError) -> Self {
        Self::Refused(error.into())
    }
}

/// One pass over a batch.
struct Pass<'a> {
    registry: &'a Registry,
    image: &'a SchemaImage,
    /// `None` in a full pass.
    max_bytes: Option<usize>,
    has_left: Option<Arc<AtomicBool>>,
    steps_left: u64,
    /// True if a record named a version that this broker does not know.
    has_missed: bool,
    /// For keys and for values, the schema of the previous record. Most batches have only one.
    last: [Option<Chosen>; 2],
}

struct Chosen {
    /// `None` for the subject's latest version.
    key: Option<SchemaKey>,
    version: SchemaVersion,
    /// `None` if only ids are checked.
    model: Option<Model>,
}

impl<'a> Pass<'a> {
    fn new(registry: &'a Registry, image: &'a SchemaImage, effort: Effort) -> Self {
        let (max_bytes, steps_left, has_left) = match effort {
            Effort::Quick => (Some(QUICK_BYTES), QUICK_STEPS, None),
            Effort::Short => (Some(SHORT_BYTES), SHORT_STEPS, None),
            Effort::Full(has_left) => (None, MAX_STEPS, Some(has_left)),
        };
        Self {
            registry,
            image,
            max_bytes,
            has_left,
            steps_left,
            has_missed: false,
            last: [None, None],
        }
    }

    fn run(mut self, rules: &TopicRules, batch: &Batch) -> Result<Batch, Stop> {
        let opened = match self.max_bytes {
            Some(max_bytes) if batch.bytes().len() > max_bytes => return Err(Stop::TooSlow),
            Some(max_bytes) => batch.open(max_bytes).map_err(|_| Stop::TooSlow)?,
            None => batch.open(DEFAULT_OPENED_BYTES).map_err(ProducedError::from)?,
        };
        let mut check = batch.record_check_of(&opened);
        if rules.needs_keys {
            check = check.demanding_keys();
        }
        while check.step(usize::MAX)? == CheckProgress::Part {}
        let (mut culprits, mut first_reason) = (Vec::new(), None);
        for (index, record) in (0..).zip(opened.iter().flatten()) {
            if culprits.len() == MAX_REPORTED_RECORDS
                || (index > 0 && mutant::is_on(Mutant::CheckFirstRecordOnly))
            {
                break;
            }
            for part in &rules.parts {
                if let Some(reason) = self.objection(part, &record)? {
                    first_reason.get_or_insert(reason);
                    culprits.push(index);
                    break;
                }
            }
        }
        let Some(reason) = first_reason else {
            return Ok(check.corrected(batch.clone()));
        };
        let others = match culprits.len() - 1 {
            0 => String::new(),
            more => format!(" (refused too: {} of the batch)", plural(more, "other record")),
        };
        let text = format!("record {} {reason}{others}", culprits[0]);
        let advice = format!("{}{others}", reason.advice());
        let refusal = Refusal::explained(ErrorCode::InvalidRecord, Explanation::from_whole(text, &advice));
        let refusal = refusal.with_records(culprits);
        Err(if self.has_missed {
            Stop::Unknown(refusal)
        } else {
            Stop::Refused(refusal)
        })
    }

    /// Returns the predicate of the sentence that refuses a record, if it is refused.
    fn objection(
        &mut self,
        &(part, validation, ref subject): &(RecordPart, SchemaValidation, Subject),
        record: &RecordView<'_>,
    ) -> Result<Option<Explanation>, Stop> {
        let Some(bytes) = (if part == RecordPart::Key {
            record.key
        } else {
            record.value
        }) else {
            return Ok(None);
        };
        let frame = if validation == SchemaValidation::Json {
            if bytes.first() == Some(&0) {
                return Ok(Some(Explanation::new(
                    format!(
                        "has a schema id in its {}, but the topic takes plain JSON",
                        part.name()
                    ),
                    format!("send that, or set {}.schema.validation=record", part.name()),
                )));
            }
            None
        } else if let Some(frame) = SchemaFrame::read(
            part,
            bytes,
            record.headers().map(|header| (header.key, header.value)),
        ) {
            Some(frame)
        } else {
            let part = part.name();
            return Ok(Some(if self.image.subject(subject).is_some() {
                Explanation::new(
                    format!("has no schema id in its {part}"),
                    format!(
                        "write it with a serializer for {subject}, or as {part}_json in the HTTP API and \
                         with `produce -i json`"
                    ),
                )
            } else {
                Explanation::new(
                    format!("has no schema id in its {part}"),
                    format!("register a schema as {subject}, and write by it"),
                )
            }));
        };
        let key = frame.map(|frame| frame.schema);
        if self.last[part as usize]
            .as_ref()
            .is_none_or(|last| last.key != key)
        {
            self.last[part as usize] = self.choose(subject, key, validation)?;
        }
        let Some(Chosen { version, model, .. }) = &self.last[part as usize] else {
            self.has_missed = true;
            return Ok(Some(match key {
                Some(key) => Explanation::new(
                    format!("names the schema {key}, which is not a live version of {subject}"),
                    "register it there",
                ),
                None => Explanation::new(
                    format!("cannot be checked, because {subject} has no schema"),
                    "register one",
                ),
            }));
        };
        let model = match model {
            Some(Ok(model)) => model,
            Some(Err(flaw)) => {
                return Ok(Some(
                    format!("names {subject} version {version}, which does not parse: {flaw}").into(),
                ));
            }
            None => return Ok(None),
        };
        let steps = &mut Steps::for_record(bytes.len())
            .at_most(self.steps_left)
            .until(self.has_left.clone());
        let result = match &frame {
            Some(frame) => model.check(frame, steps),
            None => model.check_json(bytes, steps),
        };
        self.steps_left -= steps.used();
        let has_left = self.has_left.as_ref();
        if self.steps_left == 0 || has_left.is_some_and(|flag| flag.load(Ordering::Relaxed)) {
            return Err(Stop::TooSlow);
        }
        Ok(result
            .err()
            .map(|mismatch| format!("does not match {subject} version {version}: {mismatch}").into()))
    }

    /// Returns the live version that a record names, or the latest one.
    fn choose(
        &mut self,
        subject: &Subject,
        key: Option<SchemaKey>,
        validation: SchemaValidation,
    ) -> Result<Option<Chosen>, Stop> {
        let image = self.image;
        let live = |id: SchemaId| Some((image.live_version(subject, id)?, id));
        let found = match key {
            Some(SchemaKey::Id(id)) => live(id),
            Some(SchemaKey::Guid(guid)) => image.ids_of(guid).find_map(live),
            None => image
                .subject(subject)
                .and_then(|own| own.iter(false).next_back())
                .map(|(version, entry)| (version, entry.id)),
        };
        let Some((version, id, content)) =
            found.and_then(|(version, id)| Some((version, id, image.schema(id)?)))
        else {
            return Ok(None);
        };
        let models = &self.registry.models;
        let model = match validation {
            SchemaValidation::Id => None,
            _ => Some(match models.cached(id, content) {
                Some(model) => model,
                None if self.max_bytes.is_some() => return Err(Stop::Unloaded(id, Arc::clone(content))),
                None => {
                    // Records can alternate between more schemas than the cache holds.
                    self.steps_left = self.steps_left.saturating_sub(LOAD_STEPS);
                    models.load(image, id, content)
                }
            }),
        };
        Ok(Some(Chosen { key, version, model }))
    }
}
