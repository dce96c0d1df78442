//! The certificates, password or token with which a command logs in. Secrets come only from the
//! environment or from a saved login, because other users can see a process's flags.

use std::path::Path;

use anyhow::Result;
use tidelog_client::client::ClientBuilder;

use super::saved_login::{LoginFile, SavedLogin, authority_of};
use crate::exit::Failure;

/// The environment variable behind `--certs`.
pub(super) const CERTS: &str = "TIDELOG_CERTS";

/// The invisible character with which editors on Windows begin a file.
pub(crate) const BYTE_ORDER_MARK: char = '\u{feff}';

/// Returns the reason why commands would not use a saved login, if there is one.
pub(super) fn obstacle_to_saved(certs: Option<&Path>) -> Option<String> {
    let is_set = |name: &&str| std::env::var_os(name).is_some_and(|value| !value.is_empty());
    let variables = [
        "TIDELOG_TOKEN_FILE",
        "TIDELOG_TOKEN",
        "TIDELOG_USER",
        "TIDELOG_PASSWORD",
    ];
    if let Some(name) = variables.into_iter().find(is_set) {
        return Some(format!(
            "{name} is set, and commands would use that instead; unset it"
        ));
    }
    match certs.filter(|certs| !certs.as_os_str().is_empty()) {
        None => Some("single sign-on needs TLS; pass --certs with a folder that has ca.crt".to_owned()),
        Some(certs) if certs.join("tls.crt").exists() => Some(format!(
            "{} has a certificate, and commands would use that instead; pass a folder with only ca.crt",
            certs.display()
        )),
        Some(_) => None,
    }
}

/// Adds the folder of certificates, and the token or password from the environment. Without any of
/// these credentials, it adds the login that is saved for `bootstrap`. A caller that may give up
/// soon must not renew that login, because the old refresh token could be used up and the new one
/// lost.
pub(super) fn with_login(
    builder: ClientBuilder,
    certs: Option<&Path>,
    bootstrap: &str,
    may_renew: bool,
) -> Result<ClientBuilder> {
    let builder = match certs.filter(|certs| !certs.as_os_str().is_empty()) {
        Some(certs) => builder.certs(certs),
        None => builder,
    };
    if obstacle_to_saved(certs).is_none()
        && let Some(saved) = LoginFile::of(bootstrap).filter(LoginFile::exists)
        && let SavedLogin {
            session: Some(session),
            authority,
            ..
        } = saved.read()?
    {
        if authority != authority_of(certs) {
            crate::report!(
                "tidelog: warning: the login that is saved for these addresses is not used, because it was \
                 made with another ca.crt; run `tidelog login`"
            );
            return Ok(builder);
        }
        return Ok(if may_renew {
            builder.token_with(move || saved.clone().token_like(session.token.clone()))
        } else {
            builder.token(session.token)
        });
    }
    let variable = |name: &str| std::env::var(name).ok().filter(|value| !value.is_empty());
    if let Some(path) = std::env::var_os("TIDELOG_TOKEN_FILE").filter(|path| !path.is_empty()) {
        return match ["TIDELOG_TOKEN", "TIDELOG_PASSWORD"]
            .into_iter()
            .find(|name| variable(name).is_some())
        {
            Some(other) => {
                Err(Failure::usage(format!("TIDELOG_TOKEN_FILE and {other} are both set; unset one")).into())
            }
            None => Ok(builder.token_file(path)),
        };
    }
    match ["TIDELOG_TOKEN", "TIDELOG_USER", "TIDELOG_PASSWORD"].map(variable) {
        [None, None, None] => Ok(builder),
        [Some(token), _, None] => Ok(builder.token(token.trim_start_matches(BYTE_ORDER_MARK))),
        [None, Some(user), Some(password)] => {
            if password.starts_with(BYTE_ORDER_MARK) {
                crate::report!(
                    "tidelog: warning: TIDELOG_PASSWORD begins with a byte order mark (U+FEFF), which is \
                     sent as part of the password; remove the mark if the login fails"
                );
            }
            Ok(builder.password(user.trim(), password))
        }
        [Some(_), _, Some(_)] => {
            Err(Failure::usage("TIDELOG_TOKEN and TIDELOG_PASSWORD are both set; unset one").into())
        }
        [None, ..] => {
            Err(Failure::usage("password login requires both TIDELOG_USER and TIDELOG_PASSWORD").into())
        }
    }
}
