//! Turns the services' refusals into SQS's errors.

use tidelog_sqs::request::Entry;
use tidelog_sqs::{Error, ErrorKind};
use tidelog_types::{ErrorCode, Refusal};

pub(crate) fn refused(refusal: Refusal) -> Error {
    use ErrorCode as Code;
    let kind = match refusal.code {
        Code::GroupIdNotFound => ErrorKind::QueueDoesNotExist,
        Code::ResourceNotFound => ErrorKind::ResourceNotFound,
        Code::TopicAuthorizationFailed
        | Code::GroupAuthorizationFailed
        | Code::ClusterAuthorizationFailed
        | Code::SaslAuthenticationFailed => ErrorKind::AccessDenied,
        Code::ThrottlingQuotaExceeded => ErrorKind::RequestThrottled,
        Code::GroupMaxSizeReached => ErrorKind::OverLimit,
        Code::InvalidConfig => ErrorKind::InvalidAttributeValue,
        Code::UnsupportedVersion => ErrorKind::UnsupportedOperation,
        Code::UnknownServerError | Code::CorruptMessage => ErrorKind::InternalFailure,
        // Another request has just created the topic. A retry finds it.
        Code::TopicAlreadyExists => ErrorKind::ServiceUnavailable,
        code if code.is_retriable() => ErrorKind::ServiceUnavailable,
        _ => ErrorKind::InvalidParameterValue,
    };
    Error::new(kind, refusal.message)
}

/// Joins a batch's ids and results. It fails as a whole if no entry succeeded, and one lacked a
/// right or is worth a retry. SDKs neither retry single entries, nor raise their errors.
pub(crate) fn join<T>(ids: Vec<String>, results: Vec<Result<T, Error>>) -> Result<Vec<Entry<T>>, Error> {
    let mut errors = results.iter().filter_map(|result| result.as_ref().err());
    let general = errors.find(|error| {
        !error.kind.is_sender_fault()
            || matches!(error.kind, ErrorKind::RequestThrottled | ErrorKind::AccessDenied)
    });
    match general {
        Some(error) if results.iter().all(Result::is_err) => Err(error.clone()),
        _ => Ok(ids
            .into_iter()
            .zip(results)
            .map(|(id, content)| Entry { id, content })
            .collect()),
    }
}
