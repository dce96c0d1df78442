//! Kafka's APIs for ACLs, and the rights that all administration of security needs.

use anyhow::{Result, ensure};
use kafka_protocol::messages::create_acls_request::AclCreation;
use kafka_protocol::messages::delete_acls_request::DeleteAclsFilter;
use kafka_protocol::messages::{
    CreateAclsRequest, DeleteAclsRequest, DescribeAclsRequest, SaslAuthenticateRequest, SaslHandshakeRequest,
};
use serde_json::json;
use tidelog_tests::cluster::Cluster;
use tidelog_tests::kafka::{self, KafkaClient};
use tidelog_tests::program::{Program, refused};
use tidelog_tests::secure;

use crate::security::{alter_quotas, alter_users, describe_quotas, describe_users, quota, upsertion};

const ANY: i8 = 1;
const TOPIC: i8 = 2;
const CLUSTER: i8 = 4;
const MATCH: i8 = 2;
const LITERAL: i8 = 3;
const PREFIXED: i8 = 4;
const READ: i8 = 3;
const ALLOW: i8 = 3;
const NOT_ALLOWED: i32 = 6;

/// Creates a user, and returns its connection and its password.
async fn log_in(cluster: &mut Cluster, user: &str) -> Result<(KafkaClient, String)> {
    let password = secure::create_user(cluster, user, &[])?;
    let mut client = KafkaClient::connect(&kafka::address(cluster.broker(1))?).await?;
    client
        .call(1, &SaslHandshakeRequest::default().with_mechanism("PLAIN".into()))
        .await?;
    let login = SaslAuthenticateRequest::default().with_auth_bytes(format!("\0{user}\0{password}").into());
    let response = client.call(2, &login).await?;
    ensure!(response.error_code == 0, "{response:?}");
    Ok((client, password))
}

fn acl(pattern_type: i8, name: &str) -> AclCreation {
    AclCreation::default()
        .with_resource_type(TOPIC)
        .with_resource_name(name.to_owned().into())
        .with_resource_pattern_type(pattern_type)
        .with_principal("User:ada".into())
        .with_host("*".into())
        .with_operation(READ)
        .with_permission_type(ALLOW)
}

fn filter(pattern_type: i8, name: Option<&'static str>) -> DeleteAclsFilter {
    DeleteAclsFilter::default()
        .with_resource_type_filter(ANY)
        .with_resource_name_filter(name.map(Into::into))
        .with_pattern_type_filter(pattern_type)
        .with_principal_filter(None)
        .with_host_filter(None)
        .with_operation(ANY)
        .with_permission_type(ANY)
}

async fn create(client: &mut KafkaClient, creations: Vec<AclCreation>) -> Result<Vec<i16>> {
    let response = client
        .call(3, &CreateAclsRequest::default().with_creations(creations))
        .await?;
    Ok(response.results.iter().map(|result| result.error_code).collect())
}

/// Returns each filter's error code and number of deleted ACLs.
async fn delete(client: &mut KafkaClient, filters: Vec<DeleteAclsFilter>) -> Result<Vec<(i16, usize)>> {
    let response = client
        .call(1, &DeleteAclsRequest::default().with_filters(filters))
        .await?;
    let results = response.filter_results.iter();
    Ok(results
        .map(|result| (result.error_code, result.matching_acls.len()))
        .collect())
}

/// Returns each matching resource with its number of ACLs, or the error code.
async fn describe(client: &mut KafkaClient, filter: DeleteAclsFilter) -> Result<String> {
    let request = DescribeAclsRequest::default()
        .with_resource_type_filter(filter.resource_type_filter)
        .with_resource_name_filter(filter.resource_name_filter)
        .with_pattern_type_filter(filter.pattern_type_filter)
        .with_principal_filter(filter.principal_filter)
        .with_host_filter(filter.host_filter)
        .with_operation(filter.operation)
        .with_permission_type(filter.permission_type);
    let response = client.call(2, &request).await?;
    if response.error_code != 0 {
        return Ok(format!("error {}", response.error_code));
    }
    let resources = response.resources.iter().map(|resource| {
        let mark = if resource.pattern_type == PREFIXED {
            "+"
        } else {
            ""
        };
        format!(
            "{}{mark}={}",
            resource.resource_name.as_str(),
            resource.acls.len()
        )
    });
    Ok(resources.collect::<Vec<_>>().join(" "))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn filters_select_acls_as_in_kafka() -> Result<()> {
    let mut cluster = secure::start(1, &kafka::LISTEN).await?;
    let (client, _) = &mut log_in(&mut cluster, secure::ADMIN).await?;
    let everyone = acl(LITERAL, "ab")
        .with_principal("User:*".into())
        .with_host("192.0.2.1".into());
    let valid = vec![
        acl(LITERAL, "ab"),
        everyone,
        acl(PREFIXED, "a"),
        acl(PREFIXED, "abc"),
        acl(LITERAL, "*"),
    ];
    let invalid = vec![
        acl(LITERAL, ""),
        acl(MATCH, "a"),
        acl(LITERAL, "a").with_operation(ANY),
        acl(LITERAL, "a").with_resource_type(CLUSTER),
        acl(LITERAL, "a").with_principal("ada".into()),
        acl(LITERAL, "a").with_host("alpha".into()),
    ];
    let codes = create(client, [valid, invalid].concat()).await?;
    assert_eq!(codes, [0, 0, 0, 0, 0, 42, 42, 42, 42, 42, 42]);
    let all = || filter(ANY, None);
    for (filter, expected) in [
        (all(), "*=1 a+=1 ab=2 abc+=1"),
        (filter(MATCH, Some("ab")), "*=1 a+=1 ab=2"),
        (filter(ANY, Some("a")), "a+=1"),
        (filter(LITERAL, Some("a")), ""),
        (filter(PREFIXED, None), "a+=1 abc+=1"),
        (all().with_principal_filter(Some("User:*".into())), "ab=1"),
        (all().with_principal_filter(Some("Group:ada".into())), ""),
        (all().with_host_filter(Some("*".into())), "*=1 a+=1 ab=1 abc+=1"),
        (all().with_resource_type_filter(CLUSTER), ""),
        (all().with_operation(0), "error 42"),
    ] {
        assert_eq!(describe(client, filter.clone()).await?, expected, "{filter:?}");
    }
    let filters = vec![filter(MATCH, Some("ax")), filter(0, None), filter(PREFIXED, None)];
    assert_eq!(delete(client, filters).await?, [(0, 2), (42, 0), (0, 2)]);
    assert_eq!(describe(client, all()).await?, "ab=2");

    let network = || all().with_host_filter(Some("10.1.2.3/8".into()));
    let hosts = ["10.1.2.3/8", "10.1.2.3/33"].map(|host| acl(LITERAL, "n").with_host(host.into()));
    assert_eq!(create(client, hosts.into()).await?, [0, 42]);
    assert_eq!(describe(client, network()).await?, "n=1");
    assert_eq!(delete(client, vec![network()]).await?, [(0, 1)]);

    // These take several metadata commands.
    let many = (0..1200).map(|number| acl(LITERAL, &number.to_string()));
    assert_eq!(create(client, many.collect()).await?, [0; 1200]);
    assert_eq!(delete(client, vec![all()]).await?, [(0, 1202)]);
    assert_eq!(describe(client, all()).await?, "");
    Ok(())
}

/// Calls each API with a bad value, and returns the error codes of 29 to 31, 50, 51, 48 and 49.
async fn codes_for_bad_values(client: &mut KafkaClient) -> Result<Vec<i16>> {
    let code = |text: String| text.trim_start_matches("error ").parse::<i16>();
    Ok(vec![
        code(describe(client, filter(0, None)).await?)?,
        create(client, vec![acl(LITERAL, "")]).await?[0],
        delete(client, vec![filter(0, None)]).await?[0].0,
        describe_users(client, &["unknown"]).await?[0].1,
        alter_users(client, vec![], vec![upsertion("admin", 1, 1)]).await?[0],
        code(describe_quotas(client, &[("user", 9, None)]).await?)?,
        alter_quotas(client, 1, vec![quota("ip", None, &[])], true).await?[0],
    ])
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_call_needs_its_right_before_values_are_read() -> Result<()> {
    let mut cluster = secure::start(1, &kafka::LISTEN).await?;
    let (client, password) = &mut log_in(&mut cluster, "ada").await?;
    let admin = secure::admin(&cluster);
    let ada = Program::of(&cluster)
        .with_env("TIDELOG_USER", "ada")
        .with_env("TIDELOG_PASSWORD", &*password);
    let commands = [
        ("describe", "user list"),
        ("describe", "token list"),
        ("describe", "acl list"),
        ("describe", "acl refused"),
        ("alter", "token create ada"),
        ("alter", "acl add ada read topic:t"),
        ("describe-configs", "quota list"),
        ("alter-configs", "quota set ada --fetch 1GiB"),
    ];
    for (rights, codes) in [
        (&["create"][..], [31; 7]),
        (&["describe"], [42, 31, 31, 91, 31, 31, 31]),
        (&["alter", "describe"], [42, 42, 42, 91, 93, 31, 31]),
        (&["describe-configs"], [31, 31, 31, 31, 31, 42, 31]),
        (
            &["alter-configs", "describe-configs"],
            [31, 31, 31, 31, 31, 42, 42],
        ),
    ] {
        admin.ok(&["acl", "add", "ada", rights[0], "cluster"])?;
        assert_eq!(codes_for_bad_values(client).await?, codes, "{rights:?}");
        for (needed, line) in commands {
            let output = ada.run(&line.split(' ').collect::<Vec<_>>())?;
            if rights.contains(&needed) {
                ensure!(output.status.success(), "{line}: {output:?}");
            } else {
                refused(&output, NOT_ALLOWED, &[&format!("acl add ada {needed} cluster")])?;
            }
        }
        admin.ok(&["acl", "remove", "ada", rights[0], "cluster"])?;
    }

    let remedies = || {
        let listed = admin.json(&["acl", "refused", "-o", "json"])?;
        let commands = listed
            .as_array()
            .into_iter()
            .flatten()
            .map(|line| line["command"].clone());
        anyhow::Ok(commands.collect::<Vec<_>>())
    };
    ensure!(remedies()?.contains(&json!("tidelog acl add ada alter cluster")));
    admin.ok(&["acl", "add", "ada", "all", "cluster"])?;
    ensure!(remedies()?.is_empty());
    Ok(())
}
