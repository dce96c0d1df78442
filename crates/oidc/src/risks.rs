//! Settings that would let in more than their operator is likely to expect.

use tidelog_types::advice::Explanation;

use crate::documents::{Discovery, lists};
use crate::settings::Settings;

/// The issuers at which any stranger can get a token for any audience or application, each with the
/// claim that names an organization or an account. The last is that of Microsoft's personal
/// accounts.
const PUBLIC_ISSUERS: [(&str, &str); 4] = [
    ("https://accounts.google.com", "hd"),
    (
        "https://token.actions.githubusercontent.com",
        "repository_owner_id",
    ),
    ("https://gitlab.com", "namespace_id"),
    (
        "https://login.microsoftonline.com/9188040d-6c67-4c5b-b112-36a304b66dad/v2.0",
        "oid",
    ),
];

/// The claims that a token has only if its holder asks for the scope `profile` or `email`.
const OPTIONAL_CLAIMS: [&str; 6] = [
    "preferred_username",
    "name",
    "nickname",
    "email",
    "oid",
    "unique_name",
];

/// Returns the reasons for which a provider's settings are refused.
pub(crate) fn faults(settings: &Settings) -> Vec<Explanation> {
    let (issuer, mut found) = (&settings.issuer, Vec::new());
    if let Some((_, claim)) = PUBLIC_ISSUERS.iter().find(|(public, _)| public == issuer)
        && settings
            .required_claims
            .iter()
            .all(|(name, values)| values.contains("*") || !names_an_account(name))
    {
        found.push(Explanation::new(
            format!("any account of {issuer} could log in, and get the rules for '*'"),
            format!("set required_claims in [[security.oidc]], such as {{ {claim} = \"YOURS\" }}"),
        ));
    }
    let claims: Vec<_> = settings.user_claim.iter().collect();
    let earlier = claims.split_last().map_or(&[][..], |(_, earlier)| earlier);
    if let Some(claim) = earlier.iter().find(|claim| OPTIONAL_CLAIMS.contains(claim)) {
        found.push(Explanation::new(
            format!("a person at {issuer} can leave {claim} out of a token, and so get a second user name that a deny for the first leaves open"),
            "set user_claim in [[security.oidc]] to a single claim",
        ));
    }
    found
}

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

/// False for a claim that a stranger's token can have too, such as `email_verified` or `ref`.
fn names_an_account(claim: &str) -> bool {
    let starts = [
        "repository_owner",
        "repository_id",
        "namespace_",
        "project_",
        "user_",
        "actor",
        "enterprise",
    ];
    [
        "hd",
        "email",
        "sub",
        "oid",
        "repository",
        "workflow_ref",
        "job_workflow_ref",
    ]
    .contains(&claim)
        || starts.iter().any(|start| claim.starts_with(start))
}

/// True if users are named by a `sub` that differs between the accepted applications.
pub(crate) fn names_by_application(settings: &Settings, discovery: &Discovery) -> bool {
    let types = &discovery.subject_types_supported;
    let mut applications = settings.audience.iter().chain([settings.console_client.as_str()]);
    let first = applications.next();
    lists(types, "pairwise")
        && !lists(types, "public")
        && settings.user_claim.iter().next() == Some("sub")
        && applications.any(|other| !other.is_empty() && Some(other) != first)
}
