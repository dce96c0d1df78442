//! The codec, and its builder.

use std::collections::HashMap;
use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use tidelog_record::{SchemaFrame, SchemaKey};
use tidelog_types::{
    ErrorCode, RecordPart, SchemaFormat, SchemaReference, SchemaValidation, Subject, TopicName,
};

use crate::admin::Admin;
use crate::admin_types::schemas::{NewSchema, SchemaName};
use crate::encoded::EncodedRecord;
use crate::error::{Error, ErrorKind, Result};

/// Maximum number of writers' schemas that a codec remembers.
const MAX_SCHEMAS: usize = 1_000;

/// Reads and writes payloads by one schema. Errors are texts.
pub(super) trait Payloads<T>: Send + Sync {
    fn write(&self, value: &T, out: &mut Vec<u8>) -> Result<(), String>;
    fn read(&self, payload: &[u8]) -> Result<T, String>;
}

type Loader<T> = fn(&str) -> Result<Arc<dyn Payloads<T>>, String>;

/// One format's part of a codec.
pub(super) struct Format<T> {
    pub(super) format: SchemaFormat,
    /// Gets an Avro schema's text, or else an empty one.
    pub(super) payloads: Loader<T>,
}

/// Builds a [`Codec`].
#[must_use]
pub struct CodecBuilder<T> {
    admin: Admin,
    format: Format<T>,
    topic: String,
    part: RecordPart,
    text: Option<String>,
    references: Vec<SchemaReference>,
    message: Option<String>,
}

/// Encodes and decodes the keys or the values of a topic. Share it by reference or in an `Arc`.
pub struct Codec<T> {
    admin: Admin,
    format: Format<T>,
    part: RecordPart,
    subject: Subject,
    /// The bytes before each payload, and the schema for it. `None` if the subject had no schema.
    writer: Option<(Vec<u8>, Arc<dyn Payloads<T>>)>,
    readers: Mutex<HashMap<SchemaKey, Arc<dyn Payloads<T>>>>,
}

impl<T> CodecBuilder<T> {
    pub(super) fn new(admin: Admin, format: Format<T>, topic: &str) -> Self {
        Self {
            admin,
            format,
            topic: topic.to_owned(),
            part: RecordPart::Value,
            text: None,
            references: Vec::new(),
            message: None,
        }
    }

    /// Writes with this schema, and registers it unless the subject has it. Without this call, the
    /// codec writes with the version that is the latest when it is built.
    pub fn schema(self, text: impl Into<String>) -> Self {
        Self {
            text: Some(text.into()),
            ..self
        }
    }

    /// Adds a registered schema that [`Self::schema`] uses.
    pub fn reference(mut self, reference: SchemaReference) -> Self {
        self.references.push(reference);
        self
    }

    /// Works on keys and the subject `TOPIC-key`, instead of on values and `TOPIC-value`.
    pub fn key(self) -> Self {
        Self {
            part: RecordPart::Key,
            ..self
        }
    }

    /// Names the Protobuf message that the type stands for; the schema's first by default.
    pub fn message(self, name: impl Into<String>) -> Self {
        Self {
            message: Some(name.into()),
            ..self
        }
    }

    /// Registers or fetches the schema. Fails with `INCOMPATIBLE_SCHEMA` if a new one would break
    /// the topic's consumers or producers.
    pub async fn build(self) -> Result<Codec<T>> {
        let subject = Subject::of(&self.topic.parse::<TopicName>()?, self.part);
        let name = match self.text {
            Some(text) => {
                let mut new = NewSchema::new(subject.as_str(), self.format.format, text);
                new.references = self.references;
                SchemaName::Version(
                    new.subject.clone(),
                    self.admin.register_schema(&new).await?.version.version,
                )
            }
            None => SchemaName::Latest(subject.to_string()),
        };
        let writer = match self.admin.schema_for_codec(&name, self.message.as_deref()).await {
            // A consumer may start before the first producer.
            Err(error) if error.code() == Some(ErrorCode::UnknownSubject) => None,
            found => {
                let found = found?;
                let is_bare = found.resolved.validation == SchemaValidation::Json;
                let prefix = SchemaFrame::prefix(found.resolved.schema.id, &found.message_indexes);
                let payloads = self
                    .format
                    .load(found.resolved.schema.format, &found.inlined, &subject)?;
                Some((if is_bare { Vec::new() } else { prefix }, payloads))
            }
        };
        Ok(Codec {
            admin: self.admin,
            format: self.format,
            part: self.part,
            subject,
            writer,
            readers: Mutex::default(),
        })
    }
}

impl<T> Format<T> {
    fn load(
        &self,
        format: SchemaFormat,
        text: &str,
        name: &dyn fmt::Display,
    ) -> Result<Arc<dyn Payloads<T>>> {
        if format != self.format {
            return Err(Error::invalid(format!(
                "schema {name} is {format}, but the codec is for {}",
                self.format
            )));
        }
        (self.payloads)(text)
            .map_err(|cause| Error::invalid(format!("schema {name} cannot be used: {cause}")))
    }
}

impl<T> Codec<T> {
    /// Returns the bytes of a key or value. Fails with `InvalidArgument` if it does not suit an
    /// Avro schema. Only a topic's check compares other formats with their schema.
    pub fn encode(&self, value: &T) -> Result<Bytes> {
        let subject = &self.subject;
        let Some((prefix, payloads)) = &self.writer else {
            return Err(Error::invalid(format!(
                "{subject} had no schema when the codec was built; give the builder one"
            )));
        };
        let mut bytes = prefix.clone();
        let written = payloads.write(value, &mut bytes);
        written.map_err(|cause| {
            Error::invalid(format!(
                "the value does not suit the schema of {subject}: {cause}"
            ))
        })?;
        Ok(bytes.into())
    }

    /// Decodes a record by the schema that it names, which is fetched once. Fails with `Decode` if
    /// the record is null, names no schema, or does not suit the type.
    pub async fn decode(&self, record: &(impl EncodedRecord + Sync)) -> Result<T> {
        let (part, format) = (self.part.name(), self.format.format);
        let corrupt = |problem: &str| Error::new(ErrorKind::Decode, format!("the record's {part} {problem}"));
        let bytes = record.part(self.part).ok_or_else(|| corrupt("is null"))?;
        let (payloads, payload) = match record.frame(self.part) {
            Some(frame) if format == SchemaFormat::Protobuf => {
                let (_, payload) = frame.message().ok_or_else(|| corrupt("has no message indexes"))?;
                (self.reader(frame.schema).await?, payload)
            }
            Some(frame) => (self.reader(frame.schema).await?, frame.payload()),
            None if format == SchemaFormat::Json => (self.format.load(format, "", &self.subject)?, bytes),
            None => return Err(corrupt("names no schema; its producer used no serializer")),
        };
        payloads
            .read(payload)
            .map_err(|cause| corrupt(&format!("does not decode as {format}: {cause}")))
    }

    async fn reader(&self, key: SchemaKey) -> Result<Arc<dyn Payloads<T>>> {
        if let Some(known) = self.readers.lock().get(&key) {
            return Ok(Arc::clone(known));
        }
        let found = self.admin.schema_for_codec(&SchemaName::Key(key), None).await?;
        let payloads = self
            .format
            .load(found.resolved.schema.format, &found.inlined, &key)?;
        let mut readers = self.readers.lock();
        if readers.len() == MAX_SCHEMAS {
            readers.clear();
        }
        readers.insert(key, Arc::clone(&payloads));
        Ok(payloads)
    }
}

impl<T> fmt::Debug for Codec<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Codec")
            .field("subject", &self.subject)
            .finish_non_exhaustive()
    }
}
