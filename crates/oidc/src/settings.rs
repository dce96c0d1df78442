//! The settings of one identity provider.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::PathBuf;

use reqwest::Url;
use serde::{Deserialize, Serialize};
use tidelog_types::UserName;

use crate::texts::Texts;

const MAX_PROVIDERS: usize = 16;
/// The parameters of a browser's login that the broker or the page sets.
const OWN_PARAMETERS: [&str; 8] = [
    "client_id",
    "code_challenge",
    "code_challenge_method",
    "redirect_uri",
    "response_mode",
    "response_type",
    "scope",
    "state",
];

/// One `[[security.oidc]]` table. An empty text means that a key is not set.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Settings {
    /// The exact value of the claim `iss`.
    pub issuer: String,
    /// The claim `aud` must have one of these values.
    pub audience: Texts,
    /// The claim that stands for `aud` in a token without one.
    pub audience_claim: String,
    /// Each of these claims must have one of its values. A final `*` marks a prefix.
    pub required_claims: BTreeMap<String, Texts>,
    /// The word before the colon in the names of this provider's users.
    pub prefix: String,
    /// The first of these claims that a token has names its user.
    pub user_claim: Texts,
    pub groups_claim: String,
    /// Text between `team:` and the name of a group.
    pub team_prefix: String,
    pub console_client: String,
    pub console_secret_file: PathBuf,
    pub console_scope: String,
    /// Further parameters of the address at which a browser logs in.
    pub console_parameters: BTreeMap<String, String>,
    /// Replaces the address of the discovery document, which follows from `issuer`.
    pub discovery_url: String,
    /// Replaces the discovery document's `jwks_uri`.
    pub keys_url: String,
    /// Certificates that are trusted instead of the system's.
    pub ca_file: PathBuf,
    /// A bearer token for both documents, which Kubernetes demands.
    pub token_file: PathBuf,
    /// True if another host may be asked without TLS.
    pub allow_http: bool,
}

/// A setting that cannot be used.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct SettingsError(pub(crate) String);

impl Default for Settings {
    fn default() -> Self {
        Self {
            issuer: String::new(),
            audience: Texts::default(),
            audience_claim: String::new(),
            required_claims: BTreeMap::new(),
            prefix: "sso".to_owned(),
            user_claim: "sub".into(),
            groups_claim: String::new(),
            team_prefix: String::new(),
            console_client: String::new(),
            console_secret_file: PathBuf::new(),
            console_scope: "openid profile email".to_owned(),
            console_parameters: BTreeMap::new(),
            discovery_url: String::new(),
            keys_url: String::new(),
            ca_file: PathBuf::new(),
            token_file: PathBuf::new(),
            allow_http: false,
        }
    }
}

impl Settings {
    /// Checks each provider, and that the providers' users and teams get different names.
    pub fn validate(all: &[Self]) -> Result<(), SettingsError> {
        if all.len() > MAX_PROVIDERS {
            return Err(SettingsError(format!(
                "at most {MAX_PROVIDERS} providers are allowed"
            )));
        }
        for (position, one) in all.iter().enumerate() {
            one.check()
                .and_then(|()| {
                    all[..position]
                        .iter()
                        .try_for_each(|other| one.check_against(other))
                })
                .map_err(|problem| one.error(&problem))?;
        }
        Ok(())
    }

    /// True if a token of this provider can name this user or team.
    pub fn can_give(&self, name: &UserName) -> bool {
        match name.team() {
            Some(team) => !self.groups_claim.is_empty() && team.starts_with(&self.team_prefix),
            None => name.provider() == Some(&self.prefix),
        }
    }

    pub(crate) fn error(&self, problem: &str) -> SettingsError {
        SettingsError(format!("provider {:?}: {problem}", self.issuer))
    }

    /// Returns the address of the discovery document.
    pub(crate) fn discovery(&self) -> String {
        if self.discovery_url.is_empty() {
            format!(
                "{}/.well-known/openid-configuration",
                self.issuer.trim_end_matches('/')
            )
        } else {
            self.discovery_url.clone()
        }
    }

    /// Parses an address of the provider, and refuses one whose responses others could forge.
    pub(crate) fn url(&self, text: &str) -> Result<Url, String> {
        let url = Url::parse(text).map_err(|error| format!("{text:?} is not a URL ({error})"))?;
        if url.password().is_some() {
            return Err(
                "an address must not have a password, which logs would show; use token_file".to_owned(),
            );
        }
        match url.scheme() {
            "https" => Ok(url),
            "http" if self.allow_http || is_loopback(&url) => Ok(url),
            _ => Err(format!(
                "{text:?} must begin with https://, or others could forge the provider's keys (on a \
                 trusted network, set allow_http)"
            )),
        }
    }

    fn check(&self) -> Result<(), String> {
        let required = [
            ("issuer", self.issuer.is_empty()),
            ("audience", self.audience.is_empty()),
            ("user_claim", self.user_claim.is_empty()),
        ];
        if let Some((key, _)) = required.iter().find(|(_, is_missing)| *is_missing) {
            return Err(format!("{key} must be set"));
        }
        if let Some((claim, _)) = self.required_claims.iter().find(|(_, values)| values.is_empty()) {
            return Err(format!("required_claims has no value for {claim:?}"));
        }
        if let Some(name) = OWN_PARAMETERS
            .iter()
            .find(|name| self.console_parameters.contains_key(**name))
        {
            return Err(format!(
                "console_parameters must not have {name}, which the console sets"
            ));
        }
        if let Some(fault) =
            crate::faults::faults(&self.issuer, &self.required_claims, &self.user_claim).first()
        {
            return Err(fault.to_string());
        }
        self.url(&self.discovery())?;
        if !self.keys_url.is_empty() {
            self.url(&self.keys_url)?;
        }
        let team = format!("{}{}x", UserName::TEAM_PREFIX, self.team_prefix);
        let problem = if !UserName::is_valid_prefix(&self.prefix) {
            "prefix must be 1 to 32 of a-z, 0-9 and '-', and none of team, user, group, topic, queue and \
             exchange"
        } else if team.parse::<UserName>().is_err() {
            "team_prefix must be printable text without a *"
        } else if !self.console_scope.split(' ').any(|scope| scope == "openid") {
            "console_scope must include openid"
        } else {
            return Ok(());
        };
        Err(problem.to_owned())
    }

    fn check_against(&self, other: &Self) -> Result<(), String> {
        let both = |key: fn(&Self) -> &String| !key(self).is_empty() && !key(other).is_empty();
        let (own, others) = (&self.team_prefix, &other.team_prefix);
        let problem = if self.issuer == other.issuer {
            "its issuer is listed twice"
        } else if self.prefix == other.prefix {
            "another provider has the same prefix; set one for each, such as prefix = \"k8s\""
        } else if both(|one| &one.console_client) {
            "only one provider can have a console_client"
        } else if both(|one| &one.groups_claim) && (own.starts_with(others) || others.starts_with(own)) {
            "its groups could name the teams of another provider; give each a team_prefix that does not begin the other"
        } else {
            return Ok(());
        };
        Err(problem.to_owned())
    }
}

/// True if the address is on this host.
pub(crate) fn is_loopback(url: &Url) -> bool {
    let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']);
    host == "localhost" || host.parse().is_ok_and(|address: IpAddr| address.is_loopback())
}
