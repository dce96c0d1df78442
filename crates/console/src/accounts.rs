//! The users with their credentials and rules, as one login may see them.

use std::collections::BTreeMap;

use tidelog_client::admin::v1::TokenSummary;
use tidelog_client::{Admin, ErrorCode, ErrorKind, Result};
use tidelog_toolkit::admin::{AclRule, AdminExt as _, non_empty};

/// The `user` of a rule for every user, and of the default quota.
pub(crate) const EVERY_USER: &str = "*";

/// Every name that is a user or has a rule, with [`EVERY_USER`] among them.
pub(crate) struct Accounts(pub(crate) BTreeMap<String, Account>);

#[derive(Default)]
pub(crate) struct Account {
    /// False for a name that only rules use.
    pub(crate) exists: bool,
    /// The SCRAM mechanisms for which the user has a password.
    pub(crate) mechanisms: Vec<String>,
    pub(crate) has_imported_password: bool,
    pub(crate) root_vhost: Option<String>,
    pub(crate) tokens: Vec<TokenSummary>,
    pub(crate) access_keys: Vec<TokenSummary>,
    pub(crate) rules: Vec<AclRule>,
}

impl Accounts {
    pub(crate) async fn fetch(admin: &Admin) -> Result<Self> {
        // This call goes first, so that a missing right is logged as one refusal.
        let users = admin.tools().list_users().await?;
        let access_keys = async {
            match admin.tools().list_access_keys(None).await {
                // An older broker does not know this kind of list.
                Err(error)
                    if error.kind() == ErrorKind::Unsupported
                        || error.code() == Some(ErrorCode::InvalidRequest) =>
                {
                    Ok(Vec::new())
                }
                result => result,
            }
        };
        let (tokens, access_keys, rules) = tokio::try_join!(
            admin.tools().list_tokens(None),
            access_keys,
            admin.tools().list_acls(None)
        )?;
        let mut all = BTreeMap::<String, Account>::new();
        for user in users {
            let account = all.entry(user.user).or_default();
            (account.exists, account.mechanisms) = (true, user.mechanisms);
            (account.has_imported_password, account.root_vhost) =
                (user.has_imported_password, non_empty(user.root_vhost));
        }
        for token in tokens {
            all.entry(token.user.clone()).or_default().tokens.push(token);
        }
        for key in access_keys {
            all.entry(key.user.clone()).or_default().access_keys.push(key);
        }
        for rule in rules {
            all.entry(rule.user.clone()).or_default().rules.push(rule);
        }
        Ok(Self(all))
    }
}
