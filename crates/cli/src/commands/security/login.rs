//! `tidelog login` and `tidelog logout`

use std::path::PathBuf;

use anyhow::{Context, Result, anyhow};
use clap::Args;
use tidelog_oidc::{DeviceFlow, DeviceSettings, DeviceTokens};
use tidelog_toolkit::admin::{AdminExt as _, non_empty};

use crate::args::{ConnectFlags, LoginFile, SavedLogin, Session, TokenKind};
use crate::commands::with_cluster;
use crate::exit::{Exit, Failure};
use crate::report;

/// Flags of `tidelog login`.
#[derive(Debug, Args)]
pub(crate) struct LoginFlags {
    /// The identity provider, as the brokers name it [default: that of this cluster's last login]
    #[arg(long, value_name = "URL", requires = "client")]
    issuer: Option<String>,
    /// The provider's client for the device flow
    #[arg(long, value_name = "ID", requires = "issuer")]
    client: Option<String>,
    /// Scopes, with spaces between them [default: openid profile email, and offline_access if
    /// offered]
    #[arg(long, value_name = "SCOPES", requires = "issuer")]
    scope: Option<String>,
    /// File with the client's secret, if it has one
    #[arg(long, value_name = "FILE", requires = "issuer")]
    secret_file: Option<PathBuf>,
    /// Certificates by which the provider is trusted, instead of the system's
    #[arg(long, value_name = "FILE", requires = "issuer")]
    issuer_ca: Option<PathBuf>,
    #[command(flatten)]
    connect: ConnectFlags,
}

/// Flags of `tidelog logout`.
#[derive(Debug, Args)]
pub(crate) struct LogoutFlags {
    #[command(flatten)]
    connect: ConnectFlags,
}

/// Runs `tidelog login`.
pub(crate) fn run_login(flags: &LoginFlags) -> Result<()> {
    flags.connect.check_saved_login()?;
    let file = flags.connect.login_file()?;
    let provider = flags.provider(file.read()?.provider)?;
    run(log_in(&flags.connect, &file, provider))
}

/// Runs `tidelog logout`.
pub(crate) fn run_logout(flags: &LogoutFlags) -> Result<()> {
    run(log_out(&flags.connect.login_file()?))
}

fn run(work: impl Future<Output = Result<()>>) -> Result<()> {
    with_cluster(|signalled| async move {
        let done = signalled.run_until_cancelled(work).await;
        done.ok_or_else(|| {
            Failure::new(
                Exit::Interrupted,
                "interrupted while waiting for the identity provider",
            )
        })?
    })
}

impl LoginFlags {
    fn provider(&self, last: DeviceSettings) -> Result<DeviceSettings> {
        let Some((issuer, client)) = self.issuer.clone().zip(self.client.clone()) else {
            let text = "the first login to a cluster needs --issuer and --client; ask its operator for them";
            return Ok(Some(last)
                .filter(|last| !last.issuer.is_empty())
                .ok_or_else(|| Failure::usage(text))?);
        };
        // Later commands run in other folders.
        let whole = |path: Option<&PathBuf>| path.map_or_else(|| Ok(PathBuf::new()), std::path::absolute);
        Ok(DeviceSettings {
            issuer,
            client,
            scope: self.scope.clone().unwrap_or_default(),
            secret_file: whole(self.secret_file.as_ref())?,
            ca_file: whole(self.issuer_ca.as_ref())?,
        })
    }
}

async fn log_in(connect: &ConnectFlags, file: &LoginFile, provider: DeviceSettings) -> Result<()> {
    let flow = DeviceFlow::open(&provider).await?;
    let code = flow.begin().await?;
    report!(
        "open {} in a browser, and confirm the code {}",
        code.address,
        code.user_code
    );
    let tokens = flow.finish(code).await?;
    let (session, user) = accepted(connect, &tokens).await?;
    if session.refresh_token.is_none() {
        report!(
            "warning: the provider gave no refresh token, so this login ends with its first token; allow \
             refresh tokens for this client, or add offline_access to --scope"
        );
    }
    // The last login is not revoked, because some providers would end the new one with it.
    let login = SavedLogin {
        provider,
        session: Some(session),
        authority: connect.authority(),
    };
    file.write(&login, &file.lock().await?)?;
    report!("logged in as {user}");
    Ok(())
}

/// Returns the token that the cluster takes, and its user. The ID token is shown first, because the
/// access token may be meant for another service.
async fn accepted(connect: &ConnectFlags, tokens: &DeviceTokens) -> Result<(Session, String)> {
    let mut last = None;
    for session in [TokenKind::Id, TokenKind::Access]
        .into_iter()
        .filter_map(|kind| Session::new(kind, tokens))
    {
        let builder = connect.builder().await?.token(&session.token);
        match async {
            builder
                .connect()
                .await?
                .admin()
                .tools()
                .own_rights(None, None)
                .await
        }
        .await
        {
            Ok(rights) => {
                let user = non_empty(rights.user).context("the cluster has no logins, so none was saved")?;
                return Ok((session, user));
            }
            Err(error) if error.is_denied() => {
                if let Some(first) = last.replace(error) {
                    report!(
                        "the cluster refuses the ID token ({}), and then the access token:",
                        first.message()
                    );
                }
            }
            Err(error) => return Err(error.into()),
        }
    }
    Err(last.map_or_else(
        || anyhow!("the provider sent no signed token; add openid to --scope"),
        Into::into,
    ))
}

async fn log_out(file: &LoginFile) -> Result<()> {
    if file.read()?.session.is_none() {
        report!("no login is saved for this cluster");
        return Ok(());
    }
    let lock = file.lock().await?;
    let mut login = file.read()?;
    let ended = login.session.take();
    file.write(&login, &lock)?;
    drop(lock);
    if let Some(token) = ended.and_then(|session| session.refresh_token) {
        let revoked = async { DeviceFlow::open(&login.provider).await?.revoke(&token).await };
        if !revoked
            .await
            .context("the login was removed from this host, but was not revoked")?
        {
            report!("warning: the provider cannot revoke a login, so it was only removed from this host");
        }
    }
    report!("logged out");
    Ok(())
}
