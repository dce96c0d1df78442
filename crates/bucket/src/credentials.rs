//! Turns a source of credentials into settings of object_store.
//!
//! Without keys, each of the library's builders asks its cloud's metadata address. So they never
//! see the environment, and every source but `instance` yields complete keys or an error.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read as _};
use std::path::Path;

use crate::settings::{Provider, is_word};

const MAX_FILE_BYTES: u64 = 1 << 20;

type Variables = BTreeMap<String, String>;

#[derive(Clone, Default, PartialEq, Eq)]
pub(crate) struct Credentials {
    /// Settings of the library, by its names.
    pub(crate) config: Variables,
    /// Defaults for the bucket's options.
    pub(crate) options: Variables,
}

/// Variables that stand for options. A later one wins.
const OPTIONS: &[(Provider, &str, &str)] = &[
    (Provider::S3, "REGION", "region"),
    (Provider::S3, "AWS_DEFAULT_REGION", "region"),
    (Provider::S3, "AWS_REGION", "region"),
    (Provider::S3, "AWS_ENDPOINT_URL", "endpoint"),
    (Provider::S3, "AWS_ENDPOINT_URL_S3", "endpoint"),
    (Provider::Azure, "AZURE_STORAGE_ACCOUNT_NAME", "account_name"),
];

/// Variables by which a platform gives a pod or a task its role.
const ROLES: &[(Provider, &str)] = &[
    (Provider::S3, "AWS_WEB_IDENTITY_TOKEN_FILE"),
    (Provider::S3, "AWS_ROLE_ARN"),
    (Provider::S3, "AWS_ROLE_SESSION_NAME"),
    (Provider::S3, "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI"),
    (Provider::S3, "AWS_CONTAINER_CREDENTIALS_FULL_URI"),
    (Provider::S3, "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE"),
    (Provider::Azure, "AZURE_CLIENT_ID"),
    (Provider::Azure, "AZURE_TENANT_ID"),
    (Provider::Azure, "AZURE_FEDERATED_TOKEN_FILE"),
    (Provider::Azure, "AZURE_AUTHORITY_HOST"),
    (Provider::Azure, "IDENTITY_ENDPOINT"),
];

const AZURE_KEYS: &[(&str, &[&str])] = &[
    ("access_key", &["AZURE_STORAGE_ACCOUNT_KEY"]),
    ("sas_token", &["AZURE_STORAGE_SAS_TOKEN"]),
    (
        "client_secret",
        &["AZURE_CLIENT_ID", "AZURE_CLIENT_SECRET", "AZURE_TENANT_ID"],
    ),
];

const GOOGLE_KEY: &str = "GOOGLE_SERVICE_ACCOUNT_KEY";

impl Credentials {
    /// Reads `env`, `instance` or a file. It blocks.
    pub(crate) fn read(provider: Provider, source: &str) -> Result<Self, String> {
        let (place, mut variables) = match source {
            "env" | "instance" => ("the environment", environment()),
            path if provider == Provider::Google => {
                (path, [(GOOGLE_KEY.to_owned(), read_file(path.as_ref())?)].into())
            }
            path => (
                path,
                parse(&read_file(path.as_ref())?).map_err(|fault| format!("{path} {fault}"))?,
            ),
        };
        variables.retain(|_, value| !value.is_empty());
        let mut found = Self::default();
        for (_, name, option) in OPTIONS.iter().filter(|row| row.0 == provider) {
            found.options.extend(
                variables
                    .get(*name)
                    .map(|value| ((*option).to_owned(), value.clone())),
            );
        }
        if source == "instance" {
            for (_, name) in ROLES.iter().filter(|row| row.0 == provider) {
                found.take(&variables, &[name]);
            }
        } else {
            found
                .take_keys(provider, &variables)
                .map_err(|fault| format!("{place} {fault}"))?;
        }
        Ok(found)
    }

    /// Takes all these variables, or none. Returns true if it took them.
    fn take(&mut self, variables: &Variables, names: &[&str]) -> bool {
        let is_complete = names.iter().all(|name| variables.contains_key(*name));
        if is_complete {
            self.config.extend(
                names
                    .iter()
                    .map(|name| (name.to_lowercase(), variables[*name].clone())),
            );
        }
        is_complete
    }

    fn take_keys(&mut self, provider: Provider, variables: &Variables) -> Result<(), String> {
        match provider {
            Provider::S3 => {
                if !self.take(variables, &["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"]) {
                    return Err(
                        "lacks a key; set both AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY there".to_owned(),
                    );
                }
                self.take(variables, &["AWS_SESSION_TOKEN"]);
            }
            Provider::Azure => {
                let (kind, _) = AZURE_KEYS
                    .iter()
                    .find(|(_, names)| self.take(variables, names))
                    .ok_or(
                        "lacks a key; set AZURE_STORAGE_ACCOUNT_KEY or AZURE_STORAGE_SAS_TOKEN there, or \
                     AZURE_CLIENT_ID, AZURE_CLIENT_SECRET and AZURE_TENANT_ID",
                    )?;
                self.config
                    .insert("credential_type".to_owned(), (*kind).to_owned());
            }
            Provider::Google => {
                if !self.take(variables, &[GOOGLE_KEY]) {
                    let path = variables.get("GOOGLE_APPLICATION_CREDENTIALS").ok_or(
                        "lacks a key; name a service account's JSON file, here or in GOOGLE_APPLICATION_CREDENTIALS",
                    )?;
                    let key = read_file(path.as_ref())
                        .map_err(|fault| format!("names an unusable key: {fault}"))?;
                    self.config.insert(GOOGLE_KEY.to_lowercase(), key);
                }
                return Ok(());
            }
        }
        match self.config.iter().find(|(_, value)| !is_word(value)) {
            Some((name, _)) => Err(format!(
                "has a space or a special character in {}; remove it",
                name.to_uppercase()
            )),
            None => Ok(()),
        }
    }

    /// Removes the keys from a message.
    pub(crate) fn redact(&self, text: String) -> String {
        // A shorter value would also match ordinary words.
        let secrets = self.config.values().filter(|value| value.len() >= 8);
        secrets.fold(text, |text, secret| text.replace(secret, "(hidden)"))
    }
}

fn environment() -> Variables {
    let all = std::env::vars_os();
    let all =
        all.filter_map(|(name, value)| Some((name.into_string().ok()?, value.to_str()?.trim().to_owned())));
    all.filter(|(name, _)| name != "REGION").collect()
}

/// Drops the byte order mark that editors on Windows write.
pub(crate) fn read_file(path: &Path) -> Result<String, String> {
    File::open(path)
        .and_then(|file| io::read_to_string(file.take(MAX_FILE_BYTES)))
        .map(|text| text.trim_start_matches('\u{feff}').to_owned())
        .map_err(|error| format!("cannot read {}: {error}", path.display()))
}

/// Returns the lines that are neither empty nor comments, each with its number.
pub(crate) fn lines(text: &str) -> impl Iterator<Item = (usize, &str)> {
    (1..)
        .zip(text.lines().map(str::trim))
        .filter(|(_, line)| !line.is_empty() && !line.starts_with('#'))
}

/// Reads lines of `NAME=VALUE`. A file of AWS's tools fits too, if it has one profile.
fn parse(text: &str) -> Result<Variables, String> {
    let mut variables = Variables::new();
    for (number, line) in lines(text) {
        if line.starts_with('[') {
            if variables.is_empty() {
                continue;
            }
            return Err("has several profiles; keep only one".to_owned());
        }
        let (name, value) = line
            .trim_start_matches("export ")
            .split_once('=')
            .ok_or_else(|| format!("has no NAME=VALUE in line {number}"))?;
        variables.insert(
            name.trim().to_uppercase(),
            value.trim().trim_matches(['"', '\'']).to_owned(),
        );
    }
    Ok(variables)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(provider: Provider, text: &str) -> Result<Vec<String>, String> {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, text).unwrap();
        Ok(Credentials::read(provider, file.path().to_str().unwrap())?
            .config
            .into_keys()
            .collect())
    }

    #[test]
    fn incomplete_keys_never_reach_a_builder() {
        for (provider, text) in [
            (Provider::S3, "AWS_ACCESS_KEY_ID=a\nAWS_SECRET_ACCESS_KEY="),
            (Provider::S3, "AWS_ROLE_ARN=a\nAWS_WEB_IDENTITY_TOKEN_FILE=b"),
            (Provider::Azure, "AZURE_CLIENT_ID=a\nAZURE_CLIENT_SECRET=b"),
            (Provider::Google, ""),
        ] {
            assert!(names(provider, text).unwrap_err().contains("lacks a key"));
        }
    }

    #[test]
    fn file_saved_on_windows_has_its_keys() {
        let text = "\u{feff}AWS_ACCESS_KEY_ID=a\r\nAWS_SECRET_ACCESS_KEY=b\r\n";
        assert_eq!(names(Provider::S3, text).unwrap().len(), 2);
    }

    #[test]
    fn file_passes_on_only_its_keys() {
        let text = "[default]\naws_access_key_id = a\nexport AWS_SECRET_ACCESS_KEY='b'\nAWS_ROLE_ARN=c";
        assert_eq!(
            names(Provider::S3, text).unwrap(),
            ["aws_access_key_id", "aws_secret_access_key"]
        );
        assert_eq!(
            names(Provider::Azure, "AZURE_STORAGE_SAS_TOKEN=sig=a").unwrap(),
            ["azure_storage_sas_token", "credential_type"]
        );
    }
}
