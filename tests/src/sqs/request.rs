//! Writes and signs requests of SQS's JSON protocol, and the forms of SNS and STS. The tests of
//! `broker-server` include this file too.

use ring::digest::{SHA256, digest};
use ring::hmac;
use serde_json::Value;

const ALGORITHM: &str = "AWS4-HMAC-SHA256";

pub(crate) struct Key {
    pub(crate) id: String,
    pub(crate) secret: String,
}

/// Returns a whole request. It is HTTP/1.0, so the response ends with the connection.
pub(crate) fn request(key: Option<&Key>, action: &str, body: &Value) -> String {
    request_at(jiff::Timestamp::now(), key, action, body)
}

/// Like [`request`], signed at this time.
pub(crate) fn request_at(time: jiff::Timestamp, key: Option<&Key>, action: &str, body: &Value) -> String {
    let headers = format!("content-type:application/x-amz-json-1.0\nx-amz-target:AmazonSQS.{action}");
    signed(time, key, "sqs", &headers, &body.to_string())
}

/// Returns a whole request of the Query protocol, for the service `sns` or `sts`.
pub(crate) fn form_request(
    key: Option<&Key>,
    service: &str,
    action: &str,
    parameters: &[(&str, &str)],
) -> String {
    let version = if service == "sts" {
        "2011-06-15"
    } else {
        "2010-03-31"
    };
    let mut body = format!("Action={action}&Version={version}");
    for (name, value) in parameters {
        body.extend(["&", name, "="]);
        for byte in value.bytes() {
            if byte.is_ascii_alphanumeric() {
                body.push(byte.into());
            } else {
                body.extend(["%", &hex::encode_upper([byte])]);
            }
        }
    }
    let header = "content-type:application/x-www-form-urlencoded";
    signed(jiff::Timestamp::now(), key, service, header, &body)
}

/// Adds the common headers to these lines, and a signature if there is a key.
fn signed(time: jiff::Timestamp, key: Option<&Key>, service: &str, lines: &str, body: &str) -> String {
    let date = time.strftime("%Y%m%dT%H%M%SZ").to_string();
    let headers = format!("{lines}\nhost:localhost\nx-amz-date:{date}\n");
    let signature = key.map(|key| authorization(key, service, &date, &headers, body));
    let head = format!(
        "POST / HTTP/1.0\n{headers}{}content-length:{}\n\n",
        signature.unwrap_or_default(),
        body.len()
    );
    head.replace('\n', "\r\n") + body
}

/// Returns the header line of Signature Version 4. It covers every header but the content type.
fn authorization(key: &Key, service: &str, date: &str, headers: &str, body: &str) -> String {
    let hash = |text: &str| hex::encode(digest(&SHA256, text.as_bytes()));
    let mut lines: Vec<_> = headers
        .lines()
        .filter(|line| !line.starts_with("content-type"))
        .collect();
    lines.sort_unstable();
    let names: Vec<_> = lines.iter().filter_map(|line| line.split(':').next()).collect();
    let (lines, names) = (lines.join("\n"), names.join(";"));
    let canonical = format!("POST\n/\n\n{lines}\n\n{names}\n{}", hash(body));
    let scope = format!("{}/local/{service}/aws4_request", &date[..8]);
    let text = format!("{ALGORITHM}\n{date}\n{scope}\n{}", hash(&canonical));
    let mut secret = format!("AWS4{}", key.secret).into_bytes();
    for part in scope.split('/').chain([text.as_str()]) {
        let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &secret), part.as_bytes());
        secret = tag.as_ref().to_vec();
    }
    format!(
        "authorization:{ALGORITHM} Credential={}/{scope}, SignedHeaders={names}, Signature={}\n",
        key.id,
        hex::encode(secret)
    )
}

/// Returns the status and the body of a response, or `None` if its head is incomplete.
pub(crate) fn status_and_body(response: &str) -> Option<(u16, &str)> {
    let (head, body) = response.split_once("\r\n\r\n")?;
    Some((head.split(' ').nth(1)?.parse().ok()?, body))
}
