//! The codec, and its builder.

use std::collections::HashMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tidelog_record::{SchemaFrame, SchemaKey};
use tidelog_types::{
    ErrorCode, RecordPart, SchemaFormat, SchemaId, SchemaReference, SchemaValidation, Subject, TopicName,
};

use crate::admin::{Admin, Route, v1};
use crate::client::Client;
use crate::encoded::EncodedRecord;
use crate::error::{Error, ErrorKind, Result};
use crate::wire::malformed;

/// Maximum number of writers' schemas that a codec remembers.
const MAX_SCHEMAS: usize = 1_000;

/// Appends a value's payload. Errors are texts.
pub(super) type Write<T> = Box<dyn Fn(&T, &mut Vec<u8>) -> Result<(), String> + Send + Sync>;
pub(super) type Read<T> = Box<dyn Fn(&[u8]) -> Result<T, String> + Send + Sync>;
pub(super) type Loader<F> = fn(&Source<'_>) -> Result<F, String>;

/// The facts from which a format makes its functions. Only Avro's schemas have texts here.
#[cfg_attr(not(feature = "avro"), expect(dead_code))]
pub(super) struct Source<'a> {
    /// The schema of the payloads.
    pub(super) text: &'a str,
    /// The codec's schema, or nothing.
    pub(super) own_text: &'a str,
    /// The name that the builder was given.
    pub(super) message: Option<&'a str>,
    pub(super) type_name: &'a str,
}

/// One format's part of a codec. It lacks the direction that the codec lacks.
#[expect(clippy::struct_field_names, reason = "the registry calls this the format")]
struct Format<T> {
    format: SchemaFormat,
    write: Option<Loader<Write<T>>>,
    read: Option<Loader<Read<T>>>,
}

/// Builds a [`Codec`].
#[must_use]
pub struct CodecBuilder<T, const ENCODES: bool = true, const DECODES: bool = true> {
    admin: Admin,
    format: Format<T>,
    topic: String,
    part: RecordPart,
    text: Option<String>,
    references: Vec<SchemaReference>,
    message: Option<String>,
}

/// Encodes and decodes the keys or the values of a topic. Cheap to clone.
pub struct Codec<T, const ENCODES: bool = true, const DECODES: bool = true>(Arc<Inner<T>>);

/// A codec that only encodes.
pub type Encoder<T> = Codec<T, true, false>;
/// A codec that only decodes.
pub type Decoder<T> = Codec<T, false, true>;

struct Inner<T> {
    admin: Admin,
    format: Format<T>,
    part: RecordPart,
    subject: Subject,
    own_text: String,
    /// The message that `T` stands for, if the builder or the codec's Protobuf schema names it.
    message: Option<String>,
    /// The bytes before each payload, and its writer. `None` if the subject had no schema.
    writer: Option<(Vec<u8>, Write<T>)>,
    readers: Mutex<HashMap<SchemaKey, Arc<Reader<T>>>>,
}

/// Reads the payloads of one writer's schema.
struct Reader<T> {
    read: Read<T>,
    /// The place of `T` among a Protobuf schema's messages, if the schema has it.
    message_indexes: Option<Vec<u32>>,
}

impl Client {
    pub(super) fn codec<T, const ENCODES: bool, const DECODES: bool>(
        &self,
        topic: &str,
        format: SchemaFormat,
        write: Option<Loader<Write<T>>>,
        read: Option<Loader<Read<T>>>,
    ) -> CodecBuilder<T, ENCODES, DECODES> {
        CodecBuilder {
            admin: self.admin().attempt_timeout(Duration::MAX),
            format: Format { format, write, read },
            topic: topic.to_owned(),
            part: RecordPart::Value,
            text: None,
            references: Vec::new(),
            message: None,
        }
    }
}

impl<T, const ENCODES: bool, const DECODES: bool> CodecBuilder<T, ENCODES, DECODES> {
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

    /// Names the Protobuf message, or the record of an Avro union, that the type stands for. The
    /// default is the one with the type's own name. Without such a one, it is a Protobuf schema's
    /// first message, and any record of a union.
    pub fn message(self, name: impl Into<String>) -> Self {
        Self {
            message: Some(name.into()),
            ..self
        }
    }

    /// Registers or fetches the schema. Fails with `INCOMPATIBLE_SCHEMA` if a new one would break
    /// the topic's consumers or producers.
    pub async fn build(self) -> Result<Codec<T, ENCODES, DECODES>> {
        let subject = Subject::of(&self.topic.parse::<TopicName>()?, self.part);
        let version = match self.text {
            Some(text) => {
                let mut new = v1::NewSchema::new(subject.as_str(), self.format.format, text);
                new.references = self.references.into_iter().map(Into::into).collect();
                let registered = self.admin.call(Route::Any, new).await?.version;
                Some(registered.ok_or_else(|| malformed("schema version"))?.version)
            }
            None => None,
        };
        let request = v1::GetSchemaRequest::of_subject(subject.as_str(), version);
        let mut codec = Inner {
            admin: self.admin,
            format: self.format,
            part: self.part,
            subject,
            own_text: String::new(),
            message: self.message,
            writer: None,
            readers: Mutex::default(),
        };
        match codec.fetch(request, ErrorKind::InvalidArgument).await {
            // A consumer may start before the first producer.
            Err(error) if error.code() == Some(ErrorCode::UnknownSubject) => {}
            found => {
                let (found, is_named) = found?;
                if is_named {
                    codec.message.get_or_insert_with(|| type_name::<T>().to_owned());
                }
                let prefix = match found.validation.parse() {
                    Ok(SchemaValidation::Json) => Vec::new(),
                    _ => SchemaFrame::prefix(SchemaId(found.schema().id), &found.message_indexes),
                };
                codec.own_text = found.inlined;
                let (text, subject) = (&codec.own_text, &codec.subject);
                let write = codec.format.write.map(|load| codec.load(load, text, subject));
                if let Some(load) = codec.format.read {
                    drop(codec.load(load, text, subject)?);
                }
                codec.writer = write.transpose()?.map(|write| (prefix, write));
            }
        }
        Ok(Codec(Arc::new(codec)))
    }
}

/// Returns a type's name without its path and parameters.
fn type_name<T>() -> &'static str {
    let whole = std::any::type_name::<T>();
    let path = whole.split_once('<').map_or(whole, |(path, _)| path);
    path.rsplit_once("::").map_or(path, |(_, name)| name)
}

/// Returns true if a broker may have refused a request because its schema lacks the message.
fn lacks_message(error: &Error) -> bool {
    error.code() == Some(ErrorCode::InvalidSchema)
}

impl<T> Inner<T> {
    /// Fetches a schema. Also returns true if a Protobuf message was found by its name. A schema
    /// of another format fails with the kind `mismatch`.
    async fn fetch(
        &self,
        request: v1::GetSchemaRequest,
        mismatch: ErrorKind,
    ) -> Result<(v1::GetSchemaResponse, bool)> {
        let get = |message: Option<&str>| {
            let request = v1::GetSchemaRequest {
                for_codec: true,
                message: message.map(str::to_owned),
                ..request.clone()
            };
            self.admin.call(Route::Any, request)
        };
        let expected = self.format.format;
        let mut message =
            (expected == SchemaFormat::Protobuf).then(|| self.message.as_deref().unwrap_or(type_name::<T>()));
        let found = match get(message).await {
            Err(error) if lacks_message(&error) && message.is_some() && self.message.is_none() => {
                message = None;
                get(None).await?
            }
            found => found?,
        };
        let id = found.schema().id;
        let format = found
            .schema()
            .known_format()
            .ok_or_else(|| malformed("schema format"))?;
        if format != expected {
            let text = format!("schema {id} is {format}, but the codec is for {expected}");
            return Err(Error::new(mismatch, text));
        }
        Ok((found, message.is_some()))
    }

    fn load<F>(&self, load: Loader<F>, text: &str, name: &dyn fmt::Display) -> Result<F> {
        let source = Source {
            text,
            own_text: &self.own_text,
            message: self.message.as_deref(),
            type_name: type_name::<T>(),
        };
        load(&source).map_err(|cause| Error::invalid(format!("schema {name} cannot be used: {cause}")))
    }

    fn read_by(&self, text: &str, name: &dyn fmt::Display) -> Result<Read<T>> {
        self.load(
            self.format.read.expect("a codec that decodes has a reader"),
            text,
            name,
        )
    }

    async fn reader(&self, key: SchemaKey) -> Result<Arc<Reader<T>>> {
        if let Some(known) = self.readers.lock().get(&key) {
            return Ok(Arc::clone(known));
        }
        let request = match key {
            SchemaKey::Id(id) => id.into(),
            SchemaKey::Guid(guid) => guid.into(),
        };
        let (text, message_indexes) = match self.fetch(request, ErrorKind::Decode).await {
            Ok((found, _)) => (found.inlined, Some(found.message_indexes)),
            Err(error) if lacks_message(&error) && self.format.format == SchemaFormat::Protobuf => {
                (String::new(), None)
            }
            Err(error) if error.code() == Some(ErrorCode::UnknownSchema) => {
                let text = format!(
                    "the record's {} names an unknown schema: {}",
                    self.part.name(),
                    error.message()
                );
                return Err(Error::new(ErrorKind::Decode, text));
            }
            Err(error) => return Err(error),
        };
        let reader = Arc::new(Reader {
            read: self.read_by(&text, &key)?,
            message_indexes,
        });
        let mut readers = self.readers.lock();
        if readers.len() == MAX_SCHEMAS {
            readers.clear();
        }
        readers.insert(key, Arc::clone(&reader));
        Ok(reader)
    }
}

impl<T, const DECODES: bool> Codec<T, true, DECODES> {
    /// Returns the bytes of a key or value. Fails with `InvalidArgument` if it does not suit an
    /// Avro schema. Only a topic's check compares other formats with their schema.
    pub fn encode(&self, value: &T) -> Result<Bytes> {
        let subject = &self.0.subject;
        let Some((prefix, write)) = &self.0.writer else {
            return Err(Error::invalid(format!(
                "{subject} had no schema when the codec was built; give the builder one"
            )));
        };
        let mut bytes = prefix.clone();
        write(value, &mut bytes).map_err(|cause| {
            Error::invalid(format!(
                "the value does not suit the schema of {subject}: {cause}"
            ))
        })?;
        Ok(bytes.into())
    }
}

impl<T, const ENCODES: bool> Codec<T, ENCODES, true> {
    /// Decodes a record by the schema that it names, which is fetched once. Fails with `Decode` if
    /// the record is null, names no known schema, is [another message](CodecBuilder::message), or
    /// does not suit the type.
    pub async fn decode(&self, record: &(impl EncodedRecord + Sync)) -> Result<T> {
        let codec = &*self.0;
        let (part, format) = (codec.part.name(), codec.format.format);
        let bad = |problem: &str| Error::new(ErrorKind::Decode, format!("the record's {part} {problem}"));
        let bytes = record.part(codec.part).ok_or_else(|| bad("is null"))?;
        let value = match record.frame(codec.part) {
            Some(frame) if format == SchemaFormat::Protobuf => {
                let (indexes, payload) = frame.message().ok_or_else(|| bad("has no message indexes"))?;
                let reader = codec.reader(frame.schema).await?;
                if !(reader.message_indexes.as_ref()).is_some_and(|own| indexes.eq(own.iter().copied())) {
                    return Err(bad(&format!(
                        "is another message of schema {} than {}; give each message its own codec, and \
                         name it with the builder's `message`",
                        frame.schema,
                        codec.message.as_deref().unwrap_or(type_name::<T>())
                    )));
                }
                (reader.read)(payload)
            }
            Some(frame) => (codec.reader(frame.schema).await?.read)(frame.payload()),
            None if format == SchemaFormat::Json => codec.read_by("", &codec.subject)?(bytes),
            None => return Err(bad("names no schema; its producer used no serializer")),
        };
        value.map_err(|cause| bad(&format!("does not decode as {format}: {cause}")))
    }
}

impl<T, const ENCODES: bool, const DECODES: bool> Clone for Codec<T, ENCODES, DECODES> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<T, const ENCODES: bool, const DECODES: bool> fmt::Debug for Codec<T, ENCODES, DECODES> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Codec")
            .field("subject", &self.0.subject)
            .finish_non_exhaustive()
    }
}
