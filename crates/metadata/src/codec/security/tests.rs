//! The committed encodings of the security command and its records.

use tidelog_cluster::security::{MAX_EDITS, Resource};
use tidelog_cluster::{Change, ClusterImage, Command, FeatureLevel, MetadataIndex, decide};

use super::*;
use crate::codec::{self, Value, command, record};

/// The command of `edits()`, then the records that it leaves, in hexadecimal, one per line. Never
/// regenerate this file: a change that breaks it breaks existing clusters.
const FIXTURE: &str = include_str!("../../../fixtures/security-v1.hex");
/// Like `FIXTURE`, for the edits of access keys.
const ACCESS_KEYS: &str = include_str!("../../../fixtures/access-keys-v1.hex");
/// Like `FIXTURE`, for the edits of imported passwords and root vhosts.
const IMPORTED_USERS: &str = include_str!("../../../fixtures/imported-users-v1.hex");

fn verifier(mechanism: Mechanism) -> Verifier {
    Verifier {
        salt: vec![1; 4],
        iterations: 4096,
        stored_key: vec![2; mechanism.key_bytes()],
        server_key: vec![3; mechanism.key_bytes()],
    }
}

/// Returns edits of every kind of feature level 3, which leave entries of every such kind.
pub(crate) fn edits() -> Vec<Edit> {
    let [ada, bob] = ["ada", "bob"].map(|text| name(text).unwrap());
    let [short, long] = Mechanism::ALL;
    let token = Token {
        user: ada.clone(),
        expires_ms: 99,
        note: "export".to_owned(),
    };
    let allow = Rule::allow(&ada, Operation::Write, Resource::Topic("orders"));
    let deny = Rule {
        user: None,
        pattern_type: PatternType::Prefixed,
        permission: Permission::Deny,
        host: "2001:db8::1".parse().ok(),
        ..Rule::allow(&ada, Operation::All, Resource::Group("eu-"))
    };
    vec![
        Edit::CreateUser(ada.clone(), User::default()),
        Edit::SetPassword(ada.clone(), User::default().with(short, Some(verifier(short)))),
        Edit::SetVerifier(ada.clone(), long, verifier(long)),
        Edit::RemoveVerifier(bob.clone(), long),
        Edit::DeleteUser(bob.clone()),
        Edit::AddToken(Digest([4; 32]), token),
        Edit::RevokeToken(Digest([5; 32])),
        Edit::AddRule(allow),
        Edit::AddRule(deny),
        Edit::RemoveRule(Rule::allow(&bob, Operation::Alter, Resource::Cluster)),
        Edit::SetRate(Some(ada), Rate::Produce, Some(1000)),
        Edit::SetRate(None, Rate::Fetch, Some(2000)),
        Edit::SetRate(Some(bob), Rate::Fetch, None),
        Edit::RevokeCertificate(Digest([6; 32]), 98),
    ]
}

pub(crate) fn alter(edits: Vec<Edit>) -> Command {
    Command::AlterSecurity(AlterSecurity {
        edits,
        now_ms: 9,
        own_ms: 0,
    })
}

fn access_key(user: &UserName, note: &str) -> AccessKey {
    let terms = Token {
        user: user.clone(),
        expires_ms: 99,
        note: note.to_owned(),
    };
    let secret = [b'x'; AccessKey::SECRET_BYTES];
    AccessKey { terms, secret }
}

/// Returns the lines of a fixture, and checks that each decodes to its source.
fn encoded(edits: Vec<Edit>) -> Vec<String> {
    let (alter, mut image) = (alter(edits), ClusterImage::default());
    let bytes = command::to_bytes(&alter);
    assert_eq!(command::from_bytes(&bytes).unwrap(), alter);
    image.feature_level = FeatureLevel::NEWEST;
    image.replay(MetadataIndex(1), &decide(&image, MetadataIndex(1), &alter).0);
    let mut lines = vec![hex::encode(bytes)];
    for change in image.to_changes() {
        if matches!(change, Change::SecuritySet(_)) {
            let message = record::to_message(&change);
            lines.push(hex::encode(codec::encode(Value::Record(message.clone()))));
            assert_eq!(
                record::from_message(message).unwrap(),
                record::StoredRecord::Change(change)
            );
        }
    }
    lines
}

#[test]
fn command_and_records_keep_their_encoding() {
    assert_eq!(encoded(edits()), FIXTURE.lines().collect::<Vec<_>>());
}

#[test]
fn access_keys_keep_their_encoding() {
    let ada = name("ada").unwrap();
    let edits = vec![
        Edit::CreateUser(ada.clone(), User::default()),
        Edit::AddAccessKey(AccessKeyId(7), access_key(&ada, "export")),
        Edit::RevokeAccessKey(AccessKeyId(8)),
    ];
    assert_eq!(encoded(edits), ACCESS_KEYS.lines().collect::<Vec<_>>());
}

#[test]
fn imported_users_keep_their_encoding() {
    let [ada, bob] = ["ada", "bob"].map(|text| name(text).unwrap());
    let short = ImportedPassword::MECHANISM;
    let user = User::with_imported(ImportedPassword {
        hash: ImportedHash::Sha512,
        salt: [7; 4],
        verifier: verifier(short),
    });
    let edits = vec![
        Edit::CreateUser(ada.clone(), user.clone()),
        Edit::SetRootVhost(ada.clone(), "root".to_owned()),
        Edit::ReplaceImported(bob, User::default().with(short, Some(verifier(short)))),
    ];
    assert_eq!(encoded(edits), IMPORTED_USERS.lines().collect::<Vec<_>>());
    let mut damaged = user_to(&ada, &user);
    damaged.imported.as_mut().unwrap().hash_bytes = 20;
    user_from(damaged).unwrap_err();
}

#[test]
fn access_key_with_short_secret_is_refused() {
    let mut record = access_key_to(AccessKeyId(7), &access_key(&name("ada").unwrap(), ""));
    assert!(!format!("{record:?}").contains("xx"));
    record.secret.truncate(AccessKey::SECRET_BYTES - 1);
    access_key_from(record).unwrap_err();
}

#[test]
fn rule_with_unknown_value_is_refused() {
    let valid = rule_to(&Rule::allow(
        &name("ada").unwrap(),
        Operation::Read,
        Resource::Cluster,
    ));
    let damages: [fn(&mut pb::RuleRecord); 4] = [
        |rule| rule.permission = 1,
        |rule| rule.operation = 16,
        |rule| rule.host = "alpha".to_owned(),
        |rule| rule.user = "*".to_owned(),
    ];
    for damage in damages {
        let mut rule = valid.clone();
        damage(&mut rule);
        rule_from(rule).unwrap_err();
    }
}

#[test]
fn full_command_of_largest_edits_fits_the_log() {
    let (user, long) = (
        name(&"u".repeat(UserName::MAX_LEN)).unwrap(),
        Mechanism::ScramSha512,
    );
    let mut salted = verifier(long);
    salted.salt = vec![1; *Verifier::SALT_BYTES.end()];
    let rule = Rule {
        host: "ffff:ffff:ffff:ffff:ffff:ffff:ffff:ffff/128".parse().ok(),
        ..Rule::allow(
            &user,
            Operation::Read,
            Resource::Group(&"g".repeat(Rule::MAX_NAME_BYTES)),
        )
    };
    let key = access_key(&user, &"n".repeat(Token::MAX_NOTE_BYTES));
    for edit in [
        Edit::SetRootVhost(user.clone(), "v".repeat(255)),
        Edit::SetVerifier(user, long, salted),
        Edit::AddRule(rule),
        Edit::AddAccessKey(AccessKeyId(1), key),
    ] {
        let bytes = command::to_bytes(&alter(vec![edit; MAX_EDITS]));
        assert!(
            bytes.len() <= crate::propose::MAX_COMMAND_BYTES,
            "{}",
            bytes.len()
        );
    }
}
