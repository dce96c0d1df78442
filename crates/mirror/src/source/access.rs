//! The TLS and the login for a source, from a Kafka client's properties.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context as _, Result, bail, ensure};
use regex::Regex;
use tidelog_tls::ClientCerts;

const JAAS: &str = "sasl.jaas.config";

/// The way into a source. The default has neither TLS nor a login.
#[derive(Default)]
pub struct Access {
    pub(super) certs: Option<Arc<ClientCerts>>,
    /// The mechanism's name, with its secret.
    pub(super) login: Option<(String, Secret)>,
}

pub(super) enum Secret {
    Password {
        user: String,
        password: String,
    },
    /// The file is read again for each login.
    TokenFile(PathBuf),
}

impl Access {
    /// Reads the properties of a Java client or of librdkafka. `certs` is a folder for TLS.
    pub fn new(properties: &str, certs: Option<&Path>) -> Result<Self> {
        let all = parse(properties);
        let get = |name: &str| all.get(name).map(String::as_str);
        let protocol = get("security.protocol")
            .unwrap_or("PLAINTEXT")
            .to_ascii_uppercase();
        let known = ["PLAINTEXT", "SSL", "SASL_PLAINTEXT", "SASL_SSL"];
        ensure!(
            known.contains(&&*protocol),
            "security.protocol is not valid; use one of {}",
            known.join(", ")
        );
        ensure!(
            certs.is_some() || !protocol.ends_with("SSL"),
            "security.protocol requires TLS, but the ssl.* properties are not read; give --from-certs a folder with \
             ca.crt, and with tls.crt and tls.key if the source requires a certificate"
        );
        let certs = certs.map(ClientCerts::load).transpose()?.map(Arc::new);
        if !protocol.starts_with("SASL") {
            return Ok(Self { certs, login: None });
        }
        let mechanism = get("sasl.mechanism")
            .or_else(|| get("sasl.mechanisms"))
            .unwrap_or("GSSAPI");
        let option = |name: &str| {
            let own = get(&format!("sasl.{name}")).map(str::to_owned);
            own.or_else(|| jaas_option(get(JAAS)?, name))
                .with_context(|| format!("the login has no {name}; set sasl.jaas.config, or sasl.{name}"))
        };
        let secret = match mechanism {
            "PLAIN" | "SCRAM-SHA-256" | "SCRAM-SHA-512" => Secret::Password {
                user: option("username")?,
                password: option("password")?,
            },
            "OAUTHBEARER" => {
                let path =
                    get("sasl.oauthbearer.token.endpoint.url").and_then(|url| url.strip_prefix("file:"));
                let advice =
                    "OAUTHBEARER needs a token file; set sasl.oauthbearer.token.endpoint.url=file:///PATH";
                Secret::TokenFile(path.context(advice)?.into())
            }
            _ => bail!(
                "the mirror cannot log in with {mechanism}; use a listener with PLAIN, SCRAM, OAUTHBEARER or certificates"
            ),
        };
        Ok(Self {
            certs,
            login: Some((mechanism.to_owned(), secret)),
        })
    }
}

fn parse(text: &str) -> BTreeMap<String, String> {
    let (mut all, mut whole) = (BTreeMap::new(), String::new());
    for line in text
        .trim_start_matches('\u{feff}')
        .lines()
        .map(str::trim)
        .chain([""])
    {
        if whole.is_empty() && line.starts_with(['#', '!']) {
            continue;
        }
        whole.push_str(line);
        if (line.len() - line.trim_end_matches('\\').len()) % 2 == 1 {
            whole.pop();
        } else if let Some((name, value)) = std::mem::take(&mut whole).split_once(['=', ':', ' ', '\t']) {
            let value = value.trim_start();
            let value = value.strip_prefix(['=', ':']).unwrap_or(value).trim();
            // Only Java has escapes, and only Java has this property.
            all.insert(
                name.to_owned(),
                if name == JAAS {
                    unescaped(value)
                } else {
                    value.to_owned()
                },
            );
        }
    }
    all
}

fn unescaped(text: &str) -> String {
    let mut all = text.chars();
    let next = || match (all.next()?, all.as_str().get(1..5)) {
        ('\\', Some(digits)) if all.as_str().starts_with('u') => {
            all.nth(4);
            char::from_u32(u32::from_str_radix(digits, 16).ok()?)
        }
        ('\\', _) => all.next(),
        (one, _) => Some(one),
    };
    std::iter::from_fn(next).collect()
}

fn jaas_option(config: &str, name: &str) -> Option<String> {
    let pattern = format!(r#"\s{name}\s*=\s*(?:"((?:\\.|[^"\\])*)"|'((?:\\.|[^'\\])*)'|([^\s;]+))"#);
    let found = Regex::new(&pattern).ok()?.captures(config)?;
    found
        .iter()
        .skip(1)
        .flatten()
        .next()
        .map(|value| unescaped(value.as_str()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn login_comes_from_java_and_from_librdkafka() {
        let java = "\u{feff}# ours\r\nsecurity.protocol = SASL_PLAINTEXT\r\nsasl.mechanism=PLAIN\r\n\
                    sasl.jaas.config=a.PlainLoginModule required \\\r\n  username='ada' \\\r\n  password=\"a b=c\";";
        let native =
            "security.protocol=sasl_plaintext\nsasl.mechanisms=PLAIN\nsasl.username=ada\nsasl.password=a b=c";
        for text in [java, native] {
            let login = Access::new(text, None).unwrap().login;
            assert!(
                matches!(login, Some((_, Secret::Password { user, password })) if user == "ada" && password == "a b=c")
            );
        }
    }

    #[test]
    fn password_never_goes_out_without_the_tls_that_was_asked_for() {
        let error = Access::new("security.protocol=SASL_SSL", None).err().unwrap();
        assert!(error.to_string().contains("--from-certs"));
    }
}
