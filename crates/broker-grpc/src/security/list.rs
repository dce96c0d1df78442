//! Pages of the security metadata. A page token holds the key of the previous page's last entry, so
//! changes between two pages neither repeat nor hide the entries that stay.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use prost::Message as _;
use tidelog_cluster::security::{Digest, SecurityImage, Token};
use tidelog_proto::v1;
use tidelog_types::limits::MAX_PAGE_SIZE;
use tidelog_types::{AccessKeyId, Refusal, UserName};

use super::convert::{invalid, name_or_every, rule_from, rule_to, token_to, user_to};
use crate::refusals::invalid_token;

/// Returns the requested page. Entries are so small that a full page is far below gRPC's limit.
pub(super) fn page(
    security: &SecurityImage,
    request: v1::ListSecurityRequest,
    now_ms: i64,
) -> Result<v1::ListSecurityResponse, Refusal> {
    let kind = request.kind();
    let wanted = (!request.user.is_empty())
        .then(|| name_or_every(&request.user))
        .transpose()?;
    let is_wanted = |user: Option<&UserName>| wanted.as_ref().is_none_or(|wanted| wanted.as_ref() == user);
    let is_listed = |token: &Token| is_wanted(Some(&token.user)) && token.expires_ms > now_ms;
    let cursor = Cursor::of(request.page.unwrap_or_default())?;
    let mut page = v1::ListSecurityResponse::default();
    match kind {
        v1::SecurityKind::Users => {
            let after = cursor.after(user_key)?.flatten();
            let users = security
                .users(after.as_ref())
                .filter(|(name, _)| is_wanted(Some(name)));
            (page.users, page.next_token) = cursor.fill(users, |(name, user)| {
                let summary = v1::UserSummary {
                    user: name.to_string(),
                    mechanisms: user
                        .verifiers()
                        .map(|(mechanism, _)| mechanism.to_string())
                        .collect(),
                    has_imported_password: user.imported().is_some(),
                    root_vhost: user.root_vhost().unwrap_or_default().to_owned(),
                };
                (name.as_str().into(), summary)
            });
        }
        v1::SecurityKind::Tokens => {
            let tokens = security.tokens(cursor.after(digest_key)?.as_ref());
            let tokens = tokens.filter(|(_, token)| is_listed(token));
            (page.tokens, page.next_token) = cursor.fill(tokens, |(digest, token)| {
                (digest.0.into(), token_to(digest.id(), token))
            });
        }
        v1::SecurityKind::AccessKeys => {
            let keys = security.access_keys(cursor.after(id_key)?);
            let keys = keys.filter(|(_, terms)| is_listed(terms));
            (page.access_keys, page.next_token) = cursor.fill(keys, |(id, terms)| {
                (id.to_string().into(), token_to(id.to_string(), terms))
            });
        }
        v1::SecurityKind::Rules => {
            let after = cursor.after(|key| rule_from(&v1::AccessRule::decode(key).ok()?).ok())?;
            let rules = security
                .rules(after.as_ref())
                .filter(|rule| is_wanted(rule.user.as_ref()));
            (page.rules, page.next_token) =
                cursor.fill(rules.map(rule_to), |rule| (rule.encode_to_vec(), rule));
        }
        v1::SecurityKind::Quotas => {
            let after = cursor.after(user_key)?;
            let is_after = |user| after.as_ref().is_none_or(|after| user > after.as_ref());
            let quotas = security
                .quotas()
                .filter(|(user, _)| is_after(*user) && is_wanted(*user));
            (page.quotas, page.next_token) = cursor.fill(quotas, |(user, quota)| {
                let quota = v1::UserQuota {
                    user: user_to(user),
                    produce_bytes_per_second: quota.produce_bytes_per_second,
                    fetch_bytes_per_second: quota.fetch_bytes_per_second,
                    stored_bytes: quota.stored_bytes,
                };
                (user_to(user).into(), quota)
            });
        }
        v1::SecurityKind::RevokedCertificates => {
            let revoked = security.revocations(cursor.after(digest_key)?.as_ref());
            (page.revoked_certificates, page.next_token) = cursor.fill(revoked, |(digest, expires_ms)| {
                let bytes = digest.0.to_vec().into();
                (
                    digest.0.into(),
                    v1::RevokedCertificate {
                        digest: bytes,
                        expires_ms,
                    },
                )
            });
        }
        v1::SecurityKind::Unspecified => {
            return Err(invalid("the request's `kind` field is missing or unknown")
                .with_advice("set it to a SecurityKind value, such as SECURITY_KIND_USERS"));
        }
    }
    Ok(page)
}

#[expect(
    clippy::option_option,
    reason = "the inner None is the key of the default quota"
)]
fn user_key(key: &[u8]) -> Option<Option<UserName>> {
    name_or_every(str::from_utf8(key).ok()?).ok()
}

fn id_key(key: &[u8]) -> Option<AccessKeyId> {
    str::from_utf8(key).ok()?.parse().ok()
}

fn digest_key(key: &[u8]) -> Option<Digest> {
    key.try_into().ok().map(Digest)
}

/// The start and size of a page.
struct Cursor {
    /// Empty for the first page.
    key: Vec<u8>,
    size: usize,
}

impl Cursor {
    fn of(request: v1::PageRequest) -> Result<Self, Refusal> {
        let size = match request.size {
            0 => MAX_PAGE_SIZE,
            size => size.min(MAX_PAGE_SIZE),
        };
        Ok(Self {
            key: URL_SAFE_NO_PAD
                .decode(request.token)
                .map_err(|_| invalid_token())?,
            size: size as usize,
        })
    }

    /// Parses the key after which the page starts.
    fn after<K>(&self, parse: impl FnOnce(&[u8]) -> Option<K>) -> Result<Option<K>, Refusal> {
        let parsed = (!self.key.is_empty()).then(|| parse(&self.key).ok_or_else(invalid_token));
        parsed.transpose()
    }

    /// Returns a page of messages and the next token. `encode` gives an entry's key and message.
    fn fill<E, M>(
        &self,
        mut entries: impl Iterator<Item = E>,
        encode: impl Fn(E) -> (Vec<u8>, M),
    ) -> (Vec<M>, String) {
        let (keys, messages): (Vec<_>, Vec<_>) = entries.by_ref().take(self.size).map(encode).unzip();
        let last = keys.last().filter(|_| entries.next().is_some());
        (messages, last.map_or_default(|key| URL_SAFE_NO_PAD.encode(key)))
    }
}
