//! A bucket's configuration.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::time::Duration;

use reqwest::Url;

const MIN_MEMORY_BYTES: u64 = 16 << 20;
const MAX_MEMORY_BYTES: u64 = 1 << 40;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Settings {
    /// `s3://`, `gs://` or `az://` with a bucket and an optional prefix; `file://`, or a directory.
    pub url: String,
    /// `env`, `instance`, or the path of a file. A directory needs none.
    pub credentials: Option<String>,
    /// No option holds a secret, or changes the source of the credentials.
    pub options: BTreeMap<String, String>,
    /// A quarter is for uploads, an eighth for footers, and the rest for blocks.
    pub memory_bytes: u64,
    /// The keys of restore points, one on each line. The first encrypts, and all decrypt.
    pub key_file: Option<PathBuf>,
    /// The deadline of a request, including its retries.
    pub request_timeout: Duration,
    /// True if a request is retried for half a minute. A restore has no other retries.
    pub is_patient: bool,
}

/// An unusable setting. Its text has no secret.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{key}: {text}")]
pub struct SettingsError {
    pub key: &'static str,
    pub text: String,
}

impl SettingsError {
    pub(crate) fn of(key: &'static str) -> impl Fn(String) -> Self {
        move |text| Self { key, text }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Provider {
    S3,
    Google,
    Azure,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct CloudLocation {
    pub(crate) provider: Provider,
    pub(crate) bucket: String,
    /// Empty, or ends with a slash.
    pub(crate) prefix: String,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Location {
    Directory(PathBuf),
    Cloud(CloudLocation),
}

#[derive(Clone, Copy)]
enum Value {
    Choice(&'static [&'static str]),
    Name,
    Word,
    Address,
    Path,
}

const FLAG: Value = Value::Choice(&["true", "false"]);

/// Each option, and the provider to which it is limited.
const OPTIONS: &[(&str, Option<Provider>, Value)] = &[
    ("endpoint", None, Value::Address),
    ("allow_http", None, FLAG),
    ("ca_file", None, Value::Path),
    ("region", Some(Provider::S3), Value::Name),
    ("virtual_hosted_style_request", Some(Provider::S3), FLAG),
    ("unsigned_payload", Some(Provider::S3), FLAG),
    ("disable_bulk_delete", Some(Provider::S3), FLAG),
    (
        "checksum_algorithm",
        Some(Provider::S3),
        Value::Choice(&["sha256"]),
    ),
    (
        "server_side_encryption",
        Some(Provider::S3),
        Value::Choice(&["AES256", "aws:kms", "aws:kms:dsse"]),
    ),
    ("sse_kms_key_id", Some(Provider::S3), Value::Word),
    ("sse_bucket_key_enabled", Some(Provider::S3), FLAG),
    ("account_name", Some(Provider::Azure), Value::Name),
];

impl Settings {
    pub const DEFAULT_MEMORY_BYTES: u64 = 256 << 20;
    pub const DEFAULT_REQUEST_TIMEOUT: Duration = Duration::from_mins(1);

    pub fn new(url: impl Into<String>) -> Self {
        Self {
            url: url.into(),
            credentials: None,
            options: BTreeMap::new(),
            memory_bytes: Self::DEFAULT_MEMORY_BYTES,
            key_file: None,
            request_timeout: Self::DEFAULT_REQUEST_TIMEOUT,
            is_patient: false,
        }
    }

    /// Checks all that needs neither a file nor the environment.
    pub fn validate(&self) -> Result<(), SettingsError> {
        self.location().map(drop)
    }

    /// True if the URL names a directory that opening the bucket would create.
    pub fn is_missing_directory(&self) -> bool {
        matches!(self.location(), Ok(Location::Directory(path)) if !path.exists())
    }

    pub(crate) fn location(&self) -> Result<Location, SettingsError> {
        let refuse = |key, text: &str| {
            Err(SettingsError {
                key,
                text: text.to_owned(),
            })
        };
        let location = parse_url(&self.url).map_err(SettingsError::of("bucket.url"))?;
        if let Location::Cloud(cloud) = &location {
            if self.credentials.as_ref().is_none_or(String::is_empty) {
                return refuse(
                    "bucket.credentials",
                    "the bucket needs credentials; set this to \"env\", to the path of a file with keys, or to \
                     \"instance\" for the role of this machine or pod",
                );
            }
            check_options(cloud.provider, &self.options).map_err(SettingsError::of("bucket.options"))?;
        } else if !self.options.is_empty() {
            return refuse(
                "bucket.options",
                "a directory has no options; remove them, or use a URL such as s3://logs/prod",
            );
        }
        if !(MIN_MEMORY_BYTES..=MAX_MEMORY_BYTES).contains(&self.memory_bytes) {
            return refuse("bucket.memory", "the size must be between 16 MiB and 1 TiB");
        }
        if self.request_timeout.is_zero() || self.request_timeout > Duration::from_mins(10) {
            return refuse(
                "bucket.request_timeout_ms",
                "the time must be between 1 ms and 10 minutes",
            );
        }
        Ok(location)
    }
}

/// No error repeats the URL, which may hold a password.
fn parse_url(url: &str) -> Result<Location, String> {
    const FORMS: &str =
        "use s3://BUCKET/PREFIX, gs://BUCKET/PREFIX, az://CONTAINER/PREFIX, file:///PATH or a directory";
    let (provider, rest) = match url.split_once("://") {
        Some(("s3", rest)) => (Provider::S3, rest),
        Some(("gs", rest)) => (Provider::Google, rest),
        Some(("az", rest)) => (Provider::Azure, rest),
        Some(("file", path)) if path.starts_with('/') => return Ok(Location::Directory(path.into())),
        Some(("http" | "https", _)) => {
            return Err(format!(
                "a server's address belongs in the option endpoint; {FORMS}"
            ));
        }
        // A mistyped `s3:/logs` must not become a directory.
        None if !url.is_empty() && !url.split('/').next().is_some_and(|first| first.contains(':')) => {
            return Ok(Location::Directory(url.into()));
        }
        _ => return Err(format!("the URL has an unknown form; {FORMS}")),
    };
    let rest = rest.trim_end_matches('/');
    if !rest.split('/').all(is_name) {
        return Err(
            "the bucket and each folder of the prefix need a name of letters, digits, '.', '_' and '-'"
                .to_owned(),
        );
    }
    let (bucket, prefix) = rest
        .split_once('/')
        .map_or((rest, String::new()), |(bucket, prefix)| {
            (bucket, format!("{prefix}/"))
        });
    Ok(Location::Cloud(CloudLocation {
        provider,
        bucket: bucket.to_owned(),
        prefix,
    }))
}

fn is_name(text: &str) -> bool {
    !matches!(text, "" | "." | "..")
        && text
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte))
}

/// True if the text can stand in an HTTP header.
pub(crate) fn is_word(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_graphic())
}

fn is_address(text: &str) -> bool {
    let is_plain = text
        .bytes()
        .all(|byte| byte.is_ascii_alphanumeric() || b"._-:/[]".contains(&byte));
    let is_metadata = |host: &str| {
        matches!(host, "metadata.google.internal" | "[fd00:ec2::254]")
            || host.parse().is_ok_and(|ip: Ipv4Addr| ip.is_link_local())
    };
    is_plain
        && matches!(text.split_once("://"), Some(("http" | "https", rest)) if !rest.starts_with('/'))
        && Url::parse(text).is_ok_and(|url| !url.host_str().is_none_or(is_metadata))
}

pub(crate) fn is_plain_http(options: &BTreeMap<String, String>) -> bool {
    options
        .get("endpoint")
        .is_some_and(|url| url.starts_with("http:"))
}

pub(crate) fn check_options(provider: Provider, options: &BTreeMap<String, String>) -> Result<(), String> {
    let known = || {
        OPTIONS
            .iter()
            .filter(|option| option.1.is_none_or(|only| only == provider))
    };
    for (name, value) in options {
        let Some(&(.., kind)) = known().find(|option| option.0 == name) else {
            let names: Vec<_> = known().map(|option| option.0).collect();
            return Err(format!(
                "the option \"{name}\" is unknown for this store; use one of {}",
                names.join(", ")
            ));
        };
        let wanted = match kind {
            Value::Choice(all) if !all.contains(&value.as_str()) => &all.join(" or "),
            Value::Name if !is_name(value) => "a name of letters, digits and '-'",
            Value::Word if !is_word(value) => "ASCII without spaces",
            Value::Address if !is_address(value) => {
                "a store's address without a login, such as https://s3.example.com:9000"
            }
            _ => continue,
        };
        return Err(format!("the option {name} must be {wanted}"));
    }
    let is = |name, start| options.get(name).is_some_and(|value| value.starts_with(start));
    if is_plain_http(options) && !is("allow_http", "true") {
        return Err(
            "the endpoint would get records unencrypted; use https://, or set the option allow_http=true"
                .to_owned(),
        );
    }
    if options.keys().any(|name| name.starts_with("sse_")) && !is("server_side_encryption", "aws:kms") {
        return Err("the options for KMS need server_side_encryption=aws:kms".to_owned());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_name_a_cloud_or_a_directory() {
        let expected = CloudLocation {
            provider: Provider::S3,
            bucket: "logs".into(),
            prefix: "a/b/".into(),
        };
        assert_eq!(parse_url("s3://logs/a/b/"), Ok(Location::Cloud(expected)));
        assert_eq!(
            parse_url("file:///mnt/b"),
            Ok(Location::Directory("/mnt/b".into()))
        );
        assert_eq!(parse_url("data/b"), Ok(Location::Directory("data/b".into())));
        for url in [
            "",
            "s3:/logs",
            "s3://",
            "s3://a//b",
            "gs://a/..",
            "s3://me:hush@a",
            "file://b",
            "ftp://a",
        ] {
            assert!(!parse_url(url).unwrap_err().contains("hush"));
        }
        assert_eq!(
            Settings::new("s3://logs").validate().unwrap_err().key,
            "bucket.credentials"
        );
    }

    #[test]
    fn wrong_options_are_refused_with_the_remedy() {
        for (name, value, remedy) in [
            ("metadata_endpoint", "x", "use one of endpoint"),
            ("account_name", "x", "unknown for this store"),
            ("allow_http", "yes", "true or false"),
            ("endpoint", "http://127.0.0.1:1", "allow_http=true"),
            ("endpoint", "localhost:1", "such as https"),
            ("region", "eu west", "letters"),
            ("sse_kms_key_id", "k", "aws:kms"),
        ] {
            let text = check_options(Provider::S3, &[(name.into(), value.into())].into()).unwrap_err();
            assert!(text.contains(remedy), "{text}");
        }
    }
}
