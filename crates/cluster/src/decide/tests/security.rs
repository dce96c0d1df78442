//! Changes to users, tokens, rules, quotas and revoked certificates.

use std::sync::Arc;

use tidelog_types::{AccessKeyId, ErrorCode, UserName};

use crate::command::{AlterSecurity, Command};
use crate::security::{
    AccessKey, Digest, Edit, Entry, ImportedHash, ImportedPassword, MAX_EDITS, MAX_ENTRIES, MAX_RULES,
    Mechanism, Operation, Rate, Resource, Rule, Token, User, Verifier,
};
use crate::{Change, ClusterImage, FeatureLevel, MetadataIndex, decide, testing};

/// Applies the edits, and returns the number of changes.
pub(super) fn alter(image: &mut ClusterImage, now_ms: i64, edits: &[Edit]) -> Result<usize, ErrorCode> {
    let (index, edits) = (MetadataIndex(image.index.0 + 1), edits.to_vec());
    let (changes, outcome) = decide(
        image,
        index,
        &Command::AlterSecurity(AlterSecurity {
            edits,
            now_ms,
            own_ms: 0,
        }),
    );
    image.replay(index, &changes);
    outcome
        .result
        .map(|_| changes.len())
        .map_err(|refusal| refusal.code)
}

fn name(text: &str) -> UserName {
    text.parse().unwrap()
}

fn verifier(mechanism: Mechanism, salt: u8) -> Verifier {
    Verifier {
        salt: vec![salt; 16],
        iterations: 4096,
        stored_key: vec![1; mechanism.key_bytes()],
        server_key: vec![2; mechanism.key_bytes()],
    }
}

fn user(salt: u8) -> User {
    User::default().with(
        Mechanism::ScramSha256,
        Some(verifier(Mechanism::ScramSha256, salt)),
    )
}

fn rule(user: &str, topic: &str) -> Edit {
    Edit::AddRule(Rule::allow(&name(user), Operation::Read, Resource::Topic(topic)))
}

/// Returns an edit that adds the key with the id `number`, which ends at `number`.
fn access_key(user: &str, number: u32) -> Edit {
    let terms = Token {
        user: name(user),
        expires_ms: number.into(),
        note: String::new(),
    };
    let secret = [b'x'; AccessKey::SECRET_BYTES];
    Edit::AddAccessKey(AccessKeyId(number.into()), AccessKey { terms, secret })
}

/// Returns edits that give a user one entry of every kind. Three of them end at `number`.
fn everything(text: &str, number: u8) -> Vec<Edit> {
    let token = Token {
        user: name(text),
        expires_ms: number.into(),
        note: String::new(),
    };
    vec![
        Edit::CreateUser(name(text), user(number)),
        Edit::AddToken(Digest([number; 32]), token),
        rule(text, "orders"),
        Edit::SetRate(Some(name(text)), Rate::Produce, Some(7)),
        access_key(text, number.into()),
        Edit::RevokeCertificate(Digest([number; 32]), number.into()),
    ]
}

fn populated() -> ClusterImage {
    let mut image = testing::image(1, &[]);
    assert_eq!(alter(&mut image, 0, &everything("ada", 10)), Ok(6));
    assert_eq!(alter(&mut image, 0, &everything("adam", 20)), Ok(6));
    image
}

#[test]
fn retried_command_changes_nothing() {
    let mut image = populated();
    let before = Arc::clone(&image.security);
    assert_eq!(alter(&mut image, 0, &everything("ada", 10)), Ok(0));
    assert!(Arc::ptr_eq(&before, &image.security));
}

#[test]
fn refused_edit_undoes_the_whole_command() {
    let mut image = populated();
    let before = Arc::clone(&image.security);
    let mut weak = verifier(Mechanism::ScramSha512, 1);
    weak.iterations = 4095;
    for (edit, code) in [
        (
            Edit::CreateUser(name("ada"), user(11)),
            ErrorCode::DuplicateResource,
        ),
        (
            Edit::SetPassword(name("bob"), user(11)),
            ErrorCode::ResourceNotFound,
        ),
        (everything("bob", 30).remove(1), ErrorCode::ResourceNotFound),
        (
            Edit::SetVerifier(name("ada"), Mechanism::ScramSha512, weak),
            ErrorCode::UnacceptableCredential,
        ),
        (access_key("bob", 30), ErrorCode::ResourceNotFound),
        (rule("ada", ""), ErrorCode::InvalidRequest),
        (
            Edit::SetRate(None, Rate::Fetch, Some(0)),
            ErrorCode::InvalidRequest,
        ),
    ] {
        assert_eq!(alter(&mut image, 0, &[rule("ada", "other"), edit]), Err(code));
        assert_eq!(image.security, before);
    }
}

#[test]
fn edit_of_one_verifier_or_rate_keeps_the_other() {
    let (mut image, ada, long) = (populated(), name("ada"), Mechanism::ScramSha512);
    let edits = [
        Edit::SetVerifier(ada.clone(), long, verifier(long, 3)),
        Edit::SetRate(None, Rate::Produce, Some(1)),
        Edit::SetRate(None, Rate::Fetch, Some(2)),
    ];
    alter(&mut image, 0, &edits).unwrap();
    assert_eq!(image.security.user(&ada).unwrap().verifiers().count(), 2);
    let quota = image.security.quota(&ada);
    assert_eq!(
        (quota.rate(Rate::Produce), quota.rate(Rate::Fetch)),
        (Some(7), Some(2))
    );
    alter(&mut image, 0, &[Edit::RemoveVerifier(ada.clone(), long)]).unwrap();
    assert_eq!(image.security.user(&ada), Some(&user(10)));
}

#[test]
fn deleted_user_takes_only_its_own_entries() {
    let mut image = populated();
    assert_eq!(alter(&mut image, 0, &[Edit::DeleteUser(name("ada"))]), Ok(6));
    let mut expected = testing::image(1, &[]);
    Arc::make_mut(&mut expected.security).set(&Entry::FormerUser(name("ada"), 0));
    alter(&mut expected, 0, &everything("adam", 20)).unwrap();
    alter(&mut expected, 0, &everything("ada", 10)[5..]).unwrap();
    assert_eq!(image.security, expected.security);
}

#[test]
fn deletion_without_a_cluster_time_has_the_brokers_own() {
    let mut image = populated();
    let command = Command::AlterSecurity(AlterSecurity {
        edits: vec![Edit::DeleteUser(name("ada"))],
        now_ms: 0,
        own_ms: 5000,
    });
    let index = MetadataIndex(image.index.0 + 1);
    image.replay(index, &decide(&image, index, &command).0);
    assert_eq!(image.security.deleted_ms(&name("ada")), Some(5000));
    assert!(image.security.token(&Digest([20; 32])).is_some());
}

#[test]
fn expired_entries_go_with_next_change() {
    let mut image = populated();
    let (early, late) = (Digest([10; 32]), Digest([20; 32]));
    assert_eq!(alter(&mut image, 10, &[Edit::RevokeCertificate(late, 1)]), Ok(0));
    assert_eq!(alter(&mut image, 11, &[]), Ok(3));
    let security = &image.security;
    assert!(security.token(&early).is_none() && !security.is_revoked(&early));
    assert!(security.token(&late).is_some() && security.is_revoked(&late));
    let keys: Vec<_> = security.access_keys(None).map(|(id, _)| id).collect();
    assert_eq!(keys, [AccessKeyId(20)]);
}

#[test]
fn rules_and_edits_are_limited() {
    let mut image = testing::image(1, &[]);
    let rules: Vec<_> = (0..=MAX_RULES)
        .map(|number| rule("ada", &number.to_string()))
        .collect();
    assert_eq!(
        alter(&mut image, 0, &rules[..=MAX_EDITS]),
        Err(ErrorCode::InvalidRequest)
    );
    for edits in rules[1..].chunks(MAX_EDITS) {
        alter(&mut image, 0, edits).unwrap();
    }
    assert_eq!(alter(&mut image, 0, &rules[..1]), Err(ErrorCode::PolicyViolation));
    assert_eq!(alter(&mut image, 0, &rules[1..2]), Ok(0));
    assert_eq!(
        alter(&mut image, 0, &[Edit::DeleteUser(name("ada"))]),
        Ok(MAX_RULES)
    );
}

#[test]
fn nothing_is_written_below_level_3() {
    let mut image = testing::image(1, &[]);
    image.replay(MetadataIndex(2), &[Change::FeatureLevel(FeatureLevel(2))]);
    assert_eq!(
        alter(&mut image, 0, &everything("ada", 10)[..4]),
        Err(ErrorCode::UnsupportedVersion)
    );
}

#[test]
fn access_keys_need_level_4() {
    let mut image = testing::image(1, &[]);
    image.replay(MetadataIndex(2), &[Change::FeatureLevel(FeatureLevel(3))]);
    assert_eq!(alter(&mut image, 0, &everything("ada", 10)[..4]), Ok(4));
    for edit in [access_key("ada", 1), Edit::RevokeAccessKey(AccessKeyId(1))] {
        assert_eq!(alter(&mut image, 0, &[edit]), Err(ErrorCode::UnsupportedVersion));
    }
}

#[test]
fn revoked_access_key_makes_room_at_the_limit() {
    let mut image = testing::image(1, &[]);
    alter(&mut image, 0, &[Edit::CreateUser(name("ada"), user(1))]).unwrap();
    let keys: Vec<_> = (0..=MAX_ENTRIES as u32).map(|id| access_key("ada", id)).collect();
    for edits in keys[1..].chunks(MAX_EDITS) {
        alter(&mut image, 0, edits).unwrap();
    }
    assert_eq!(alter(&mut image, 0, &keys[..1]), Err(ErrorCode::PolicyViolation));
    let swap = [Edit::RevokeAccessKey(AccessKeyId(1)), access_key("ada", 0)];
    assert_eq!(alter(&mut image, 0, &swap), Ok(2));
}

#[test]
fn secret_of_access_key_is_never_shown() {
    let edit = access_key("ada", 1);
    assert_eq!(
        edit.to_string(),
        "create access key TIDE0000000000000001 of user ada"
    );
    let shown = format!("{edit:?}");
    assert!(
        !shown.contains("xx") && !shown.contains(&b'x'.to_string()),
        "{shown}"
    );
}

/// Users and rules are equal on every broker at one index (SEC6).
fn snapshot_rebuilds_image() -> bool {
    let (image, mut rebuilt) = (populated(), ClusterImage::default());
    rebuilt.replay(image.index, &image.to_changes());
    rebuilt == image
}

#[test]
fn snapshot_keeps_every_kind_of_entry() {
    assert!(snapshot_rebuilds_image());
}

#[cfg(feature = "mutants")]
#[test]
fn mutant_snapshot_without_rules_is_caught() {
    use tidelog_types::mutant::{Mutant, switch_here};
    switch_here(Some(Mutant::SnapshotForgetsRules));
    assert!(!snapshot_rebuilds_image());
}

#[test]
fn names_of_single_sign_on_need_level_five_and_get_no_account() {
    let quota = |user| Edit::SetRate(Some(name(user)), Rate::Fetch, Some(1));
    let edits = [rule("team:payments", "t"), rule("sso:ada", "t"), quota("sso:ada")];
    let mut image = ClusterImage::default();
    image.feature_level = FeatureLevel(4);
    for edit in edits.chunks(1) {
        assert_eq!(alter(&mut image, 0, edit), Err(ErrorCode::UnsupportedVersion));
    }
    image.feature_level = FeatureLevel(5);
    assert_eq!(alter(&mut image, 0, &edits), Ok(3));
    for edit in [
        Edit::CreateUser(name("sso:ada"), user(1)),
        Edit::SetVerifier(
            name("team:payments"),
            Mechanism::ScramSha256,
            verifier(Mechanism::ScramSha256, 1),
        ),
        Edit::DeleteUser(name("sso:ada")),
        access_key("sso:ada", 1),
        quota("team:payments"),
    ] {
        assert_eq!(alter(&mut image, 0, &[edit]), Err(ErrorCode::InvalidRequest));
    }
}

fn imported(salt: u8) -> User {
    User::with_imported(ImportedPassword {
        hash: ImportedHash::Md5,
        salt: [0; 4],
        verifier: verifier(ImportedPassword::MECHANISM, salt),
    })
}

#[test]
fn late_replacement_undoes_no_change_of_an_imported_user() {
    let (ada, long) = (name("ada"), Mechanism::ScramSha512);
    let replace = [Edit::ReplaceImported(ada.clone(), user(1))];
    for (between, count) in [
        (vec![], 1),
        (replace.to_vec(), 0),
        (vec![Edit::SetPassword(ada.clone(), User::default())], 0),
        (vec![Edit::SetVerifier(ada.clone(), long, verifier(long, 2))], 0),
        (vec![Edit::DeleteUser(ada.clone())], 0),
        (
            vec![
                Edit::DeleteUser(ada.clone()),
                Edit::CreateUser(ada.clone(), imported(2)),
            ],
            0,
        ),
    ] {
        let mut image = ClusterImage::default();
        image.feature_level = FeatureLevel::NEWEST;
        alter(&mut image, 0, &[Edit::CreateUser(ada.clone(), imported(1))]).unwrap();
        alter(&mut image, 0, &between).unwrap();
        assert_eq!(alter(&mut image, 0, &replace), Ok(count), "{between:?}");
        assert_ne!(image.security.user(&ada), Some(&imported(1)));
    }
}

#[test]
fn root_vhost_outlasts_passwords_and_needs_level_6() {
    let ada = name("ada");
    let root = |vhost: &str| [Edit::SetRootVhost(ada.clone(), vhost.to_owned())];
    let create = [Edit::CreateUser(ada.clone(), imported(1))];
    let replace = [Edit::ReplaceImported(ada.clone(), user(1))];
    for edits in [root("old"), create.clone(), replace.clone()] {
        let command = Command::AlterSecurity(AlterSecurity {
            edits: edits.into(),
            now_ms: 0,
            own_ms: 0,
        });
        assert_eq!(crate::level::level_of(&command), FeatureLevel(6));
    }
    let mut image = ClusterImage::default();
    image.feature_level = FeatureLevel::NEWEST;
    assert_eq!(
        alter(&mut image, 0, &root("old")),
        Err(ErrorCode::ResourceNotFound)
    );
    for edits in [
        create,
        root("old"),
        replace,
        [Edit::SetPassword(ada.clone(), user(2))],
    ] {
        assert_eq!(alter(&mut image, 0, &edits), Ok(1));
    }
    assert_eq!(image.security.user(&ada), Some(&user(2).with_root_vhost("old")));
    assert_eq!(
        alter(&mut image, 0, &root(&"x".repeat(256))),
        Err(ErrorCode::InvalidRequest)
    );
    alter(&mut image, 0, &root("/")).unwrap();
    assert_eq!(image.security.user(&ada), Some(&user(2)));
}
