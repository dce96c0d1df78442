//! Settings that are refused, because they admit strangers or give a person a second name.

use std::collections::BTreeMap;

use tidelog_types::advice::Explanation;

use crate::texts::Texts;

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
pub(crate) fn faults(
    issuer: &str,
    required_claims: &BTreeMap<String, Texts>,
    user_claim: &Texts,
) -> Vec<Explanation> {
    let mut found = Vec::new();
    if let Some((_, claim)) = PUBLIC_ISSUERS.iter().find(|(public, _)| *public == issuer)
        && required_claims
            .iter()
            .all(|(name, values)| values.contains("*") || !names_an_account(name))
    {
        found.push(Explanation::new(
            format!("any account of {issuer} could log in, and get the rules for '*'"),
            format!("set required_claims in [[security.oidc]], such as {{ {claim} = \"YOURS\" }}"),
        ));
    }
    let claims: Vec<_> = user_claim.iter().collect();
    let earlier = claims.split_last().map_or(&[][..], |(_, earlier)| earlier);
    if let Some(claim) = earlier.iter().find(|claim| OPTIONAL_CLAIMS.contains(claim)) {
        found.push(Explanation::new(
            format!("a person at {issuer} can leave {claim} out of a token, and so get a second user name that a deny for the first leaves open"),
            "set user_claim in [[security.oidc]] to a single claim",
        ));
    }
    found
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
