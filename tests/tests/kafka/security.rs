//! Kafka's APIs for SCRAM credentials and quotas. They work at an open broker too.

use anyhow::{Result, bail, ensure};
use kafka_protocol::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
use kafka_protocol::messages::alter_user_scram_credentials_request::{
    ScramCredentialDeletion, ScramCredentialUpsertion,
};
use kafka_protocol::messages::describe_client_quotas_request::ComponentData;
use kafka_protocol::messages::describe_user_scram_credentials_request::UserName;
use kafka_protocol::messages::{
    AlterClientQuotasRequest, AlterUserScramCredentialsRequest, ApiKey, DescribeClientQuotasRequest,
    DescribeUserScramCredentialsRequest,
};
use tidelog_tests::kafka::KafkaClient;
use tidelog_tests::program::Program;
use tidelog_tests::steps::kafka::serve;

const PRODUCE: &str = "producer_byte_rate";
const FETCH: &str = "consumer_byte_rate";

/// Exercises one of these APIs in the given version, and leaves nothing behind.
pub(crate) async fn exercise(client: &mut KafkaClient, key: ApiKey, version: i16) -> Result<()> {
    let (codes, expected) = match key {
        ApiKey::AlterClientQuotas => {
            let entries = vec![quota("user", Some("ada"), &[(PRODUCE, 1.0)])];
            (alter_quotas(client, version, entries, true).await?, 0)
        }
        ApiKey::DescribeUserScramCredentials => {
            let users = describe_users(client, &["ada"]).await?;
            (users.into_iter().map(|(_, code, _)| code).collect(), 91)
        }
        ApiKey::AlterUserScramCredentials => {
            (alter_users(client, vec![deletion("ada", 1)], vec![]).await?, 91)
        }
        other => bail!("{other:?} is no API of this file"),
    };
    ensure!(codes == [expected], "{key:?} {version}: {codes:?}");
    Ok(())
}

pub(crate) fn upsertion(user: &'static str, mechanism: i8, iterations: i32) -> ScramCredentialUpsertion {
    ScramCredentialUpsertion::default()
        .with_name(user.into())
        .with_mechanism(mechanism)
        .with_iterations(iterations)
        .with_salt(vec![1; 16].into())
        .with_salted_password(vec![2; if mechanism == 2 { 64 } else { 32 }].into())
}

fn deletion(user: &'static str, mechanism: i8) -> ScramCredentialDeletion {
    ScramCredentialDeletion::default()
        .with_name(user.into())
        .with_mechanism(mechanism)
}

/// Returns the error codes, sorted by user.
pub(crate) async fn alter_users(
    client: &mut KafkaClient,
    deletions: Vec<ScramCredentialDeletion>,
    upsertions: Vec<ScramCredentialUpsertion>,
) -> Result<Vec<i16>> {
    let request = AlterUserScramCredentialsRequest::default()
        .with_deletions(deletions)
        .with_upsertions(upsertions);
    let results = client.call(0, &request).await?.results;
    Ok(results.iter().map(|result| result.error_code).collect())
}

/// Returns each user's name, error code, and mechanisms with their iterations.
pub(crate) async fn describe_users(
    client: &mut KafkaClient,
    users: &[&'static str],
) -> Result<Vec<(String, i16, Vec<(i8, i32)>)>> {
    let users = users
        .iter()
        .map(|user| UserName::default().with_name((*user).into()));
    let request = DescribeUserScramCredentialsRequest::default().with_users(Some(users.collect()));
    let results = client.call(0, &request).await?.results.into_iter().map(|result| {
        let infos = result
            .credential_infos
            .iter()
            .map(|info| (info.mechanism, info.iterations));
        (result.user.to_string(), result.error_code, infos.collect())
    });
    Ok(results.collect())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn credentials_of_each_user_succeed_or_fail_together() -> Result<()> {
    let (cluster, address) = serve(&[]).await?;
    let client = &mut KafkaClient::connect(&address).await?;
    let upsertions = vec![
        upsertion("", 1, 4096),
        upsertion("ada", 1, 4096),
        upsertion("ada", 2, 16_384),
        upsertion("bob", 1, 4096),
        upsertion("bob", 2, 4095),
        upsertion("cy", 3, 4096),
        upsertion("di", 1, 4096),
        upsertion("di", 1, 8192),
        upsertion("ed", 1, 16_385),
    ];
    let codes = alter_users(client, vec![deletion("flo", 1)], upsertions).await?;
    assert_eq!(codes, [93, 0, 93, 33, 92, 93, 91]);
    let ada = |code, infos: &[(i8, i32)]| ("ada".to_owned(), code, infos.to_vec());
    assert_eq!(
        describe_users(client, &[]).await?,
        [ada(0, &[(1, 4096), (2, 16_384)])]
    );
    assert_eq!(describe_users(client, &["ada", "ada"]).await?, [ada(92, &[])]);
    let mixed = alter_users(client, vec![deletion("ada", 1)], vec![upsertion("ada", 2, 4096)]).await?;
    assert_eq!(mixed, [92]);

    assert_eq!(
        alter_users(client, vec![], vec![upsertion("ada", 1, 8192)]).await?,
        [0]
    );
    let replaced = describe_users(client, &["ada"]).await?;
    assert_eq!(replaced, [ada(0, &[(1, 8192)])], "the old password has ended");
    assert_eq!(
        alter_users(client, vec![], vec![upsertion("ada", 2, 16_384)]).await?,
        [0]
    );
    assert_eq!(alter_users(client, vec![deletion("ada", 1)], vec![]).await?, [0]);
    assert_eq!(describe_users(client, &["ada"]).await?, [ada(0, &[(2, 16_384)])]);
    assert_eq!(alter_users(client, vec![deletion("ada", 2)], vec![]).await?, [0]);
    assert_eq!(describe_users(client, &["ada"]).await?, [ada(91, &[])]);
    assert_eq!(describe_users(client, &[]).await?, []);
    let users = Program::of(&cluster).ok(&["user", "list"])?;
    ensure!(
        users.contains("ada"),
        "the user outlasts its credentials: {users}"
    );
    Ok(())
}

/// Builds an entry. A value of 0 removes its key.
pub(crate) fn quota(
    entity: &'static str,
    name: Option<&'static str>,
    ops: &[(&'static str, f64)],
) -> EntryData {
    let entity = EntityData::default()
        .with_entity_type(entity.into())
        .with_entity_name(name.map(Into::into));
    let ops = ops.iter().map(|(key, value)| {
        OpData::default()
            .with_key((*key).into())
            .with_value(*value)
            .with_remove(*value == 0.0)
    });
    EntryData::default()
        .with_entity(vec![entity])
        .with_ops(ops.collect())
}

pub(crate) async fn alter_quotas(
    client: &mut KafkaClient,
    version: i16,
    entries: Vec<EntryData>,
    validate_only: bool,
) -> Result<Vec<i16>> {
    let request = AlterClientQuotasRequest::default()
        .with_entries(entries)
        .with_validate_only(validate_only);
    let entries = client.call(version, &request).await?.entries;
    Ok(entries.iter().map(|entry| entry.error_code).collect())
}

/// Returns the quotas that match components of entity type, match type and name, or the error code.
pub(crate) async fn describe_quotas(
    client: &mut KafkaClient,
    components: &[(&'static str, i8, Option<&'static str>)],
) -> Result<String> {
    let components = components.iter().map(|(entity, match_type, name)| {
        ComponentData::default()
            .with_entity_type((*entity).into())
            .with_match_type(*match_type)
            .with_match(name.map(Into::into))
    });
    let request = DescribeClientQuotasRequest::default().with_components(components.collect());
    let response = client.call(1, &request).await?;
    if response.error_code != 0 {
        return Ok(format!("error {}", response.error_code));
    }
    let values = response.entries.iter().flatten().flat_map(|entry| {
        let name = entry.entity[0].entity_name.as_deref().unwrap_or("default");
        entry
            .values
            .iter()
            .map(move |value| format!("{name} {} {}", &value.key[..8], value.value))
    });
    Ok(values.collect::<Vec<_>>().join(", "))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_byte_rates_of_users_are_stored() -> Result<()> {
    let (_cluster, address) = serve(&[]).await?;
    let client = &mut KafkaClient::connect(&address).await?;
    let entries = vec![
        quota("user", Some("ada"), &[(PRODUCE, 10.0), (FETCH, 20.0)]),
        quota("user", None, &[(FETCH, 30.0)]),
        quota("user", Some("ada"), &[(PRODUCE, 11.0)]),
        quota(
            "user",
            Some("bob"),
            &[(PRODUCE, 10.0), ("request_percentage", 5.0)],
        ),
        quota("user", Some("cy"), &[(PRODUCE, 1.5)]),
        quota("user", Some("di"), &[(PRODUCE, f64::NAN)]),
        quota("client-id", Some("app"), &[(PRODUCE, 10.0)]),
    ];
    for validate_only in [true, false] {
        assert_eq!(describe_quotas(client, &[]).await?, "");
        let codes = alter_quotas(client, 1, entries.clone(), validate_only).await?;
        assert_eq!(codes, [0, 0, 42, 42, 42, 42, 42]);
    }
    let all = "default consumer 30, ada producer 10, ada consumer 20";
    for (components, expected) in [
        (&[][..], all),
        (&[("user", 2, None)], all),
        (&[("user", 1, None)], "default consumer 30"),
        (&[("user", 0, Some("ada"))], "ada producer 10, ada consumer 20"),
        (&[("user", 2, None), ("client-id", 2, None)], ""),
        (&[("user", 0, None)], "error 42"),
        (&[("topic", 2, None)], "error 35"),
    ] {
        assert_eq!(
            describe_quotas(client, components).await?,
            expected,
            "{components:?}"
        );
    }
    let removal = vec![quota("user", Some("ada"), &[(FETCH, 0.0)])];
    assert_eq!(alter_quotas(client, 0, removal, false).await?, [0]);
    assert_eq!(
        describe_quotas(client, &[]).await?,
        "default consumer 30, ada producer 10"
    );
    Ok(())
}
