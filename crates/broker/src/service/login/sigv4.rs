//! Verifies AWS's Signature Version 4 in the `authorization` header of a request.
//!
//! 1. [`Claim::of`] parses the header, and checks that it covers all that decides the request.
//! 2. The caller looks up the secret of [`Claim::key_id`], and calls [`Claim::check_time`].
//! 3. [`Claim::verify`] hashes the body, and compares the signature in constant time.
//!
//! A query string is refused, and a path is taken as it was sent. So no two different requests
//! share one canonical form, except for blanks in headers.

#[cfg(any(test, feature = "fuzzing"))]
pub(crate) mod fuzz;
#[cfg(test)]
pub(super) mod tests;

use std::fmt::Write as _;

use jiff::civil::DateTime;
use jiff::tz::Offset;
use jiff::{SignedDuration, Timestamp};
use ring::digest::{Context, SHA256, digest};
use ring::hmac;

const ALGORITHM: &str = "AWS4-HMAC-SHA256";
const SERVICES: [&str; 3] = ["sqs", "sns", "sts"];
const TERMINATOR: &str = "aws4_request";
const DATE: &str = "x-amz-date";
/// The header that names the action in the JSON protocol.
const TARGET: &str = "x-amz-target";
/// Maximum distance between a signature's time and the cluster's. Matches AWS.
const MAX_AGE: SignedDuration = SignedDuration::from_mins(15);

/// A request without its body.
#[derive(Clone, Copy)]
pub struct Head<'a> {
    pub method: &'a str,
    /// The path as it was sent, with its percent signs.
    pub path: &'a str,
    pub has_query: bool,
    /// Names in lower case, and values in the order of the request. HTTP/2's authority is `host`.
    pub headers: &'a [(&'a str, &'a [u8])],
}

/// The reason for refusing a signature. No text repeats the request.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SignatureError {
    #[error("this cluster requires signed requests; ask its operator for an access key")]
    Missing,
    #[error("a signed request in plain text can be read and replayed; use an https endpoint")]
    PlainText,
    #[error("presigned URLs are not supported; sign the authorization header, or use the HTTP API")]
    Presigned,
    #[error(
        "session tokens are not supported; unset AWS_SESSION_TOKEN and sign with an access key of this \
         cluster, or use the HTTP API"
    )]
    SessionToken,
    #[error("the signature is incomplete: {0}")]
    Incomplete(&'static str),
    #[error("the signature does not cover the header {0}; add it to SignedHeaders")]
    Unsigned(&'static str),
    #[error(
        "the request was signed at {signed:.0}, more than 15 minutes from the cluster's time {now:.0}; \
         correct the client's clock"
    )]
    Expired { signed: Timestamp, now: Timestamp },
    #[error(
        "the signature does not match the request; check the secret access key, and that no proxy changes \
         the Host header, the path or the body"
    )]
    Mismatch,
}

/// A signature that is well-formed, but not yet verified.
#[derive(Clone)]
pub(super) struct Claim {
    pub(super) key_id: String,
    signed_at: Timestamp,
    /// The value of `x-amz-date`.
    date: String,
    /// `DAY/REGION/sqs/aws4_request`.
    scope: String,
    /// The hash of the canonical request, up to its last line, which is the body's hash.
    request: Context,
    signature: [u8; 32],
}

impl Claim {
    pub(super) fn of(head: &Head<'_>) -> Result<Self, SignatureError> {
        use SignatureError::Incomplete;
        if head.has_query {
            return Err(SignatureError::Presigned);
        }
        let fields = Fields::parse(head.only("authorization")?.ok_or(SignatureError::Missing)?)?;
        if head.has("x-amz-security-token") {
            return Err(SignatureError::SessionToken);
        }
        let (date, signed_at) = head
            .only(DATE)?
            .and_then(|date| Some((date, parse_date(date)?)))
            .ok_or(Incomplete("the header x-amz-date must be like 20260131T235959Z"))?;
        let (key_id, scope) = fields.credential.split_once('/').unwrap_or_default();
        check_scope(scope, date)?;
        check_coverage(head, fields.signed_headers)?;
        let mut signature = [0; 32];
        hex::decode_to_slice(fields.signature, &mut signature)
            .map_err(|_| Incomplete("Signature must have 64 hex digits"))?;
        Ok(Self {
            key_id: key_id.to_owned(),
            signed_at,
            date: date.to_owned(),
            scope: scope.to_owned(),
            request: hash_head(head, fields.signed_headers),
            signature,
        })
    }

    /// Refuses a signature from too long before or after `now_ms`, in milliseconds since 1970.
    pub(super) fn check_time(&self, now_ms: i64) -> Result<(), SignatureError> {
        let now = Timestamp::from_millisecond(now_ms).unwrap_or(Timestamp::MAX);
        let signed = self.signed_at;
        if now.duration_since(signed).abs() > MAX_AGE {
            return Err(SignatureError::Expired { signed, now });
        }
        Ok(())
    }

    /// Refuses unless the holder of `secret` signed this request with this body.
    pub(super) fn verify(&self, secret: &[u8], body: &[u8]) -> Result<(), SignatureError> {
        let (key, text) = self.key_and_text(secret, body);
        hmac::verify(&key, text.as_bytes(), &self.signature).map_err(|_| SignatureError::Mismatch)
    }

    /// Returns the signing key, and the text that it signs.
    fn key_and_text(&self, secret: &[u8], body: &[u8]) -> (hmac::Key, String) {
        let mut request = self.request.clone();
        request.update(hex::encode(digest(&SHA256, body)).as_bytes());
        let (date, scope, hash) = (&self.date, &self.scope, hex::encode(request.finish()));
        let key_of = |bytes: &[u8]| hmac::Key::new(hmac::HMAC_SHA256, bytes);
        let first = key_of(&[b"AWS4", secret].concat());
        let key = scope.split('/').fold(first, |key, part| {
            key_of(hmac::sign(&key, part.as_bytes()).as_ref())
        });
        (key, format!("{ALGORITHM}\n{date}\n{scope}\n{hash}"))
    }
}

impl<'a> Head<'a> {
    fn values(&self, name: &str) -> impl Iterator<Item = &'a [u8]> {
        let named = self.headers.iter().filter(move |(known, _)| *known == name);
        named.map(|(_, value)| *value)
    }

    fn has(&self, name: &str) -> bool {
        self.values(name).next().is_some()
    }

    /// Returns the text of a header that must not be repeated.
    fn only(&self, name: &str) -> Result<Option<&'a str>, SignatureError> {
        let mut values = self.values(name);
        match (values.next().map(str::from_utf8).transpose(), values.next()) {
            (Ok(value), None) => Ok(value),
            _ => Err(SignatureError::Incomplete(
                "the headers authorization and x-amz-date must be text, and stand only once",
            )),
        }
    }
}

/// The fields of an `authorization` header.
struct Fields<'a> {
    credential: &'a str,
    signed_headers: &'a str,
    signature: &'a str,
}

impl<'a> Fields<'a> {
    fn parse(header: &'a str) -> Result<Self, SignatureError> {
        Self::find(header).ok_or(SignatureError::Incomplete(
            "the authorization header must be `AWS4-HMAC-SHA256 Credential=..., SignedHeaders=..., \
             Signature=...`",
        ))
    }

    fn find(header: &'a str) -> Option<Self> {
        let fields = header.strip_prefix(ALGORITHM)?.strip_prefix(' ')?.split(',');
        let field = |name| fields.clone().find_map(|field| field.trim().strip_prefix(name));
        (fields.clone().count() == 3).then_some(Self {
            credential: field("Credential=")?,
            signed_headers: field("SignedHeaders=")?,
            signature: field("Signature=")?,
        })
    }
}

/// Parses a time like `20260131T235959Z`.
fn parse_date(text: &str) -> Option<Timestamp> {
    let (day, time) = text.strip_suffix('Z')?.split_once('T')?;
    let is_number =
        |digits: &str, count| digits.len() == count && digits.bytes().all(|byte| byte.is_ascii_digit());
    if !is_number(day, 8) || !is_number(time, 6) {
        return None;
    }
    let moment: DateTime = format!("{day}T{time}").parse().ok()?;
    Offset::UTC.to_timestamp(moment).ok()
}

/// Checks the scope of the signing key. Any region will do, and the front end compares the
/// service with that of the action.
fn check_scope(scope: &str, date: &str) -> Result<(), SignatureError> {
    let problem = match scope.splitn(5, '/').collect::<Vec<_>>()[..] {
        [_, _, service, TERMINATOR] if !SERVICES.contains(&service) => {
            "the service in Credential must be sqs, sns or sts"
        }
        [day, _, _, TERMINATOR] if date.split('T').next() == Some(day) => return Ok(()),
        [_, _, _, TERMINATOR] => "the day in Credential must be that of x-amz-date",
        _ => "Credential must be KEY/DAY/REGION/sqs/aws4_request",
    };
    Err(SignatureError::Incomplete(problem))
}

fn check_coverage(head: &Head<'_>, signed_headers: &str) -> Result<(), SignatureError> {
    let names = signed_headers.split(';');
    // A repeated name would also make the broker hash one header many times.
    if !names.clone().is_sorted_by(|one, next| one < next) {
        return Err(SignatureError::Incomplete(
            "SignedHeaders must be sorted, and name each header once",
        ));
    }
    let mut needed = ["host", DATE]
        .into_iter()
        .chain(head.has(TARGET).then_some(TARGET));
    if let Some(name) = needed.find(|needed| !names.clone().any(|name| name == *needed)) {
        return Err(SignatureError::Unsigned(name));
    }
    if !names.clone().all(|name| head.has(name)) {
        return Err(SignatureError::Incomplete(
            "SignedHeaders names a header that the request lacks; check that no proxy removes it",
        ));
    }
    Ok(())
}

/// Hashes the canonical request without its last line.
fn hash_head(head: &Head<'_>, signed_headers: &str) -> Context {
    let mut hash = Context::new(&SHA256);
    hash.update(format!("{}\n{}\n\n", head.method, canonical_path(head.path)).as_bytes());
    for name in signed_headers.split(';') {
        let values: Vec<_> = head.values(name).map(canonical_value).collect();
        for part in [name.as_bytes(), b":", &values.join(&b','), b"\n"] {
            hash.update(part);
        }
    }
    hash.update(format!("\n{signed_headers}\n").as_bytes());
    hash
}

/// Encodes a path a second time, as signers do for every service but S3.
fn canonical_path(path: &str) -> String {
    path.bytes().fold(String::new(), |mut text, byte| {
        if byte.is_ascii_alphanumeric() || b"/-._~".contains(&byte) {
            text.push(byte.into());
        } else {
            write!(text, "%{byte:02X}").expect("writing to a String cannot fail");
        }
        text
    })
}

/// Trims a header's value, and leaves one blank between its words.
fn canonical_value(value: &[u8]) -> Vec<u8> {
    let words = value
        .split(u8::is_ascii_whitespace)
        .filter(|word| !word.is_empty());
    words.collect::<Vec<_>>().join(&b' ')
}
