//! A queue's name, URL and ARN. A URL works at every broker, because its host is not read.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};

use crate::action::Service;
use crate::error::{Error, ErrorKind};
use crate::limits::QUOTED;

/// The account in every URL and ARN.
pub const ACCOUNT: &str = "000000000000";
pub(crate) const FIFO_SUFFIX: &str = ".fifo";
const MAX_NAME_BYTES: usize = 80;
/// The characters that are escaped in a URL. A queue that SQS did not create may have them.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.');

pub fn is_fifo(queue: &str) -> bool {
    queue.ends_with(FIFO_SUFFIX)
}

/// True for 1 to 80 letters, digits, hyphens and underscores.
pub(crate) fn is_identifier(text: &str) -> bool {
    text.len() <= MAX_NAME_BYTES && is_word(text)
}

/// Like [`is_identifier`], without a maximum length.
pub(crate) fn is_word(text: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_');
    !text.is_empty() && text.bytes().all(is_allowed)
}

/// Refuses a name that SQS gives no new queue.
pub fn check_new(queue: &str) -> Result<(), Error> {
    if queue.len() <= MAX_NAME_BYTES && is_identifier(queue.strip_suffix(FIFO_SUFFIX).unwrap_or(queue)) {
        return Ok(());
    }
    let allowed = "1 to 80 letters, digits, hyphens and underscores, followed by .fifo for a FIFO queue";
    Err(Error::bad_value("QueueName", queue, allowed))
}

/// Returns a queue's URL. `endpoint` is a scheme and a host, such as `http://localhost:9324`.
pub fn url(endpoint: &str, queue: &str) -> String {
    url_in(endpoint, ACCOUNT, queue)
}

pub fn url_in(endpoint: &str, account: &str, queue: &str) -> String {
    format!("{endpoint}/{account}/{}", utf8_percent_encode(queue, ESCAPED))
}

pub fn arn(region: &str, queue: &str) -> String {
    format!("arn:aws:sqs:{region}:{ACCOUNT}:{queue}")
}

pub fn topic_arn(region: &str, topic: &str) -> String {
    format!("arn:aws:sns:{region}:{ACCOUNT}:{topic}")
}

pub(crate) fn user_arn(user: &str) -> String {
    format!("arn:aws:iam::{ACCOUNT}:user/{user}")
}

/// Returns the last segment of a URL or a path. As at AWS, a bare name is taken too.
pub(crate) fn in_url(url: &str) -> Result<String, Error> {
    let last = url.trim_end_matches('/').rsplit('/').next().unwrap_or_default();
    let name = percent_decode_str(last).decode_utf8().ok();
    name.filter(|name| !name.is_empty())
        .map(Into::into)
        .ok_or_else(|| {
            let text =
                format!("\"{url:.QUOTED$}\" is not a queue's URL; use the one that GetQueueUrl returns");
            Error::new(ErrorKind::InvalidAddress, text)
        })
}

/// Returns the account in a queue's URL, unless it is this server's own.
pub(crate) fn account_in_url(url: &str) -> Option<String> {
    foreign_account(url.trim_end_matches('/').rsplit('/').nth(1)?)
}

pub(crate) fn foreign_account(text: &str) -> Option<String> {
    let is_account = text.len() == ACCOUNT.len() && text.bytes().all(|byte| byte.is_ascii_digit());
    (is_account && text != ACCOUNT).then(|| text.to_owned())
}

/// Returns the queue that an ARN names.
pub(crate) fn in_arn(arn: &str) -> Option<&str> {
    resource(arn, Service::Sqs)
}

/// Returns the part of an ARN behind its account.
pub(crate) fn resource(arn: &str, service: Service) -> Option<&str> {
    match arn.splitn(6, ':').collect::<Vec<_>>()[..] {
        ["arn", _, own, _, _, name] if own == service.name() && !name.is_empty() => Some(name),
        _ => None,
    }
}
