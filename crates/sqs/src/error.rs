//! The errors. Those of SQS have a type in JSON, and an older code that SDKs still branch on.

use crate::action::{Action, Service};
use crate::limits::QUOTED;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{}: {message}", kind.code())]
pub struct Error {
    pub kind: ErrorKind,
    pub message: String,
}

impl Error {
    pub fn new(kind: ErrorKind, message: impl Into<String>) -> Self {
        Self {
            kind,
            message: message.into(),
        }
    }

    /// Returns InvalidParameterValue with this text.
    pub fn invalid(message: impl Into<String>) -> Self {
        Self::new(ErrorKind::InvalidParameterValue, message)
    }

    /// Refuses a parameter's value. `allowed` completes "use".
    pub(crate) fn bad_value(name: &str, value: &str, allowed: &str) -> Self {
        Self::invalid(format!("{name} cannot be \"{value:.QUOTED$}\"; use {allowed}"))
    }

    pub fn missing(name: &str) -> Self {
        let text = format!("the request must contain the parameter {name}");
        Self::new(ErrorKind::MissingParameter, text)
    }
}

macro_rules! kinds {
    ($($kind:ident = $status:literal, $json:literal, $code:literal;)*) => {
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum ErrorKind {
            $($kind,)*
        }

        impl ErrorKind {
            /// Returns the HTTP status.
            pub const fn status(self) -> u16 {
                match self {
                    $(Self::$kind => $status,)*
                }
            }

            /// Returns the name in JSON's `__type`.
            pub const fn type_name(self) -> &'static str {
                match self {
                    $(Self::$kind => $json,)*
                }
            }

            /// Returns the name in XML, in a batch's failed entry, and in `x-amzn-query-error`.
            pub const fn code(self) -> &'static str {
                match self {
                    $(Self::$kind => $code,)*
                }
            }
        }
    };
}

kinds! {
    AccessDenied = 403, "AccessDeniedException", "AccessDenied";
    BatchEntryIdsNotDistinct = 400, "BatchEntryIdsNotDistinct", "AWS.SimpleQueueService.BatchEntryIdsNotDistinct";
    BatchRequestTooLong = 400, "BatchRequestTooLong", "AWS.SimpleQueueService.BatchRequestTooLong";
    EmptyBatchRequest = 400, "EmptyBatchRequest", "AWS.SimpleQueueService.EmptyBatchRequest";
    IncompleteSignature = 400, "IncompleteSignatureException", "IncompleteSignature";
    InternalFailure = 500, "InternalFailure", "InternalFailure";
    InvalidAction = 400, "UnknownOperationException", "InvalidAction";
    InvalidAddress = 404, "InvalidAddress", "InvalidAddress";
    InvalidAttributeName = 400, "InvalidAttributeName", "InvalidAttributeName";
    InvalidAttributeValue = 400, "InvalidAttributeValue", "InvalidAttributeValue";
    InvalidBatchEntryId = 400, "InvalidBatchEntryId", "AWS.SimpleQueueService.InvalidBatchEntryId";
    InvalidClientTokenId = 403, "UnrecognizedClientException", "InvalidClientTokenId";
    InvalidMessageContents = 400, "InvalidMessageContents", "InvalidMessageContents";
    InvalidParameterValue = 400, "InvalidParameterValueException", "InvalidParameterValue";
    InvalidSecurity = 403, "InvalidSecurity", "InvalidSecurity";
    MalformedInput = 400, "SerializationException", "MalformedInput";
    MalformedQueryString = 400, "MalformedQueryString", "MalformedQueryString";
    MissingAction = 400, "MissingAction", "MissingAction";
    MissingAuthenticationToken = 403, "MissingAuthenticationTokenException", "MissingAuthenticationToken";
    MissingParameter = 400, "MissingRequiredParameterException", "MissingParameter";
    OverLimit = 403, "OverLimit", "OverLimit";
    QueueDeletedRecently = 400, "QueueDeletedRecently", "AWS.SimpleQueueService.QueueDeletedRecently";
    QueueDoesNotExist = 400, "QueueDoesNotExist", "AWS.SimpleQueueService.NonExistentQueue";
    QueueNameExists = 400, "QueueNameExists", "QueueAlreadyExists";
    ReceiptHandleIsInvalid = 404, "ReceiptHandleIsInvalid", "ReceiptHandleIsInvalid";
    RequestEntityTooLarge = 413, "RequestEntityTooLargeException", "RequestEntityTooLarge";
    RequestExpired = 400, "RequestExpired", "RequestExpired";
    RequestThrottled = 403, "RequestThrottled", "RequestThrottled";
    RequestTimeout = 408, "RequestTimeoutException", "RequestTimeout";
    ResourceNotFound = 404, "ResourceNotFoundException", "ResourceNotFoundException";
    ServiceUnavailable = 503, "ServiceUnavailable", "ServiceUnavailable";
    SignatureDoesNotMatch = 403, "InvalidSignatureException", "SignatureDoesNotMatch";
    TooManyEntriesInBatchRequest = 400, "TooManyEntriesInBatchRequest", "AWS.SimpleQueueService.TooManyEntriesInBatchRequest";
    UnsupportedOperation = 400, "UnsupportedOperation", "AWS.SimpleQueueService.UnsupportedOperation";
    // SNS has no JSON.
    AuthorizationError = 403, "", "AuthorizationError";
    FilterPolicyLimitExceeded = 403, "", "FilterPolicyLimitExceeded";
    InternalError = 500, "", "InternalError";
    InvalidParameter = 400, "", "InvalidParameter";
    NotFound = 404, "", "NotFound";
    ParameterValueInvalid = 400, "", "ParameterValueInvalid";
    SnsBatchEntryIdsNotDistinct = 400, "", "BatchEntryIdsNotDistinct";
    SnsBatchRequestTooLong = 400, "", "BatchRequestTooLong";
    SnsEmptyBatchRequest = 400, "", "EmptyBatchRequest";
    SnsInvalidBatchEntryId = 400, "", "InvalidBatchEntryId";
    SnsResourceNotFound = 404, "", "ResourceNotFound";
    SnsTooManyEntriesInBatchRequest = 400, "", "TooManyEntriesInBatchRequest";
    SubscriptionLimitExceeded = 403, "", "SubscriptionLimitExceeded";
    TagLimitExceeded = 400, "", "TagLimitExceeded";
    Throttling = 400, "", "Throttling";
    TopicLimitExceeded = 403, "", "TopicLimitExceeded";
}

impl ErrorKind {
    /// Returns the kind by which an action's service reports this error.
    #[must_use]
    pub const fn at(self, action: Action) -> Self {
        match (self, action) {
            _ if !matches!(action.service(), Service::Sns) => self,
            (
                Self::ResourceNotFound,
                Action::ListTagsForResource | Action::TagResource | Action::UntagResource,
            ) => Self::SnsResourceNotFound,
            (Self::ResourceNotFound, _) => Self::NotFound,
            (Self::AccessDenied, _) => Self::AuthorizationError,
            (Self::BatchEntryIdsNotDistinct, _) => Self::SnsBatchEntryIdsNotDistinct,
            (Self::BatchRequestTooLong, _) => Self::SnsBatchRequestTooLong,
            (Self::EmptyBatchRequest, _) => Self::SnsEmptyBatchRequest,
            (Self::InternalFailure, _) => Self::InternalError,
            (Self::InvalidBatchEntryId, _) => Self::SnsInvalidBatchEntryId,
            (Self::RequestThrottled, _) => Self::Throttling,
            (Self::TooManyEntriesInBatchRequest, _) => Self::SnsTooManyEntriesInBatchRequest,
            (Self::UnsupportedOperation, _) => Self::InvalidAction,
            (
                Self::InvalidAttributeValue
                | Self::InvalidParameterValue
                | Self::MalformedInput
                | Self::MissingParameter
                | Self::QueueDoesNotExist,
                _,
            ) => Self::InvalidParameter,
            _ => self,
        }
    }

    /// True if the request is at fault. SDKs retry the other errors.
    pub const fn is_sender_fault(self) -> bool {
        self.status() < 500
    }

    pub(crate) const fn party(self) -> &'static str {
        if self.is_sender_fault() {
            "Sender"
        } else {
            "Receiver"
        }
    }

    /// Returns the value of the header `x-amzn-query-error`.
    pub fn query_error(self) -> String {
        format!("{};{}", self.code(), self.party())
    }
}
