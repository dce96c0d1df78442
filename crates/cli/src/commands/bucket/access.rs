//! The flags with which a command reaches an object store.

use anyhow::Result;
use clap::Args;
use tidelog_broker_server::config::{BucketConfig, Sources};
use toml::Value;

use crate::exit::Failure;

#[derive(Debug, Default, Args)]
pub(crate) struct AccessFlags {
    /// The source of the store's keys: env, instance, or a file (bucket.credentials)
    #[arg(long = "bucket-credentials", value_name = "SOURCE")]
    credentials: Option<String>,
    /// A setting of the store, such as region=eu-west-1; repeatable (bucket.options)
    #[arg(long = "bucket-option", value_name = "NAME=VALUE", value_parser = option)]
    options: Vec<(String, String)>,
    /// The file with the keys that encrypt restore points, or none (bucket.key_file)
    #[arg(long = "bucket-key-file", value_name = "FILE")]
    key_file: Option<String>,
}

fn option(text: &str) -> Result<(String, String), String> {
    let pair = text.split_once('=').filter(|(name, _)| !name.is_empty());
    let (name, value) = pair.ok_or("expected NAME=VALUE")?;
    Ok((name.to_owned(), value.to_owned()))
}

impl AccessFlags {
    /// Returns the configuration keys that these flags and the bucket's URL set.
    pub(crate) fn keys(&self, url: Option<&str>) -> Vec<(String, Value)> {
        let plain = [
            ("url", url),
            ("credentials", self.credentials.as_deref()),
            ("key_file", self.key_file.as_deref()),
        ];
        let plain = plain
            .into_iter()
            .filter_map(|(key, text)| Some((format!("bucket.{key}"), text?.into())));
        let options = self
            .options
            .iter()
            .map(|(name, text)| (format!("bucket.options.{name}"), text.as_str().into()));
        plain.chain(options).collect()
    }

    /// Combines the flags with the environment, which alone sets no bucket.
    pub(crate) fn load(&self, url: Option<&str>) -> Result<Option<BucketConfig>> {
        let flags = self.keys(url);
        if flags.is_empty() {
            return Ok(None);
        }
        match BucketConfig::load(&Sources {
            file: None,
            flags,
            environment: true,
        }) {
            Ok(None) => Err(Failure::usage("the bucket's URL is missing").into()),
            loaded => Ok(loaded.map_err(|error| Failure::usage(error.to_string()))?),
        }
    }
}
