//! The certificates, password or token with which a command logs in. Secrets come only from the
//! environment, because other users can see a process's flags.

use std::path::Path;

use anyhow::Result;
use tidelog_client::ClientBuilder;

use crate::exit::Failure;

/// The environment variable behind `--certs`.
pub(super) const CERTS: &str = "TIDELOG_CERTS";

/// Adds the folder of certificates, and the token or password from the environment.
pub(super) fn with_login(builder: ClientBuilder, certs: Option<&Path>) -> Result<ClientBuilder> {
    let builder = match certs.filter(|certs| !certs.as_os_str().is_empty()) {
        Some(certs) => builder.certs(certs),
        None => builder,
    };
    let variable = |name| std::env::var(name).ok().filter(|value| !value.is_empty());
    match ["TIDELOG_TOKEN", "TIDELOG_USER", "TIDELOG_PASSWORD"].map(variable) {
        [None, None, None] => Ok(builder),
        [Some(token), _, None] => Ok(builder.token(token)),
        [None, Some(user), Some(password)] => Ok(builder.password(user, password)),
        [Some(_), _, Some(_)] => {
            Err(Failure::usage("TIDELOG_TOKEN and TIDELOG_PASSWORD are both set; unset one").into())
        }
        [None, ..] => {
            Err(Failure::usage("a login by password needs both TIDELOG_USER and TIDELOG_PASSWORD").into())
        }
    }
}
