//! Validates the keys of `[bucket]`.

use std::ops::RangeInclusive;
use std::time::Duration;

use tidelog_bucket::{Bucket, Settings, SettingsError};
use tidelog_types::ClusterId;

use super::raw::RawConfig;
use super::{ConfigError, Sources, describe, figment, time_or_off};

const INTERVALS_MS: RangeInclusive<u64> = 500..=3_600_000;

#[derive(Debug, Clone)]
pub struct BucketConfig {
    pub settings: Settings,
    /// Time between restore points.
    pub interval: Duration,
    /// Time for which restore points stay.
    pub history: Duration,
    /// The lost cluster from whose restore point an empty data directory is filled.
    pub recovers: Option<ClusterId>,
    /// That restore takes the last point up to this time, in milliseconds since 1970.
    pub recovers_at_ms: Option<i64>,
    pub accepts_loss: bool,
    /// Disk space that evictions keep free, unless it is the default.
    pub keep_free_bytes: Option<u64>,
}

impl From<SettingsError> for ConfigError {
    fn from(error: SettingsError) -> Self {
        Self::Invalid {
            key: error.key,
            problem: error.text,
        }
    }
}

impl BucketConfig {
    /// Loads only this section, for a program that is no broker.
    pub fn load(sources: &Sources) -> Result<Option<Self>, ConfigError> {
        let raw = figment(sources)?.extract();
        Self::validate(&raw.map_err(|error| ConfigError::Malformed(describe(&error)))?)
    }

    /// Opens the bucket for a restore, whose requests outlast a short outage. Reads the files of
    /// credentials and keys, and sends no request.
    pub fn open(&self) -> Result<Bucket, ConfigError> {
        Ok(Bucket::open(&Settings {
            is_patient: true,
            ..self.settings.clone()
        })?)
    }

    pub(super) fn validate(
        RawConfig { bucket, security, .. }: &RawConfig,
    ) -> Result<Option<Self>, ConfigError> {
        let invalid = |key, problem: &str| ConfigError::Invalid {
            key,
            problem: problem.to_owned(),
        };
        let given = |text: &String| Some(text.clone()).filter(|text| !text.is_empty());
        let recovers = given(&bucket.recover)
            .map(|id| id.parse().map(ClusterId))
            .transpose();
        let recovers = recovers.map_err(|_| {
            invalid(
                "bucket.recover",
                "must be the id of the lost cluster, which is also the name of its folder in the bucket",
            )
        })?;
        // A relative time would differ among the brokers.
        let at = given(&bucket.recover_at).map(|text| match text.strip_prefix('@').map(str::parse) {
            Some(Ok(ms)) => jiff::Timestamp::from_millisecond(ms),
            _ => text.trim_start_matches('@').parse(),
        });
        let at = at.transpose().map_err(|_| {
            invalid(
                "bucket.recover_at",
                "must be a time with its zone, such as 2026-11-30T14:00Z",
            )
        })?;
        if at.is_some() && recovers.is_none() {
            return Err(invalid("bucket.recover_at", "needs bucket.recover (--recover)"));
        }
        let Some(url) = given(&bucket.url) else {
            return match recovers {
                Some(_) => Err(invalid("bucket.recover", "needs bucket.url (--bucket)")),
                None => Ok(None),
            };
        };
        if !INTERVALS_MS.contains(&bucket.interval_ms) {
            let problem = format!("must be from {} to {}", INTERVALS_MS.start(), INTERVALS_MS.end());
            return Err(invalid("bucket.interval_ms", &problem));
        }
        if !security.certs.is_empty() && bucket.key_file.is_empty() {
            return Err(invalid(
                "bucket.key_file",
                "restore points hold the secrets of access keys; name a file with a key that encrypts them, \
                 or set it to \"none\" (--bucket-key-file)",
            ));
        }
        let options = bucket.options.iter().map(|(name, value)| {
            (
                name.clone(),
                value.as_str().map_or_else(|| value.to_string(), str::to_owned),
            )
        });
        let settings = Settings {
            url,
            credentials: given(&bucket.credentials),
            options: options.collect(),
            memory_bytes: bucket.memory.as_u64(),
            key_file: given(&bucket.key_file)
                .filter(|path| path != "none")
                .map(Into::into),
            request_timeout: Duration::from_millis(bucket.timeout_ms),
            is_patient: false,
        };
        settings.validate()?;
        Ok(Some(Self {
            settings,
            interval: Duration::from_millis(bucket.interval_ms),
            history: time_or_off("bucket.history", &bucket.history)?.unwrap_or_default(),
            recovers,
            recovers_at_ms: at.map(jiff::Timestamp::as_millisecond),
            accepts_loss: bucket.accept_loss,
            keep_free_bytes: bucket.keep_free.map(|size| size.as_u64()),
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn validated(text: &str) -> Result<Option<BucketConfig>, ConfigError> {
        BucketConfig::validate(&toml::from_str(text).unwrap())
    }

    #[test]
    fn incomplete_section_is_refused_by_its_key() {
        assert!(validated("").unwrap().is_none());
        for (text, key) in [
            ("bucket.url = 's3://logs'", "bucket.credentials"),
            ("bucket.url = '/b'\nsecurity.certs = 'c'", "bucket.key_file"),
            ("bucket = { url = '/b', interval_ms = 0 }", "bucket.interval_ms"),
            ("bucket = { url = '/b', recover = 'yes' }", "bucket.recover"),
            ("bucket = { url = '/b', history = '1' }", "bucket.history"),
            (
                "bucket = { url = '/b', recover_at = '@1800000000000' }",
                "needs bucket.recover",
            ),
            ("bucket = { url = '/b', recover_at = '-1h' }", "bucket.recover_at"),
            (
                "bucket = { url = '/b', recover_at = '2026-11-30T14:00Z' }",
                "needs bucket.recover",
            ),
        ] {
            let error = validated(text).unwrap_err().to_string();
            assert!(error.contains(key), "{error}");
        }
    }

    #[test]
    fn options_become_text_and_none_is_no_key() {
        let text =
            "[bucket]\nurl = 's3://logs'\ncredentials = 'env'\nkey_file = 'none'\noptions.allow_http = true";
        let settings = validated(text).unwrap().unwrap().settings;
        assert_eq!(settings.options["allow_http"], "true");
        assert_eq!(settings.key_file, None);
    }
}
