//! The names, ids and settings of the schema registry.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use thiserror::Error;

use crate::names::TopicName;
use crate::printable::{Printable, is_printable};

/// Maximum length of a subject, or of a reference's name, in bytes. The longest topic name fits
/// with `-value`.
pub const MAX_SUBJECT_BYTES: usize = 255;
/// Maximum size of a schema's text, in bytes.
pub const MAX_SCHEMA_BYTES: usize = 1024 * 1024;
/// Maximum number of schemas that a schema refers to, directly or through others.
pub const MAX_REFERENCES: usize = 100;
/// Maximum size of a schema together with all that it refers to, in bytes.
pub const MAX_REFERENCED_BYTES: usize = 4 * 1024 * 1024;
/// The ids that a recovery skips, because the lost metadata may have handed them out (S1).
pub const RECOVERY_ID_JUMP: u32 = 1_000_000;

/// A schema's id in one registry, from 1 to 2,147,483,647. It is never reused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(transparent))]
pub struct SchemaId(pub u32);

impl fmt::Display for SchemaId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// A schema's number within a subject, from 1.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(transparent))]
pub struct SchemaVersion(pub u32);

impl fmt::Display for SchemaVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The part of a record that a schema describes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum RecordPart {
    /// The record's key.
    Key,
    /// The record's value.
    Value,
}

impl RecordPart {
    /// Returns `key` or `value`.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Key => "key",
            Self::Value => "value",
        }
    }
}

/// The name of a series of schema versions, such as `orders-value`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Subject(Arc<str>);

/// The reason why a text cannot be a subject.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum InvalidSubject {
    /// The name is empty or too long.
    #[error("a subject has 1 to {MAX_SUBJECT_BYTES} bytes, but this one has {0}; choose another name")]
    Length(usize),
    /// The name has a character that does not display.
    #[error("subject {} has a control character; remove it", Printable(.0))]
    Unprintable(String),
    /// The name is in one of Confluent's contexts.
    #[error("subject {0} names a context, and contexts are not supported; remove its prefix")]
    Context(String),
}

impl Subject {
    /// Returns the subject of a topic's keys or values.
    pub fn of(topic: &TopicName, part: RecordPart) -> Self {
        Self(format!("{topic}-{}", part.name()).into())
    }

    /// Returns the topic and the part whose subject this is, if any.
    pub fn topic(&self) -> Option<(TopicName, RecordPart)> {
        let (topic, suffix) = self.0.rsplit_once('-')?;
        let parts = [RecordPart::Key, RecordPart::Value];
        let part = parts.into_iter().find(|part| part.name() == suffix)?;
        Some((topic.parse().ok()?, part))
    }

    /// Returns the name.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl FromStr for Subject {
    type Err = InvalidSubject;

    fn from_str(name: &str) -> Result<Self, InvalidSubject> {
        if name.is_empty() || name.len() > MAX_SUBJECT_BYTES {
            Err(InvalidSubject::Length(name.len()))
        } else if !name.chars().all(is_printable) {
            Err(InvalidSubject::Unprintable(name.to_owned()))
        } else if name.starts_with(":.") {
            Err(InvalidSubject::Context(name.to_owned()))
        } else {
            Ok(Self(name.into()))
        }
    }
}

impl fmt::Display for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.0)
    }
}

#[cfg(feature = "serde")]
impl serde::Serialize for Subject {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&self.0)
    }
}

#[cfg(feature = "serde")]
impl<'de> serde::Deserialize<'de> for Subject {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        <String as serde::Deserialize>::deserialize(deserializer)?
            .parse()
            .map_err(serde::de::Error::custom)
    }
}

/// A schema's use of another schema.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct SchemaReference {
    /// The other schema's name in this one: an Avro type, a Protobuf import or a `$ref`.
    pub name: String,
    /// The subject that holds the other schema.
    pub subject: Subject,
    /// The other schema's version in that subject.
    pub version: SchemaVersion,
}

/// A word that is not among a setting's values.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("{noun} {} is unknown; use one of {}", Printable(word), known.join(", "))]
pub struct UnknownWord {
    noun: &'static str,
    word: String,
    known: &'static [&'static str],
}

macro_rules! words {
    ($(#[$doc:meta])* $name:ident, $noun:literal { $($(#[$about:meta])* $variant:ident = $word:literal,)* }) => {
        $(#[$doc])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
        #[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
        pub enum $name {
            $($(#[$about])* #[cfg_attr(feature = "serde", serde(rename = $word))] $variant,)*
        }

        impl $name {
            /// Returns the word for this value. Parsing ignores its case.
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => $word,)*
                }
            }
        }

        impl FromStr for $name {
            type Err = UnknownWord;

            fn from_str(word: &str) -> Result<Self, UnknownWord> {
                let mut all = [$(Self::$variant,)*].into_iter();
                all.find(|value| value.name().eq_ignore_ascii_case(word)).ok_or_else(|| UnknownWord {
                    noun: $noun,
                    word: word.chars().take(40).collect(),
                    known: &[$($word,)*],
                })
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.pad(self.name())
            }
        }
    };
}

words! {
    /// The language of a schema.
    SchemaFormat, "schema format" {
        /// Apache Avro, in its binary encoding.
        #[default]
        Avro = "AVRO",
        /// Protocol Buffers 2 or 3.
        Protobuf = "PROTOBUF",
        /// JSON Schema, from draft 4 to 2020-12.
        Json = "JSON",
    }
}

words! {
    /// The changes that a subject accepts.
    Compatibility, "compatibility level" {
        /// Any change is allowed.
        None = "NONE",
        /// The new version reads records of the latest one. Consumers are upgraded first.
        #[default]
        Backward = "BACKWARD",
        /// The new version reads records of all versions.
        BackwardTransitive = "BACKWARD_TRANSITIVE",
        /// The latest version reads records of the new one. Producers are upgraded first.
        Forward = "FORWARD",
        /// All versions read records of the new one.
        ForwardTransitive = "FORWARD_TRANSITIVE",
        /// Backward and forward.
        Full = "FULL",
        /// Backward and forward, with all versions.
        FullTransitive = "FULL_TRANSITIVE",
    }
}

impl Compatibility {
    /// True if a new version must read earlier records.
    pub const fn is_backward(self) -> bool {
        !matches!(self, Self::None | Self::Forward | Self::ForwardTransitive)
    }

    /// True if earlier versions must read new records.
    pub const fn is_forward(self) -> bool {
        !matches!(self, Self::None | Self::Backward | Self::BackwardTransitive)
    }

    /// True if every live version counts, instead of only the latest.
    pub const fn is_transitive(self) -> bool {
        matches!(
            self,
            Self::BackwardTransitive | Self::ForwardTransitive | Self::FullTransitive
        )
    }
}

words! {
    /// The strictness with which JSON Schemas are compared.
    CompatibilityPolicy, "compatibility policy" {
        /// Records may hold any property that their schema allows.
        #[default]
        Strict = "STRICT",
        /// Records hold only the properties that their schema declares, and consumers skip others.
        Lenient = "LENIENT",
    }
}

words! {
    /// The writes that the registry or a subject accepts.
    SchemaMode, "mode" {
        /// Registrations and deletions.
        #[default]
        ReadWrite = "READWRITE",
        /// No change is allowed.
        ReadOnly = "READONLY",
        /// Versions that bring their own id.
        Import = "IMPORT",
    }
}

words! {
    /// The check that a topic applies to the keys or values of new records. Nulls always pass.
    SchemaValidation, "schema validation" {
        /// Records are not checked.
        #[default]
        None = "none",
        /// The record names a live version of the topic's subject.
        Id = "id",
        /// The record also decodes with that version.
        Record = "record",
        /// The record is bare JSON that the subject's latest version accepts.
        Json = "json",
    }
}

/// The settings of a subject or of the whole registry. A subject inherits those that it lacks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct SchemaSettings {
    /// The changes that are accepted.
    pub compatibility: Option<Compatibility>,
    /// The strictness for JSON Schemas.
    pub policy: Option<CompatibilityPolicy>,
    /// The writes that are accepted.
    pub mode: Option<SchemaMode>,
}

impl SchemaSettings {
    /// Parses the three settings. An empty word leaves its setting out.
    pub fn from_words(compatibility: &str, policy: &str, mode: &str) -> Result<Self, UnknownWord> {
        fn optional<T: FromStr>(word: &str) -> Result<Option<T>, T::Err> {
            (!word.is_empty()).then(|| word.parse()).transpose()
        }
        Ok(Self {
            compatibility: optional(compatibility)?,
            policy: optional(policy)?,
            mode: optional(mode)?,
        })
    }

    /// Returns the words that [`Self::from_words`] takes.
    pub fn words(self) -> [&'static str; 3] {
        let words = [
            self.compatibility.map(Compatibility::name),
            self.policy.map(CompatibilityPolicy::name),
            self.mode.map(SchemaMode::name),
        ];
        words.map(Option::unwrap_or_default)
    }

    /// Returns these settings, with the missing ones taken from `fallback`.
    #[must_use]
    pub fn or(self, fallback: Self) -> Self {
        Self {
            compatibility: self.compatibility.or(fallback.compatibility),
            policy: self.policy.or(fallback.policy),
            mode: self.mode.or(fallback.mode),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn longest_topic_has_valid_subjects() {
        let topic: TopicName = "t".repeat(249).parse().unwrap();
        for part in [RecordPart::Key, RecordPart::Value] {
            let subject: Subject = Subject::of(&topic, part).as_str().parse().unwrap();
            assert_eq!(subject.topic(), Some((topic.clone(), part)));
        }
        for other in ["orders", "a/b-value", "-key", "orders-values"] {
            assert_eq!(other.parse::<Subject>().unwrap().topic(), None, "{other}");
        }
    }

    #[test]
    fn empty_unprintable_and_context_subjects_are_refused() {
        for name in ["", "a\nb", ":.other:orders", &"s".repeat(256)] {
            assert!(name.parse::<Subject>().is_err(), "{name:?}");
        }
    }

    #[test]
    fn unknown_word_lists_the_known_ones() {
        assert_eq!("full".parse(), Ok(Compatibility::Full));
        assert_eq!(
            "thrift".parse::<SchemaFormat>().unwrap_err().to_string(),
            "schema format thrift is unknown; use one of AVRO, PROTOBUF, JSON"
        );
    }
}
