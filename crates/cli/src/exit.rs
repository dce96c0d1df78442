//! Exit codes, and the one-line error message printed on exit.

use std::fmt;
use std::io;
use std::process::ExitCode;

use tidelog_broker_server::server::StartError;
use tidelog_client::{ErrorCode, ErrorKind};
use tidelog_types::Printable;

/// The exit codes, documented in `tidelog --help`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Exit {
    /// The command succeeded.
    Ok = 0,
    /// A general failure.
    Failed = 1,
    /// Wrong usage, such as addresses of a different cluster.
    Usage = 2,
    /// No broker responded in time.
    Unreachable = 3,
    /// No such topic, group, partition, user, token or rule.
    NotFound = 4,
    /// The cluster is unhealthy, or a verification failed.
    Unhealthy = 5,
    /// The client is not authorized.
    NotAllowed = 6,
    /// A broker cannot use its data directory, and a restart will not help.
    UnusableDirectory = 7,
    /// A signal ended the program.
    Interrupted = 130,
}

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> Self {
        Self::from(exit as u8)
    }
}

/// An error with a specific exit code.
#[derive(Debug)]
pub(crate) struct Failure {
    pub(crate) exit: Exit,
    /// A message with the cause and what to do about it. Empty if the error was already printed.
    pub(crate) message: String,
}

impl Failure {
    /// Creates a failure. The message should state the cause and what to do about it.
    pub(crate) fn new(exit: Exit, message: impl Into<String>) -> Self {
        Self {
            exit,
            message: message.into(),
        }
    }

    /// Creates a failure for wrong usage that clap cannot detect.
    pub(crate) fn usage(message: impl Into<String>) -> Self {
        Self::new(Exit::Usage, message)
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for Failure {}

/// Prints the error to standard error, in one line, and returns the exit code.
pub(crate) fn report(error: &anyhow::Error) -> Exit {
    let exit = classify(error);
    let message = in_flags(&one_line(&chain(error)));
    if exit != Exit::Ok && !message.is_empty() {
        crate::report!("tidelog: {}", Printable(&message));
    }
    exit
}

/// Returns the exit code and the message for an error.
pub(crate) fn describe(error: &anyhow::Error) -> (Exit, String) {
    (classify(error), one_line(&chain(error)))
}

/// Joins the messages of an error and its causes. Repetitions are skipped, because many errors
/// include their cause's message.
fn chain(error: &anyhow::Error) -> String {
    let mut text = String::new();
    for cause in error.chain().map(ToString::to_string) {
        if text.is_empty() {
            text = cause;
        } else if !text.contains(&cause) {
            text = format!("{text}: {cause}");
        }
    }
    text
}

fn classify(error: &anyhow::Error) -> Exit {
    if is_broken_pipe(error) {
        // The process reading our output closed the pipe because it has read enough. That is not an
        // error.
        return Exit::Ok;
    }
    if let Some(failure) = error.downcast_ref::<Failure>() {
        return failure.exit;
    }
    match error.downcast_ref::<StartError>() {
        Some(start) if start.is_unusable_directory() => return Exit::UnusableDirectory,
        Some(StartError::Certs(_)) => return Exit::Usage,
        _ => {}
    }
    error
        .downcast_ref::<tidelog_client::Error>()
        .map_or(Exit::Failed, of_client)
}

fn of_client(error: &tidelog_client::Error) -> Exit {
    match error.kind() {
        ErrorKind::Unreachable | ErrorKind::TimedOut => Exit::Unreachable,
        _ if error.is_denied() => Exit::NotAllowed,
        // `ForeignCluster` means that the addresses belong to a different cluster.
        ErrorKind::InvalidArgument | ErrorKind::ForeignCluster => Exit::Usage,
        ErrorKind::Refused(
            ErrorCode::UnknownTopicOrPartition
            | ErrorCode::UnknownTopicId
            | ErrorCode::GroupIdNotFound
            | ErrorCode::TransactionalIdNotFound
            | ErrorCode::UnknownSubject
            | ErrorCode::UnknownSchemaVersion
            | ErrorCode::UnknownSchema
            | ErrorCode::ResourceNotFound,
        ) => Exit::NotFound,
        ErrorKind::Refused(
            ErrorCode::RequestTimedOut
            | ErrorCode::LeaderNotAvailable
            | ErrorCode::NotController
            | ErrorCode::NotLeaderOrFollower
            | ErrorCode::CoordinatorNotAvailable
            | ErrorCode::CoordinatorLoadInProgress
            | ErrorCode::NotCoordinator,
        ) => Exit::Unreachable,
        _ => Exit::Failed,
    }
}

/// True if the reader has closed our output.
pub(crate) fn is_broken_pipe(error: &anyhow::Error) -> bool {
    let broken = |cause: &(dyn std::error::Error + 'static)| {
        let direct = cause.downcast_ref::<io::Error>().map(io::Error::kind);
        let json = cause
            .downcast_ref::<serde_json::Error>()
            .and_then(serde_json::Error::io_error_kind);
        direct.or(json) == Some(io::ErrorKind::BrokenPipe)
    };
    error.chain().any(broken)
}

/// Client library options and the corresponding command line flags.
const FLAGS: &[(&str, &str)] = &[
    ("max_request_size", "--max-request-size"),
    ("batch_size", "--batch-size"),
    ("delivery_timeout", "--timeout"),
    ("enable_idempotence(false)", "--no-idempotence"),
    ("the bootstrap addresses", "--bootstrap"),
    (" (in Rust, the client builder's `certs`)", ""),
];

/// Rewrites a client error message so that it names flags instead of library options.
pub(crate) fn in_flags(text: &str) -> String {
    FLAGS
        .iter()
        .fold(text.to_owned(), |text, (option, flag)| text.replace(option, flag))
}

fn one_line(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use anyhow::Context;

    use super::*;

    #[test]
    fn a_closed_pipe_is_no_failure() {
        let broken = || io::Error::from(io::ErrorKind::BrokenPipe);
        assert_eq!(
            classify(&Err::<(), _>(broken()).context("writing").unwrap_err()),
            Exit::Ok
        );
        let json = serde_json::Error::io(broken());
        assert_eq!(classify(&json.into()), Exit::Ok);
        assert_eq!(
            classify(&io::Error::from(io::ErrorKind::NotFound).into()),
            Exit::Failed
        );
    }

    #[test]
    fn client_errors_map_to_exit_codes() {
        let exit = |kind| classify(&tidelog_client::Error::new(kind, "x").into());
        assert_eq!(exit(ErrorKind::Unreachable), Exit::Unreachable);
        assert_eq!(
            exit(ErrorKind::Refused(ErrorCode::UnknownTopicOrPartition)),
            Exit::NotFound
        );
        assert_eq!(exit(ErrorKind::Denied), Exit::NotAllowed);
        assert_eq!(
            exit(ErrorKind::Refused(ErrorCode::GroupAuthorizationFailed)),
            Exit::NotAllowed
        );
        assert_eq!(exit(ErrorKind::ForeignCluster), Exit::Usage);
        assert_eq!(exit(ErrorKind::Refused(ErrorCode::InvalidConfig)), Exit::Failed);
    }

    #[test]
    fn repeated_cause_is_printed_once() {
        let error = anyhow::anyhow!("no room").context("writing: no room; make some");
        assert_eq!(chain(&error), "writing: no room; make some");
        let error = anyhow::anyhow!("no room").context("writing");
        assert_eq!(chain(&error), "writing: no room");
    }

    #[test]
    fn library_options_are_rewritten_as_flags() {
        assert_eq!(
            in_flags("it exceeds max_request_size = 5: raise max_request_size"),
            "it exceeds --max-request-size = 5: raise --max-request-size"
        );
        assert_eq!(in_flags("or enable_idempotence(false)"), "or --no-idempotence");
    }

    #[test]
    fn a_message_is_one_line() {
        assert_eq!(one_line("first\n  second\tthird\n"), "first second third");
    }
}
