//! The errors that lookups and commands of the registry share.

use std::fmt::Display;

use tidelog_types::{ErrorCode, Refusal, SchemaVersion, Subject};

pub fn no_subject(subject: &Subject) -> Refusal {
    let text = format!("subject {subject} has no schema");
    Refusal::new(ErrorCode::UnknownSubject, text).with_advice("check its name, or register one")
}

pub fn no_version(subject: &Subject, version: SchemaVersion) -> Refusal {
    let text = format!("subject {subject} has no version {version}");
    Refusal::new(ErrorCode::UnknownSchemaVersion, text).with_advice("list its versions")
}

/// `key` is an id or a GUID.
pub fn no_schema(key: impl Display) -> Refusal {
    let text = format!("no schema has the id {key}");
    Refusal::new(ErrorCode::UnknownSchema, text).with_advice("check that its producer uses this registry")
}

pub fn invalid(text: impl Into<String>) -> Refusal {
    Refusal::new(ErrorCode::InvalidSchema, text)
}

pub fn forbidden(text: impl Into<String>) -> Refusal {
    Refusal::new(ErrorCode::SchemaChangeForbidden, text)
}
