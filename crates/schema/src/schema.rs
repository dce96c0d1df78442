//! The functions that all formats have.

use sha2::{Digest, Sha256};
use tidelog_record::{MessageIndexes, SchemaFrame};
use tidelog_types::{CompatibilityPolicy, SchemaFormat};

use crate::error::{Mismatch, SchemaError};
use crate::judge::{Direction, Incompatibility, Judge};
use crate::source::Source;
use crate::steps::Steps;
use crate::text::{Document, on_one_line, without_comments};
use crate::value::Json;
use crate::{avro, json, protobuf};

/// A schema as the registry stores it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredForm {
    /// The user's text, without anything that clients could not parse.
    pub text: String,
    /// Protobuf's `FileDescriptorProto`. Empty in other formats.
    pub descriptor: Vec<u8>,
    /// Equal for schemas that differ only in white space, comments, key order, the spelling of
    /// names, or in being text or a descriptor.
    pub digest: [u8; 32],
}

/// A record's payload, and the position of its Protobuf message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Encoding {
    /// Empty in other formats.
    pub indexes: Vec<u32>,
    pub payload: Vec<u8>,
}

/// Checks a user's text, and returns the form to store. `references` has all schemas that it refers
/// to, each after those that it refers to itself. `normalize` moves Protobuf's map entries last.
///
/// For Protobuf, a hostile text can crash this function or keep it busy.
pub fn prepare(
    format: SchemaFormat,
    text: &str,
    references: &[Source<'_>],
    normalize: bool,
) -> Result<StoredForm, SchemaError> {
    let (text, descriptor, canonical) = if format == SchemaFormat::Protobuf {
        let compiled = protobuf::compile(text, references, normalize)?;
        (compiled.text, compiled.descriptor, compiled.canonical)
    } else {
        let text = without_comments(text);
        let own = Source {
            text: &text,
            ..Source::default()
        };
        let canonical = match Schema::load(format, own, references)?.0 {
            Model::Avro(model) => avro::canonical(&model)?,
            _ => Document::parse("", &text)?.json.to_string(),
        };
        (text, Vec::new(), canonical)
    };
    let digest = Sha256::new().chain_update(format.name()).chain_update(canonical);
    Ok(StoredForm {
        text,
        descriptor,
        digest: digest.finalize().into(),
    })
}

/// Returns the names that a text uses without defining them: Avro types, Protobuf imports that are
/// not built in, or the files of `$ref`s. A broken text may give too few.
pub fn needed_names(format: SchemaFormat, text: &str) -> Vec<String> {
    let text = without_comments(text);
    let mut names = match (format, Json::of_schema(&text)) {
        (SchemaFormat::Protobuf, _) => protobuf::imports(&text),
        (SchemaFormat::Avro, Ok(json)) => avro::undefined_names(&json),
        (SchemaFormat::Json, Ok(json)) => json::other_documents(&json),
        (_, Err(_)) => Vec::new(),
    };
    let mut seen = std::collections::HashSet::new();
    names.retain(|name| seen.insert(name.clone()));
    names
}

/// A schema with all that it refers to, ready for use.
#[derive(Debug)]
pub struct Schema(Model);

#[derive(Debug)]
enum Model {
    Avro(avro::Model),
    Protobuf(Box<protobuf::Model>),
    Json(json::Model),
}

impl Schema {
    /// Builds the model of a [`StoredForm`]. `references` are as for [`prepare`].
    pub fn load(
        format: SchemaFormat,
        own: Source<'_>,
        references: &[Source<'_>],
    ) -> Result<Self, SchemaError> {
        let documents = || {
            let sources = references.iter().chain([&own]);
            let documents = sources.map(|source| Document::parse(source.name, source.text));
            documents.collect::<Result<Vec<_>, _>>()
        };
        Ok(Self(match format {
            SchemaFormat::Avro => Model::Avro(avro::parse(&documents()?)?),
            SchemaFormat::Json => Model::Json(json::compile(&documents()?)?),
            SchemaFormat::Protobuf => Model::Protobuf(Box::new(protobuf::Model::load(own, references)?)),
        }))
    }

    pub const fn format(&self) -> SchemaFormat {
        match self.0 {
            Model::Avro(_) => SchemaFormat::Avro,
            Model::Protobuf(_) => SchemaFormat::Protobuf,
            Model::Json(_) => SchemaFormat::Json,
        }
    }

    /// Returns an estimate of the model's memory, in bytes.
    pub fn size_bytes(&self) -> usize {
        match &self.0 {
            Model::Avro(model) => model.size_bytes,
            Model::Protobuf(model) => model.size_bytes,
            Model::Json(model) => model.size_bytes,
        }
    }

    /// Returns the reasons why a consumer with this schema could not read records of `writer`.
    pub fn reads(
        &self,
        writer: &Self,
        direction: Direction,
        policy: CompatibilityPolicy,
    ) -> Vec<Incompatibility> {
        let mut judge = Judge::new(direction);
        match (&self.0, &writer.0) {
            (Model::Avro(reader), Model::Avro(writer)) => avro::compare(reader, writer, &mut judge),
            (Model::Protobuf(reader), Model::Protobuf(writer)) => {
                protobuf::compare(reader, writer, &mut judge);
            }
            (Model::Json(reader), Model::Json(writer)) => json::compare(reader, writer, policy, &mut judge),
            _ => {
                judge.find("Use a new subject for the new format", |direction| {
                    format!("the format {}", direction.change(self.format(), writer.format()))
                });
            }
        }
        judge.finish()
    }

    /// Checks that a record decodes to its last byte.
    pub fn check(&self, frame: &SchemaFrame<'_>, steps: &mut Steps) -> Result<(), Mismatch> {
        match &self.0 {
            Model::Avro(model) => avro::check(model, frame.payload(), steps),
            Model::Protobuf(model) => {
                let (indexes, payload) = frame.message().ok_or_else(without_indexes)?;
                protobuf::check(model, model.message_at(indexes)?, payload, steps)
            }
            Model::Json(_) => self.check_json(frame.payload(), steps),
        }
    }

    /// Checks JSON without a frame against a JSON Schema.
    pub fn check_json(&self, bytes: &[u8], steps: &mut Steps) -> Result<(), Mismatch> {
        match &self.0 {
            Model::Json(model) => json::validate(model, &Json::of_record(bytes, steps)?, steps),
            _ => Err(Mismatch::new(format!(
                "cannot be checked as bare JSON, because the schema's format is {}",
                self.format()
            ))),
        }
    }

    /// Returns a record as one line of JSON, of at most `max_bytes`.
    pub fn to_json(&self, frame: &SchemaFrame<'_>, max_bytes: usize) -> Result<String, Mismatch> {
        let payload = frame.payload();
        let steps = &mut Steps::for_record(payload.len());
        let json = match &self.0 {
            Model::Avro(model) => avro::to_json(model, payload, steps, max_bytes)?,
            Model::Protobuf(model) => {
                let show = |(indexes, payload)| {
                    protobuf::to_json(model, model.message_at(indexes)?, payload, max_bytes)
                };
                let framed = frame.message().ok_or_else(without_indexes).and_then(show);
                // The registry client of kafkajs writes no indexes.
                framed.or_else(|error| show((MessageIndexes::FIRST, payload)).map_err(|_| error))?
            }
            Model::Json(_) => serde_json::from_slice::<serde::de::IgnoredAny>(payload)
                .ok()
                .and_then(|_| str::from_utf8(payload).ok())
                .map(on_one_line)
                .ok_or_else(|| Mismatch::new("is not JSON"))?,
        };
        if json.len() > max_bytes {
            return Err(Mismatch::too_large());
        }
        Ok(json)
    }

    /// Encodes a record that is given as JSON. `message` names a Protobuf message; the default is
    /// the first.
    pub fn encode(&self, json: &str, message: Option<&str>) -> Result<Encoding, Mismatch> {
        let indexes = self.message_indexes(message)?;
        let steps = &mut Steps::for_record(json.len());
        let value = Json::of_record(json.as_bytes(), steps)?;
        let payload = match &self.0 {
            Model::Avro(model) => avro::encode(model, &value)?,
            Model::Protobuf(model) => {
                protobuf::encode(model, model.message_at(indexes.iter().copied())?, json, &value)?
            }
            Model::Json(model) => {
                if model.unchecked.is_none() {
                    json::validate(model, &value, steps)?;
                }
                on_one_line(json).into_bytes()
            }
        };
        Ok(Encoding { indexes, payload })
    }

    /// Returns the message indexes of a Protobuf message, by its short or full name. The default is
    /// the first message. Other formats have no indexes.
    pub fn message_indexes(&self, message: Option<&str>) -> Result<Vec<u32>, Mismatch> {
        match (&self.0, message) {
            (Model::Protobuf(model), _) => model.indexes_of(message),
            (_, None) => Ok(Vec::new()),
            (_, Some(_)) => Err(Mismatch::new(
                "names a message, but only Protobuf schemas have messages",
            )),
        }
    }

    /// Returns an Avro schema as one text, with its references inlined.
    pub fn inlined(&self) -> Option<String> {
        match &self.0 {
            Model::Avro(model) => avro::canonical(model).ok(),
            _ => None,
        }
    }

    /// Returns a digest that ignores more than [`StoredForm::digest`]: Avro's members without
    /// effect, and the order of Protobuf's enum values. It is never stored, so it may change.
    ///
    /// `as_file` also undoes what code generators do to a schema's file. They add Java's hints to
    /// Avro's strings, and put Protobuf's map entries between the nested messages.
    pub fn essence(&self, as_file: bool) -> Option<[u8; 32]> {
        let text = match &self.0 {
            Model::Avro(model) => avro::essence(model, as_file)?,
            Model::Protobuf(model) => protobuf::essence(model, as_file)?,
            Model::Json(_) => return None,
        };
        Some(Sha256::digest(text).into())
    }

    /// True if a Protobuf message's indexes name another message in the schema's file.
    pub fn is_misread_as_file(&self) -> bool {
        matches!(&self.0, Model::Protobuf(model) if protobuf::entries_displace(model))
    }

    /// Returns the reason why records cannot be checked against this schema, if there is one.
    pub fn unchecked(&self) -> Option<&str> {
        match &self.0 {
            Model::Json(model) => model.unchecked.as_deref(),
            _ => None,
        }
    }
}

fn without_indexes() -> Mismatch {
    Mismatch::new("has no message indexes after its schema id")
}
