//! The command line's login: the device authorization grant (RFC 8628).

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use jsonwebtoken::dangerous;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tidelog_types::Printable;
use tokio::time::{Instant, sleep};

use crate::application::{Application, Failure};
use crate::documents::{Discovery, lists};
use crate::http::Http;
use crate::settings::Settings;
use crate::token::is_jwt;

const GRANT: &str = "urn:ietf:params:oauth:grant-type:device_code";
const SCOPE: &str = "openid profile email";
/// The scope for which most providers give a refresh token.
const OFFLINE: &str = "offline_access";
/// The default time between two polls, and its growth when the provider asks for that.
const INTERVAL_S: u64 = 5;
const MAX_INTERVAL_S: u64 = 60;
/// Longest wait for a person.
const MAX_WAIT_S: u64 = 30 * 60;
/// Number of polls in a row that may fail to reach the provider.
const MAX_FAILURES: usize = 3;

/// A provider, and the client that is registered there for the command line.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DeviceSettings {
    pub issuer: String,
    pub client: String,
    /// Empty for the default, which asks for a refresh token if the provider lists that scope.
    pub scope: String,
    /// Empty for a public client.
    pub secret_file: PathBuf,
    /// Certificates that are trusted instead of the system's. Empty for none.
    pub ca_file: PathBuf,
}

/// A provider whose addresses are known.
pub struct DeviceFlow {
    application: Application,
    discovery: Discovery,
    scope: String,
}

/// A login that waits for its person. The public texts are printable.
pub struct DeviceCode {
    /// The page on which the person confirms the login.
    pub address: String,
    pub user_code: String,
    secret: String,
    interval_s: u64,
    deadline: Instant,
}

/// A provider's tokens. Those that are no JWTs are left out, because no broker takes them.
pub struct DeviceTokens {
    pub id_token: Option<String>,
    pub access_token: Option<String>,
    pub refresh_token: Option<String>,
}

/// The reason why the provider gave no tokens.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DeviceError {
    #[error("the identity provider refused: {0}")]
    Refused(String),
    #[error("the code was not confirmed in time")]
    Expired,
    /// A retry may succeed.
    #[error("cannot use the identity provider: {0}")]
    Unreachable(String),
}

impl DeviceFlow {
    /// Fetches the provider's discovery document.
    pub async fn open(settings: &DeviceSettings) -> Result<Self, DeviceError> {
        let provider = Settings {
            issuer: settings.issuer.clone(),
            ca_file: settings.ca_file.clone(),
            ..Settings::default()
        };
        let http = Arc::new(Http::open(Arc::new(provider)).map_err(DeviceError::Unreachable)?);
        let discovery = Discovery::fetch(&http).await.map_err(DeviceError::Unreachable)?;
        let scope = match settings.scope.as_str() {
            "" if lists(&discovery.scopes_supported, OFFLINE) => format!("{SCOPE} {OFFLINE}"),
            "" => SCOPE.to_owned(),
            chosen => chosen.to_owned(),
        };
        let application = Application::new(http, settings.client.clone(), settings.secret_file.clone());
        Ok(Self {
            application,
            discovery,
            scope,
        })
    }

    /// Asks for the code that the person confirms.
    pub async fn begin(&self) -> Result<DeviceCode, DeviceError> {
        let endpoint = self.discovery.device_authorization_endpoint.as_deref();
        let body = self.post(endpoint, &[("scope", &self.scope)]).await?;
        let text = |names: &[&str]| {
            let found = names.iter().find_map(|name| body[name].as_str());
            found.ok_or_else(|| DeviceError::Unreachable(format!("its response has no {}", names[0])))
        };
        // Entra ID's first version sends numbers as texts.
        let seconds = |name: &str| body[name].as_u64().or_else(|| body[name].as_str()?.parse().ok());
        let wait_s = seconds("expires_in").unwrap_or(MAX_WAIT_S).min(MAX_WAIT_S);
        // The last name is Google's.
        let address = text(&[
            "verification_uri_complete",
            "verification_uri",
            "verification_url",
        ])?;
        Ok(DeviceCode {
            address: Printable(address).to_string(),
            user_code: Printable(text(&["user_code"])?).to_string(),
            secret: text(&["device_code"])?.to_owned(),
            interval_s: seconds("interval").unwrap_or(INTERVAL_S),
            deadline: Instant::now() + Duration::from_secs(wait_s),
        })
    }

    /// Polls until the person has confirmed or refused the login, or the code has expired.
    pub async fn finish(&self, code: DeviceCode) -> Result<DeviceTokens, DeviceError> {
        let (mut interval_s, mut failures) = (code.interval_s.clamp(1, MAX_INTERVAL_S), 0);
        while Instant::now() < code.deadline {
            sleep(Duration::from_secs(interval_s)).await;
            let fields = [("grant_type", GRANT), ("device_code", &code.secret)];
            match self.post(self.discovery.token_endpoint.as_deref(), &fields).await {
                Ok(body) => return Ok(DeviceTokens::of(&body)),
                Err(Failure::Refused { code, .. }) if code == "authorization_pending" => failures = 0,
                Err(Failure::Refused { code, .. }) if code == "slow_down" => {
                    interval_s = MAX_INTERVAL_S.min(interval_s + INTERVAL_S);
                }
                Err(Failure::Refused { code, .. }) if code == "expired_token" => break,
                Err(Failure::Unreachable(_)) if failures < MAX_FAILURES => failures += 1,
                Err(failure) => return Err(failure.into()),
            }
        }
        Err(DeviceError::Expired)
    }

    /// Trades a refresh token for new tokens. A provider may take each refresh token only once.
    pub async fn renew(&self, refresh_token: &str) -> Result<DeviceTokens, DeviceError> {
        let endpoint = self.discovery.token_endpoint.as_deref().ok_or_else(no_endpoint)?;
        let body = self
            .application
            .refresh((&self.discovery, endpoint), refresh_token, &self.scope)
            .await?;
        Ok(DeviceTokens::of(&body))
    }

    /// Revokes a refresh token. Returns false if the provider has no way to do that.
    pub async fn revoke(&self, refresh_token: &str) -> Result<bool, DeviceError> {
        Ok(self.application.revoke(&self.discovery, refresh_token).await?)
    }

    async fn post(&self, endpoint: Option<&str>, fields: &[(&str, &str)]) -> Result<Value, Failure> {
        let endpoint = endpoint.ok_or_else(no_endpoint)?;
        self.application.post(&self.discovery, endpoint, fields).await
    }
}

fn no_endpoint() -> Failure {
    Failure::Refused {
        code: String::new(),
        cause: "it has no device flow; put a token into the file TIDELOG_TOKEN_FILE instead".to_owned(),
    }
}

impl DeviceTokens {
    fn of(body: &Value) -> Self {
        let text = |name: &str| body[name].as_str().map(str::to_owned);
        let jwt = |name: &str| text(name).filter(|token| is_jwt(token.as_bytes()));
        Self {
            id_token: jwt("id_token"),
            access_token: jwt("access_token"),
            refresh_token: text("refresh_token").filter(|token| !token.is_empty()),
        }
    }
}

impl From<Failure> for DeviceError {
    fn from(failure: Failure) -> Self {
        match failure {
            Failure::Refused { cause, .. } => Self::Refused(cause),
            Failure::Unreachable(cause) => Self::Unreachable(cause),
        }
    }
}

/// Returns the issuer and the subject of a token, without checking its signature.
pub fn holder_of(token: &str) -> [String; 2] {
    let claims: Value = dangerous::insecure_decode_claims(token).unwrap_or_default();
    ["iss", "sub"].map(|claim| claims[claim].to_string())
}

/// Returns the seconds for which a token that has just arrived lasts, without checking its
/// signature. A clock that is behind does not prolong it. `now_s` counts from 1970.
pub fn lifetime_s(token: &str, now_s: u64) -> u64 {
    let claims: Value = dangerous::insecure_decode_claims(token).unwrap_or_default();
    let time_s = |claim: &str| claims[claim].as_f64().unwrap_or_default() as u64;
    time_s("exp").saturating_sub(time_s("iat").max(now_s))
}
