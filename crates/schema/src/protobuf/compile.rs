//! Compiles a schema from its text, or from a descriptor in base64. No file is opened.

use std::collections::{HashMap, HashSet};

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use prost::Message;
use prost_reflect::{DynamicMessage, FileDescriptor, ReflectMessage, Value};
use prost_types::field_descriptor_proto::{Label, Type};
use prost_types::{DescriptorProto, FileDescriptorProto};
use protox::file::{File, FileResolver};

use super::{built_in, print};
use crate::error::MAX_DEPTH;
use crate::error::{SchemaError, short};
use crate::source::Source;
use crate::text::{string_length, without_comments, without_mark};

/// The file name of the schema itself, as in Confluent's registry.
pub(super) const OWN_NAME: &str = "default";
/// The file with Confluent's options. Kafka Connect's converter uses them without an import.
const META: &str = "confluent/meta.proto";
/// Maximum nesting of messages in a schema. A descriptor must stay below the depth of 100 that
/// parsers accept.
const MAX_NESTING: usize = 32;

pub(crate) struct Compilation {
    pub(crate) text: String,
    pub(crate) descriptor: Vec<u8>,
    /// The descriptor, printed.
    pub(crate) canonical: String,
}

pub(crate) fn compile(
    given: &str,
    references: &[Source<'_>],
    normalize: bool,
) -> Result<Compilation, SchemaError> {
    let given = without_mark(given);
    let mut text = match from_base64(given) {
        Some(file) => print::file(&reflected(&link(file, references)?)?),
        None => given.to_owned(),
    };
    check_nesting(&text)?;
    let parsed = File::from_source(OWN_NAME, &text).map_err(explain)?;
    if without_comments(&text).trim().is_empty() {
        return Err(SchemaError::new(
            "the text is empty; check that you have named the right file",
        ));
    }
    // The parser sets the option of a hidden entry itself. That of a declared one is still text.
    let mut hidden = HashSet::new();
    find_entries(&parsed.file_descriptor_proto().message_type, "", &mut hidden);
    let lacks_meta = text.contains("confluent.")
        && !parsed
            .file_descriptor_proto()
            .dependency
            .iter()
            .any(|name| name == META);
    let linked = match link(parsed, references) {
        Err(_) if lacks_meta => {
            let completed = File::from_source(OWN_NAME, &format!("{text}\nimport \"{META}\";"));
            link(completed.map_err(explain)?, references)?
        }
        linked => linked?,
    };
    let mut entries = HashSet::new();
    find_entries(&linked.file_descriptor_proto().message_type, "", &mut entries);
    let descriptor = reordered(&linked, if normalize { &entries } else { &hidden })?;
    let canonical = print::file(&reflected(&link(
        decoded(descriptor.clone(), OWN_NAME)?,
        references,
    )?)?);
    if normalize && descriptor != reordered(&linked, &hidden)? {
        text.clone_from(&canonical);
    }
    Ok(Compilation {
        text,
        descriptor,
        canonical,
    })
}

/// Returns a stored descriptor as the text that Confluent's API serves with `format=serialized`.
pub fn with_base64_descriptor(descriptor: &[u8]) -> String {
    BASE64_STANDARD.encode(descriptor)
}

/// True if a Protobuf schema is given as a descriptor. No declaration is valid base64.
pub fn is_base64_descriptor(text: &str) -> bool {
    BASE64_STANDARD
        .decode(text.trim())
        .is_ok_and(|bytes| !bytes.is_empty())
}

/// Returns the imports of a text without comments, except those that are built in.
pub(crate) fn imports(text: &str) -> Vec<String> {
    let statements = text.split([';', '}']).filter_map(|statement| {
        let rest = statement.trim_start().strip_prefix("import")?;
        let quoted = &rest[rest.find(['"', '\''])?..];
        quoted.get(1..string_length(quoted) - 1)
    });
    statements
        .filter(|name| !built_in::is_built_in(name))
        .map(str::to_owned)
        .collect()
}

fn from_base64(text: &str) -> Option<File> {
    let bytes = BASE64_STANDARD
        .decode(text.trim())
        .ok()
        .filter(|bytes| !bytes.is_empty())?;
    decoded(bytes, OWN_NAME).ok()
}

/// Decodes a descriptor under the name by which it is imported.
fn decoded(mut descriptor: Vec<u8>, name: &str) -> Result<File, SchemaError> {
    // The last value of a field counts.
    prost::encoding::string::encode(1, &name.to_owned(), &mut descriptor);
    File::decode_file_descriptor_proto(&*descriptor)
        .map_err(|error| SchemaError::new(format!("the descriptor is malformed: {error}")))
}

struct Files(HashMap<String, File>);

impl FileResolver for Files {
    fn open_file(&self, name: &str) -> Result<File, protox::Error> {
        let file = built_in::open(name).or_else(|| self.0.get(name).cloned());
        file.ok_or_else(|| protox::Error::file_not_found(name))
    }
}

/// Links a descriptor that [`compile`] has made.
pub(super) fn link_stored(own: Source<'_>, references: &[Source<'_>]) -> Result<FileDescriptor, SchemaError> {
    link(decoded(own.descriptor.to_vec(), OWN_NAME)?, references)
}

/// Resolves a file's names with its references, and checks it.
fn link(own: File, references: &[Source<'_>]) -> Result<FileDescriptor, SchemaError> {
    if own.file_descriptor_proto().syntax() == "editions" {
        return Err(SchemaError::new(
            "Protobuf editions are not supported; use proto2 or proto3",
        ));
    }
    check_messages(&own.file_descriptor_proto().message_type, 0)?;
    let mut files = HashMap::new();
    for reference in references {
        files.insert(
            reference.name.to_owned(),
            decoded(reference.descriptor.to_vec(), reference.name)?,
        );
    }
    files.insert(OWN_NAME.to_owned(), own);
    let mut compiler = protox::Compiler::with_file_resolver(Files(files));
    let pool = compiler.open_file(OWN_NAME).map_err(explain)?.descriptor_pool();
    let file = pool
        .get_file_by_name(OWN_NAME)
        .ok_or_else(|| SchemaError::new("the schema has no content"))?;
    check_messages(&file.file_descriptor_proto().message_type, 0)?;
    Ok(file)
}

/// Refuses deep nesting, and map entries that a decoder would stumble over.
fn check_messages(messages: &[DescriptorProto], depth: usize) -> Result<(), SchemaError> {
    for message in messages {
        if depth == MAX_NESTING {
            return Err(SchemaError::new(format!(
                "messages are nested more than {MAX_NESTING} levels deep"
            )));
        }
        let has = |number, may_be: fn(Type) -> bool| {
            let mut fields = message.field.iter();
            fields.any(|field| {
                let is_plain = field.label() == Label::Optional && field.oneof_index.is_none();
                field.number() == number && is_plain && (field.r#type.is_none() || may_be(field.r#type()))
            })
        };
        let is_key = |own| {
            !matches!(
                own,
                Type::Double | Type::Float | Type::Bytes | Type::Message | Type::Group | Type::Enum
            )
        };
        if is_entry(message)
            && !(message.field.len() == 2 && has(1, is_key) && has(2, |own| own != Type::Group))
        {
            return Err(SchemaError::new(format!(
                "the map entry {} must have a key of a string, integer or bool type as field 1, and a value as field 2",
                short(message.name())
            )));
        }
        check_messages(&message.nested_type, depth + 1)?;
    }
    Ok(())
}

/// Refuses a text whose brackets would overflow the parser's stack.
fn check_nesting(text: &str) -> Result<(), SchemaError> {
    let (clean, mut depth) = (without_comments(text), 0_usize);
    let mut rest = &*clean;
    while let Some(start) = rest.find(['"', '\'', '{', '}', '[', ']', '<', '>']) {
        rest = &rest[start..];
        let is_string = rest.starts_with(['"', '\'']);
        match rest.as_bytes()[0] {
            b'{' | b'[' | b'<' => depth += 1,
            _ if is_string => {}
            _ => depth = depth.saturating_sub(1),
        }
        if depth > MAX_DEPTH {
            return Err(SchemaError {
                line: Some(clean[..clean.len() - rest.len()].matches('\n').count() + 1),
                ..SchemaError::new(format!("the text is nested more than {MAX_DEPTH} levels deep"))
            });
        }
        rest = &rest[if is_string { string_length(rest) } else { 1 }..];
    }
    Ok(())
}

pub(super) fn is_entry(message: &DescriptorProto) -> bool {
    message
        .options
        .as_ref()
        .is_some_and(prost_types::MessageOptions::map_entry)
}

/// Collects the paths of map entries, such as `.Order.TagsEntry`.
fn find_entries(messages: &[DescriptorProto], outer: &str, found: &mut HashSet<String>) {
    for message in messages {
        let path = format!("{outer}.{}", message.name());
        find_entries(&message.nested_type, &path, found);
        if is_entry(message) {
            found.insert(path);
        }
    }
}

/// Returns a file's descriptor as a message that keeps custom options.
pub(super) fn reflected(file: &FileDescriptor) -> Result<DynamicMessage, SchemaError> {
    let plain = FileDescriptorProto::default().descriptor();
    let own = file.parent_pool().get_message_by_name(plain.full_name());
    // A user's file may define a message of that name.
    let own = own.filter(|own| own.parent_file().name() == plain.parent_file().name());
    DynamicMessage::decode(own.unwrap_or(plain), &*file.encode_to_vec())
        .map_err(|error| SchemaError::new(format!("the descriptor is malformed: {error}")))
}

/// Encodes a file's descriptor, with the messages in `last` after their siblings.
fn reordered(file: &FileDescriptor, last: &HashSet<String>) -> Result<Vec<u8>, SchemaError> {
    fn reorder(outer: &mut DynamicMessage, field: &str, path: &str, last: &HashSet<String>) {
        let Some(Value::List(messages)) = outer.get_field_by_name_mut(field) else {
            return;
        };
        let path_of = |message: &Value| {
            let name = message
                .as_message()
                .and_then(|message| message.get_field_by_name("name"));
            format!(
                "{path}.{}",
                name.as_deref().and_then(Value::as_str).unwrap_or_default()
            )
        };
        messages.sort_by_cached_key(|message| last.contains(&path_of(message)));
        for message in messages {
            let path = path_of(message);
            if let Some(message) = message.as_message_mut() {
                reorder(message, "nested_type", &path, last);
            }
        }
    }
    let mut descriptor = reflected(file)?;
    descriptor.clear_field_by_name("source_code_info");
    reorder(&mut descriptor, "message_type", "", last);
    Ok(descriptor.encode_to_vec())
}

fn explain(error: protox::Error) -> SchemaError {
    let file = error.file().unwrap_or(OWN_NAME).to_owned();
    // The debug text begins with `file:line:column:`.
    let placed = format!("{error:?}");
    let line = placed
        .strip_prefix(&file)
        .and_then(|rest| rest.split(':').nth(1)?.parse().ok());
    let text: String = error.to_string().chars().take(300).collect();
    let mut cause = tidelog_types::Printable(&text).to_string();
    if error.is_file_not_found() {
        cause.push_str("; register it first, and add a reference of that name");
    } else if text.ends_with("found 'edition'") {
        cause.push_str("; Protobuf editions are not supported, so use proto2 or proto3");
    }
    let error = SchemaError {
        line,
        ..SchemaError::new(cause)
    };
    error.within(if file == OWN_NAME { "" } else { &file })
}
