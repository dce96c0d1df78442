//! The errors that lookups and commands of the registry share.

use std::fmt::Display;

use tidelog_types::{ErrorCode, Refusal, SchemaVersion, Subject};

pub fn no_subject(subject: &Subject) -> Refusal {
    let text = format!("subject {subject} has no schema; check its name, or register one");
    Refusal::new(ErrorCode::UnknownSubject, text)
}

pub fn no_version(subject: &Subject, version: SchemaVersion) -> Refusal {
    let text = format!("subject {subject} has no version {version}; list its versions");
    Refusal::new(ErrorCode::UnknownSchemaVersion, text)
}

/// `key` is an id or a GUID.
pub fn no_schema(key: impl Display) -> Refusal {
    let text = format!("no schema has the id {key}; check that its producer uses this registry");
    Refusal::new(ErrorCode::UnknownSchema, text)
}

pub fn invalid(text: impl Into<String>) -> Refusal {
    Refusal::new(ErrorCode::InvalidSchema, text)
}

pub fn forbidden(text: impl Into<String>) -> Refusal {
    Refusal::new(ErrorCode::SchemaChangeForbidden, text)
}
