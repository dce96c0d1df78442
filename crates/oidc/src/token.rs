//! A JSON Web Token (RFC 7519), and the identity that its claims give.

use std::collections::BTreeSet;
use std::sync::Arc;

use jsonwebtoken::{Algorithm, AlgorithmFamily, Validation, dangerous};
use serde::Deserialize;
use serde_json::Value;
use tidelog_types::UserName;

use crate::error::{MAX_TOKEN_BYTES, TokenError, short};
use crate::keys::Key;
use crate::risks::{has_several_applications, several_names};
use crate::settings::Settings;
use crate::signature;

/// Time by which the provider's clock may be ahead. A token's end has no such allowance.
const CLOCK_SKEW_MS: i64 = 60_000;
/// A day, and the minutes by which some providers date their tokens back.
const MAX_LIFETIME_MS: i64 = (24 * 60 + 10) * 60_000;
const MAX_KEY_ID_BYTES: usize = 256;
/// The claims whose text is a list of words.
const SCOPE_CLAIMS: [&str; 2] = ["scope", "scp"];
/// The claims that name the client which asked for a token: OpenID's, RFC 9068's, Okta's and
/// Microsoft's.
const CLIENT_CLAIMS: [&str; 4] = ["azp", "client_id", "cid", "appid"];
const MAX_TEAMS: usize = 500;
/// No token fits in fewer bytes, while a password such as `eyes.wide.open` does.
const MIN_TOKEN_BYTES: usize = 40;

/// The holder of a valid token.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Identity {
    pub user: UserName,
    /// Sorted, and without duplicates.
    pub teams: Arc<[UserName]>,
    /// True if the token was issued to the console.
    pub is_console: bool,
}

/// True if a secret has the shape of a JWT: a JSON object in base64, and two more parts.
pub fn is_jwt(secret: &[u8]) -> bool {
    let is_allowed = |byte: &u8| byte.is_ascii_alphanumeric() || b"-_=.".contains(byte);
    secret.len() >= MIN_TOKEN_BYTES
        && (secret.starts_with(b"ey") || secret.starts_with(b"ew"))
        && secret.iter().all(is_allowed)
        && secret.split(|byte| *byte == b'.').count() == 3
}

/// A token whose signature has not been checked.
pub(crate) struct Token<'a> {
    text: &'a [u8],
    algorithm: Algorithm,
    /// Empty if the token names none.
    pub(crate) key_id: String,
    pub(crate) issuer: String,
}

/// The claims of a token with a valid signature.
pub(crate) struct Claims(pub(crate) Value);

impl<'a> Token<'a> {
    /// Reads what is needed to find the key. Keys and addresses in the header are never used.
    pub(crate) fn parse(text: &'a [u8]) -> Result<Self, TokenError> {
        #[derive(Deserialize)]
        struct Issuer {
            iss: String,
        }
        if text.len() > MAX_TOKEN_BYTES {
            return Err(TokenError::TooLarge(text.len()));
        }
        if text.ends_with(b".") {
            return Err(TokenError::Algorithm);
        }
        let header = jsonwebtoken::decode_header(text)
            .map_err(|_| TokenError::Malformed("its header cannot be read, or names an unknown algorithm"))?;
        if header.alg.family() == AlgorithmFamily::Hmac {
            return Err(TokenError::Algorithm);
        }
        if header.crit.is_some() {
            return Err(TokenError::Malformed("its header demands an extension"));
        }
        let key_id = header.kid.unwrap_or_default();
        if key_id.len() > MAX_KEY_ID_BYTES {
            return Err(TokenError::Malformed("its key id is too long"));
        }
        let Issuer { iss } = dangerous::insecure_decode_claims(text)
            .map_err(|_| TokenError::Malformed("its claims cannot be read, or name no issuer"))?;
        Ok(Self {
            text,
            algorithm: header.alg,
            key_id,
            issuer: iss,
        })
    }

    /// Returns the claims, if this key has signed them.
    pub(crate) fn signed_by(&self, key: &Key) -> Option<Claims> {
        if !key.allows(self.algorithm) {
            return None;
        }
        signature::install();
        // `Claims::identity` checks the claims, by the cluster's clock and with precise messages.
        let mut validation = Validation::new(self.algorithm);
        (validation.validate_exp, validation.validate_aud) = (false, false);
        validation.required_spec_claims.clear();
        let decoded = jsonwebtoken::decode(self.text, &key.material, &validation);
        decoded.ok().map(|decoded| Claims(decoded.claims))
    }
}

impl Claims {
    /// Returns the holder, and the token's end in milliseconds since 1970.
    pub(crate) fn identity(&self, settings: &Settings, now_ms: i64) -> Result<(Identity, i64), TokenError> {
        let expires_ms = self.end_ms(now_ms)?;
        if !self.0["cnf"].is_null() {
            return Err(bad_claim(
                "cnf",
                "binds it to a key, which this broker cannot check; use a plain bearer token",
            ));
        }
        if !self.0["events"].is_null() {
            return Err(bad_claim(
                "events",
                "marks it as a notification; use an access token",
            ));
        }
        let is_console = self.check_audience(settings)?;
        self.check_required(settings)?;
        let identity = Identity {
            is_console,
            user: self.user(settings)?,
            teams: self.teams(settings)?,
        };
        Ok((identity, expires_ms))
    }

    fn end_ms(&self, now_ms: i64) -> Result<i64, TokenError> {
        let end_ms = self.time_ms("exp")?;
        let end_ms = end_ms.ok_or_else(|| bad_claim("exp", "is missing; a token must expire"))?;
        if end_ms <= now_ms {
            return Err(TokenError::Expired(now_ms.saturating_sub(end_ms) / 1000));
        }
        let issued_ms = self.time_ms("iat")?;
        let wait_ms = self
            .time_ms("nbf")?
            .max(issued_ms)
            .unwrap_or(0)
            .saturating_sub(now_ms);
        if wait_ms > CLOCK_SKEW_MS {
            return Err(TokenError::NotYetValid(wait_ms / 1000));
        }
        let lifetime_ms = end_ms.saturating_sub(issued_ms.unwrap_or(now_ms));
        if lifetime_ms > MAX_LIFETIME_MS {
            return Err(TokenError::Lifetime(lifetime_ms / 60_000));
        }
        Ok(end_ms)
    }

    fn time_ms(&self, claim: &str) -> Result<Option<i64>, TokenError> {
        match (&self.0[claim], self.0[claim].as_f64()) {
            (Value::Null, _) => Ok(None),
            (_, Some(seconds)) => Ok(Some((seconds * 1000.0) as i64)),
            (_, None) => Err(bad_claim(claim, "is not a number of seconds")),
        }
    }

    /// Returns true if the token was issued to the console.
    pub(crate) fn check_audience(&self, settings: &Settings) -> Result<bool, TokenError> {
        let mut audiences = self.texts("aud")?;
        if audiences.is_empty() && !settings.audience_claim.is_empty() {
            audiences = self.texts(&settings.audience_claim)?;
        }
        let is_console = |client: &&str| !client.is_empty() && *client == settings.console_client;
        let party = CLIENT_CLAIMS.iter().find_map(|claim| self.0[claim].as_str());
        let is_for_console = audiences.iter().any(is_console);
        if audiences.iter().any(|one| settings.audience.contains(one)) {
            // If the console's client is an audience too, only the party shows a token of another
            // client.
            let is_shared = settings.audience.contains(&settings.console_client);
            return Ok(party.map_or(is_for_console, |party| {
                is_console(&party) || (is_for_console && !is_shared)
            }));
        }
        if is_for_console && party.as_ref().is_none_or(is_console) {
            return Ok(true);
        }
        Err(TokenError::Audience {
            found: if audiences.is_empty() {
                "no audience".to_owned()
            } else {
                format!("{:?}", short(&audiences.join(", ")))
            },
            wanted: settings.audience.joined(),
        })
    }

    /// Refuses without naming the wanted values, because any stranger can hold a valid token of a
    /// public issuer.
    fn check_required(&self, settings: &Settings) -> Result<(), TokenError> {
        for (claim, wanted) in &settings.required_claims {
            let is_wanted = |value: &str| {
                wanted.iter().any(|one| {
                    one.strip_suffix('*')
                        .map_or(one == value, |start| value.starts_with(start))
                })
            };
            let matches = |value: &Value| match value {
                Value::String(text) if SCOPE_CLAIMS.contains(&claim.as_str()) => {
                    text.split(' ').any(is_wanted)
                }
                Value::String(text) => is_wanted(text),
                Value::Bool(_) | Value::Number(_) => is_wanted(&value.to_string()),
                _ => false,
            };
            let found = self.find(claim);
            if !found
                .as_array()
                .map_or_else(|| matches(found), |all| all.iter().any(matches))
            {
                return Err(bad_claim(
                    claim,
                    "is missing, or has no value that required_claims allows",
                ));
            }
            self.check_verified(claim)?;
        }
        Ok(())
    }

    fn check_verified(&self, claim: &str) -> Result<(), TokenError> {
        if claim == "email" && self.0["email_verified"] != true && self.0["email_verified"] != "true" {
            return Err(bad_claim(
                claim,
                "is not marked as verified; verify the address at the provider",
            ));
        }
        Ok(())
    }

    pub(crate) fn user(&self, settings: &Settings) -> Result<UserName, TokenError> {
        // Only an absent claim is passed over. Otherwise one holder could have two names.
        let Some(claim) = settings
            .user_claim
            .iter()
            .find(|claim| !self.find(claim).is_null())
        else {
            let claims = settings.user_claim.joined();
            return Err(bad_claim(
                &claims,
                "is missing; check user_claim in [[security.oidc]]",
            ));
        };
        let Some(name) = self.find(claim).as_str() else {
            return Err(bad_claim(
                claim,
                "is not a string; check user_claim in [[security.oidc]]",
            ));
        };
        self.check_verified(claim)?;
        // Okta's access tokens have a login name there, and its ID tokens have this `uid`.
        let id = self
            .find("uid")
            .as_str()
            .filter(|_| claim == "sub" && self.has("cid"));
        if id.is_some_and(|id| id != name) && has_several_applications(settings) {
            return Err(bad_claim(
                claim,
                &format!("is refused, because {}", several_names(settings)),
            ));
        }
        let user = format!("{}:{name}", settings.prefix).parse();
        user.map_err(|error| bad_claim(claim, &format!("cannot be used: {error}")))
    }

    fn teams(&self, settings: &Settings) -> Result<Arc<[UserName]>, TokenError> {
        let claim = settings.groups_claim.as_str();
        if claim.is_empty() {
            return Ok(Arc::default());
        }
        if self.find(claim).is_null()
            && (!self.0["_claim_names"][claim].is_null() || self.0["hasgroups"] == true)
        {
            return Err(TokenError::GroupsLeftOut);
        }
        // Keycloak can send paths. A group that is no valid team is skipped, as no rule can name
        // it.
        let team = |group: &str| {
            let group =
                Some(group.trim_start_matches([' ', '/']).trim_end()).filter(|name| !name.is_empty())?;
            format!("{}{}{group}", UserName::TEAM_PREFIX, settings.team_prefix)
                .parse()
                .ok()
        };
        let teams: BTreeSet<UserName> = self.texts(claim)?.into_iter().filter_map(team).collect();
        if teams.len() > MAX_TEAMS {
            let problem = format!("has more than {MAX_TEAMS} groups; let the provider send fewer");
            return Err(bad_claim(claim, &problem));
        }
        Ok(teams.into_iter().collect())
    }

    pub(crate) fn has(&self, claim: &str) -> bool {
        !self.find(claim).is_null()
    }

    /// Returns the claim of this name, or else the one at this path, such as `realm_access.roles`.
    fn find(&self, claim: &str) -> &Value {
        let nested = || claim.split('.').fold(&self.0, |value, name| &value[name]);
        self.0.get(claim).unwrap_or_else(nested)
    }

    fn texts(&self, claim: &str) -> Result<Vec<&str>, TokenError> {
        let texts = match self.find(claim) {
            Value::Null => Some(Vec::new()),
            Value::Array(all) => all.iter().map(Value::as_str).collect(),
            one => one.as_str().map(|text| vec![text]),
        };
        texts.ok_or_else(|| bad_claim(claim, "must be a text, or a list of texts"))
    }
}

fn bad_claim(claim: &str, problem: &str) -> TokenError {
    TokenError::Claim {
        claim: claim.to_owned(),
        problem: problem.to_owned(),
    }
}
