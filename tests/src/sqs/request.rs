//! Writes and signs requests of SQS's JSON protocol. The tests of `broker-server` include this file
//! too.

use ring::digest::{SHA256, digest};
use ring::hmac;
use serde_json::Value;

const ALGORITHM: &str = "AWS4-HMAC-SHA256";
const SIGNED_HEADERS: &str = "host;x-amz-date;x-amz-target";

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
    let (body, date) = (body.to_string(), time.strftime("%Y%m%dT%H%M%SZ").to_string());
    let headers = format!("host:localhost\nx-amz-date:{date}\nx-amz-target:AmazonSQS.{action}\n");
    let signature = key.map(|key| authorization(key, &date, &headers, &body));
    let head = format!(
        "POST / HTTP/1.0\n{headers}{}content-type:application/x-amz-json-1.0\ncontent-length:{}\n\n",
        signature.unwrap_or_default(),
        body.len()
    );
    head.replace('\n', "\r\n") + &body
}

/// Returns the header line of Signature Version 4.
fn authorization(key: &Key, date: &str, headers: &str, body: &str) -> String {
    let hash = |text: &str| hex::encode(digest(&SHA256, text.as_bytes()));
    let canonical = format!("POST\n/\n\n{headers}\n{SIGNED_HEADERS}\n{}", hash(body));
    let scope = format!("{}/local/sqs/aws4_request", &date[..8]);
    let text = format!("{ALGORITHM}\n{date}\n{scope}\n{}", hash(&canonical));
    let mut secret = format!("AWS4{}", key.secret).into_bytes();
    for part in scope.split('/').chain([text.as_str()]) {
        let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &secret), part.as_bytes());
        secret = tag.as_ref().to_vec();
    }
    format!(
        "authorization:{ALGORITHM} Credential={}/{scope}, SignedHeaders={SIGNED_HEADERS}, Signature={}\n",
        key.id,
        hex::encode(secret)
    )
}

/// Returns the status and the body of a response, or `None` if its head is incomplete.
pub(crate) fn status_and_body(response: &str) -> Option<(u16, &str)> {
    let (head, body) = response.split_once("\r\n\r\n")?;
    Some((head.split(' ').nth(1)?.parse().ok()?, body))
}
