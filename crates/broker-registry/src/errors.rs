//! Errors in Confluent's form. Its clients' tests match the opening words of some messages.

use axum::http::StatusCode;
use tidelog_types::{ErrorCode, Refusal};

pub(crate) const INVALID_SCHEMA: u32 = 42201;

#[derive(Debug)]
pub(crate) struct Error {
    /// An HTTP status, with two more digits if Confluent has a code for the case.
    pub(crate) code: u32,
    pub(crate) message: String,
}

impl Error {
    pub(crate) fn new(code: u32, message: impl Into<String>) -> Self {
        Self {
            code,
            message: message.into(),
        }
    }

    pub(crate) fn status(&self) -> StatusCode {
        let status = if self.code < 1000 {
            self.code
        } else {
            self.code / 100
        };
        StatusCode::from_u16(status as u16).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR)
    }

    /// Converts the refusal of a deletion. A version's codes follow those of a subject.
    pub(crate) fn of_version(refusal: Refusal) -> Self {
        let step = if matches!(
            refusal.code,
            ErrorCode::SchemaDeleted | ErrorCode::SchemaNotDeleted
        ) {
            2
        } else {
            0
        };
        let error = Self::from(refusal);
        Self {
            code: error.code + step,
            ..error
        }
    }
}

impl From<Refusal> for Error {
    fn from(refusal: Refusal) -> Self {
        let (code, opening) = match refusal.code {
            ErrorCode::UnknownSubject => (40401, "Subject not found: "),
            ErrorCode::UnknownSchemaVersion => (40402, "Version not found: "),
            ErrorCode::UnknownSchema => (40403, "Schema not found: "),
            ErrorCode::SchemaDeleted => (40404, ""),
            ErrorCode::SchemaNotDeleted => (40405, ""),
            ErrorCode::IncompatibleSchema => (
                409,
                "Schema being registered is incompatible with an earlier schema: ",
            ),
            ErrorCode::InvalidSchema => (INVALID_SCHEMA, "Invalid schema: "),
            ErrorCode::SchemaChangeForbidden | ErrorCode::PolicyViolation | ErrorCode::UnsupportedVersion => {
                (42205, "")
            }
            ErrorCode::SchemaReferenced => (42206, ""),
            ErrorCode::MessageTooLarge => (42209, ""),
            ErrorCode::SaslAuthenticationFailed => (401, ""),
            ErrorCode::TopicAuthorizationFailed | ErrorCode::ClusterAuthorizationFailed => (40301, ""),
            // Java's client retries this status.
            code if code.is_retriable() => (503, ""),
            _ => (400, ""),
        };
        Self::new(code, format!("{opening}{}", refusal.message))
    }
}
