//! Settings that would let in more than their operator is likely to expect.

use tidelog_types::advice::Explanation;

use crate::documents::{Discovery, lists};
use crate::settings::Settings;

/// Returns the risk that a provider gives one person a name for each application.
pub(crate) fn several_names(settings: &Settings) -> Explanation {
    Explanation::new(
        format!(
            "{} gives one person several user names, so a deny for one name leaves the others open",
            settings.issuer
        ),
        "set user_claim in [[security.oidc]] to a claim that is equal in all tokens: \"oid\" at Entra ID, \
         [\"uid\", \"sub\"] at Okta",
    )
}

/// Returns the risk that tokens have had the claim `other`, but never the one of `groups_claim`.
pub(crate) fn unseen_groups(settings: &Settings, other: &str) -> Explanation {
    let (issuer, claim) = (&settings.issuer, &settings.groups_claim);
    Explanation::new(
        format!(
            "tokens of {issuer} have the claim {other}, but none had {claim}, so no deny for a team applies"
        ),
        "check groups_claim in [[security.oidc]] at each broker",
    )
}

/// True if users are named by a `sub` that differs between the accepted applications.
pub(crate) fn names_by_application(settings: &Settings, discovery: &Discovery) -> bool {
    let types = &discovery.subject_types_supported;
    lists(types, "pairwise")
        && !lists(types, "public")
        && settings.user_claim.iter().next() == Some("sub")
        && has_several_applications(settings)
}

pub(crate) fn has_several_applications(settings: &Settings) -> bool {
    let mut applications = settings.audience.iter().chain([settings.console_client.as_str()]);
    let first = applications.next();
    applications.any(|other| !other.is_empty() && Some(other) != first)
}
