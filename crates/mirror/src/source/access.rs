//! The TLS and the login for a source, from a Kafka client's properties.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context as _, Result, bail, ensure};
use java_properties::PropertiesIter;
use regex::Regex;
use tidelog_tls::{ClientCerts, HostCheck, Identity};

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
        let all = parse(properties)?;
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
            "security.protocol requires TLS, but key stores are not read; give --from-certs a folder with \
             ca.crt, and with tls.crt and tls.key if the source requires a certificate"
        );
        let hosts = match get("ssl.endpoint.identification.algorithm") {
            Some("" | "none") => HostCheck::None,
            _ => HostCheck::OrCommonName,
        };
        let load = |folder| ClientCerts::load_for(folder, Identity::Shown, hosts);
        let certs = certs.map(load).transpose()?.map(Arc::new);
        if !protocol.starts_with("SASL") {
            if let Some(name) = all.keys().find(|name| name.starts_with("sasl.")) {
                bail!(
                    "{name} would go unused; set security.protocol to SASL_SSL or SASL_PLAINTEXT, or remove it"
                );
            }
            return Ok(Self { certs, login: None });
        }
        let jaas = get(JAAS).unwrap_or_default();
        ensure!(
            !(jaas.contains("${") && all.contains_key("config.providers"))
                && jaas_option(jaas, "tokenauth").is_none(),
            "the mirror knows neither config providers nor delegation tokens; give it a user's name and password"
        );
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

fn parse(text: &str) -> Result<BTreeMap<String, String>> {
    let (text, mut all) = (text.trim_start_matches('\u{feff}'), BTreeMap::new());
    PropertiesIter::new_with_encoding(text.as_bytes(), encoding_rs::UTF_8)
        .read_into(|name, value| drop(all.insert(name, value.trim().to_owned())))
        .context("the properties are malformed")?;
    // Only librdkafka has these, and its files have no escapes.
    let raw = text.split(['\r', '\n']).filter_map(|line| line.split_once('='));
    let own = raw.filter(|(name, _)| ["sasl.username", "sasl.password"].contains(&name.trim()));
    all.extend(own.map(|(name, value)| (name.trim().to_owned(), value.trim().to_owned())));
    Ok(all)
}

/// Returns an option of a login module. Comments and the values of other options are passed over.
fn jaas_option(config: &str, name: &str) -> Option<String> {
    let value = r#"(?:"((?:\\.|[^"\\])*)"|'((?:\\.|[^'\\])*)'|([^\s;/]+))"#;
    let pattern = Regex::new(&format!(r"(?s:/\*.*?\*/)|//.*|([\w.-]+)\s*=\s*{value}")).ok()?;
    let options = pattern.captures_iter(config);
    let found = options
        .filter(|found| found.get(1).is_some_and(|key| key.as_str() == name))
        .last()?;
    let value = found.iter().skip(2).flatten().next()?.as_str();
    Some(Regex::new(r"\\(.)").ok()?.replace_all(value, "$1").into_owned())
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
        let odd = "security.protocol=SASL_PLAINTEXT\rsasl.mechanism=PLAIN\rsasl.jaas.config=a.Plain required \\\r  \
                   /* password=\"old\" */ note=\" username=eve \" username=\"a\\\r  da\" password=\"a b\\u003dc\"; // username=bob";
        for text in [java, native, odd] {
            let login = Access::new(text, None).unwrap().login;
            assert!(
                matches!(login, Some((_, Secret::Password { user, password })) if user == "ada" && password == "a b=c")
            );
        }
    }

    #[test]
    fn login_that_would_go_unused_is_refused() {
        let error = Access::new("sasl.mechanism=PLAIN", None).err().unwrap();
        assert!(error.to_string().contains("security.protocol"));
        for more in [
            "a required tokenauth=true;",
            "a required password=\"${env:X}\";\nconfig.providers=env",
        ] {
            let text = format!("security.protocol=SASL_PLAINTEXT\nsasl.jaas.config={more}");
            assert!(
                Access::new(&text, None)
                    .err()
                    .unwrap()
                    .to_string()
                    .contains("neither")
            );
        }
    }

    #[test]
    fn password_never_goes_out_without_the_tls_that_was_asked_for() {
        let error = Access::new("security.protocol=SASL_SSL", None).err().unwrap();
        assert!(error.to_string().contains("--from-certs"));
    }
}
