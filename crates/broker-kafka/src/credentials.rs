//! DescribeUserScramCredentials and AlterUserScramCredentials (KIP-554).
//!
//! For Kafka, a user is its credentials. A Tidelog user without a password is therefore not shown
//! here, and deleting a user's last credential keeps the user with its tokens and rules.

use std::collections::{BTreeMap, BTreeSet};

use tidelog_broker::service::login::credentials::verifier_of_salted;
use tidelog_broker::service::security::Scope;
use tidelog_cluster::security::{Edit, Mechanism, SecurityImage, User};
use tidelog_kafka::StrBytes;
use tidelog_kafka::messages::alter_user_scram_credentials_request::{
    ScramCredentialDeletion, ScramCredentialUpsertion,
};
use tidelog_kafka::messages::alter_user_scram_credentials_response::AlterUserScramCredentialsResult;
use tidelog_kafka::messages::describe_user_scram_credentials_response::{
    CredentialInfo, DescribeUserScramCredentialsResult,
};
use tidelog_kafka::messages::{
    AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse, DescribeUserScramCredentialsRequest,
    DescribeUserScramCredentialsResponse,
};
use tidelog_types::{ErrorCode, Refusal, UserName};

use crate::call::Call;
use crate::convert::text;
use crate::draft::Draft;

pub(crate) async fn describe(
    call: Call,
    request: DescribeUserScramCredentialsRequest,
) -> DescribeUserScramCredentialsResponse {
    let mut mentions: BTreeMap<StrBytes, usize> = BTreeMap::new();
    for user in request.users.into_iter().flatten() {
        *mentions.entry(user.name).or_default() += 1;
    }
    let result = |name: StrBytes, user: Result<&User, Refusal>| {
        let (code, message) = call.outcome(&user);
        let verifiers = user.into_iter().flat_map(User::verifiers);
        let infos = verifiers.map(|(mechanism, verifier)| {
            CredentialInfo::default()
                .with_mechanism(mechanism.code())
                .with_iterations(verifier.iterations.cast_signed())
        });
        DescribeUserScramCredentialsResult::default()
            .with_user(name)
            .with_error_code(code)
            .with_error_message(message)
            .with_credential_infos(infos.collect())
    };
    let security = call.api.security.view(&call.caller, Scope::Access);
    let (code, message) = call.outcome(&security);
    let results = match &security {
        Ok(security) if mentions.is_empty() => {
            let users = security.users(None).filter(|(_, user)| has_password(user));
            users
                .map(|(name, user)| result(text(name.as_str()), Ok(user)))
                .collect()
        }
        _ => {
            let (mut draft, mut results) = (Draft::of(&call), Vec::new());
            for (name, count) in mentions {
                let security = security.as_ref().map_err(Refusal::clone);
                let user = security.and_then(|security| find(security, &name, count));
                draft.push(&mut results, result(name, user)).await;
            }
            results
        }
    };
    DescribeUserScramCredentialsResponse::default()
        .with_error_code(code)
        .with_error_message(message)
        .with_results(results)
}

fn has_password(user: &User) -> bool {
    user.verifiers().next().is_some()
}

fn find<'a>(security: &'a SecurityImage, name: &str, mentions: usize) -> Result<&'a User, Refusal> {
    if mentions > 1 {
        let text = "the request lists this user more than once";
        return Err(Refusal::new(ErrorCode::DuplicateResource, text));
    }
    let user = name.parse().ok().and_then(|name| security.user(&name));
    let missing = || Refusal::new(ErrorCode::ResourceNotFound, "this user has no SCRAM credential");
    user.filter(|user| has_password(user)).ok_or_else(missing)
}

/// The changes that one request has for one user.
#[derive(Default)]
struct UserChanges {
    deletions: Vec<ScramCredentialDeletion>,
    upsertions: Vec<ScramCredentialUpsertion>,
}

/// Each user's changes succeed or fail together.
pub(crate) async fn alter(
    call: Call,
    request: AlterUserScramCredentialsRequest,
) -> AlterUserScramCredentialsResponse {
    let mut users: BTreeMap<StrBytes, UserChanges> = BTreeMap::new();
    for deletion in request.deletions {
        users
            .entry(deletion.name.clone())
            .or_default()
            .deletions
            .push(deletion);
    }
    for upsertion in request.upsertions {
        users
            .entry(upsertion.name.clone())
            .or_default()
            .upsertions
            .push(upsertion);
    }
    let prepared = async {
        let editor = call.api.security.editor(&call.caller, &[Scope::Access])?;
        Ok::<_, Refusal>((editor, editor.latest().await?))
    };
    let outcomes = match prepared.await {
        Ok((editor, security)) => {
            let groups = users
                .iter()
                .map(|(name, changes)| edits(&security, name, changes));
            editor.apply_each(groups.collect(), false).await
        }
        Err(refusal) => vec![Err(refusal); users.len()],
    };
    let results = users.into_keys().zip(outcomes).map(|(name, outcome)| {
        let (code, message) = call.outcome(&outcome);
        AlterUserScramCredentialsResult::default()
            .with_user(name)
            .with_error_code(code)
            .with_error_message(message)
    });
    AlterUserScramCredentialsResponse::default().with_results(results.collect())
}

fn edits(security: &SecurityImage, name: &str, changes: &UserChanges) -> Result<Vec<Edit>, Refusal> {
    let unacceptable = |text: String| Refusal::new(ErrorCode::UnacceptableCredential, text);
    let name = UserName::local(name).map_err(|error| unacceptable(error.to_string()))?;
    let mut seen = BTreeSet::new();
    let is_mixed = !changes.deletions.is_empty() && !changes.upsertions.is_empty();
    let mut mechanism_once = |code: i8| {
        let Some(mechanism) = Mechanism::from_code(code.into()) else {
            let text = format!("unknown SCRAM mechanism {code}: use SCRAM-SHA-256 or SCRAM-SHA-512");
            return Err(Refusal::new(ErrorCode::UnsupportedSaslMechanism, text));
        };
        if is_mixed || !seen.insert(mechanism) {
            let text = format!("the request alters the credentials of user {name} twice");
            return Err(
                Refusal::new(ErrorCode::DuplicateResource, text).with_advice("send separate requests")
            );
        }
        Ok(mechanism)
    };
    let mut edits = Vec::new();
    for deletion in &changes.deletions {
        let mechanism = mechanism_once(deletion.mechanism)?;
        if security
            .user(&name)
            .and_then(|user| user.verifier(mechanism))
            .is_none()
        {
            let text = format!("user {name} has no {mechanism} credential to delete");
            return Err(Refusal::new(ErrorCode::ResourceNotFound, text));
        }
        edits.push(Edit::RemoveVerifier(name.clone(), mechanism));
    }
    for upsertion in &changes.upsertions {
        let mechanism = mechanism_once(upsertion.mechanism)?;
        let (salted, bytes) = (&upsertion.salted_password, mechanism.key_bytes());
        if salted.len() != bytes {
            return Err(unacceptable(format!(
                "the salted password for {mechanism} must be {bytes} bytes long"
            )));
        }
        let iterations = u32::try_from(upsertion.iterations).unwrap_or(0);
        let verifier = verifier_of_salted(mechanism, salted, &upsertion.salt, iterations);
        edits.push(Edit::SetVerifier(name.clone(), mechanism, verifier));
    }
    // The other mechanism would still accept the replaced password.
    let known = |mechanism| {
        security
            .user(&name)
            .is_some_and(|user| user.verifier(mechanism).is_some())
    };
    if !changes.upsertions.is_empty() && seen.iter().copied().any(known) {
        let others = Mechanism::ALL
            .into_iter()
            .filter(|one| !seen.contains(one) && known(*one));
        edits.extend(others.map(|one| Edit::RemoveVerifier(name.clone(), one)));
    }
    Ok(edits)
}
