//! The APIs of share groups, asked about a group that does not exist. The Java judge has the rest.

use anyhow::{Context, Result, ensure};
use kafka_protocol::messages::{
    AlterShareGroupOffsetsRequest, ApiKey, DeleteShareGroupOffsetsRequest, GroupId,
    ShareGroupDescribeRequest, ShareGroupHeartbeatRequest,
};
use tidelog_tests::kafka::KafkaClient;

const GROUP_ID_NOT_FOUND: i16 = 69;
/// The compact strings of the group `q` and the member `m`, and a session's epoch.
const SESSION: &[u8] = b"\x02q\x02m\0\0\0\x01";

pub(super) async fn exercise(client: &mut KafkaClient, key: ApiKey, version: i16) -> Result<()> {
    let group = GroupId("q".into());
    let (code, expected) = match key {
        ApiKey::ShareGroupHeartbeat => {
            let request = ShareGroupHeartbeatRequest::default().with_group_id(group);
            let request = request.with_member_id("m".into()).with_member_epoch(-1);
            (client.call(version, &request).await?.error_code, 0)
        }
        ApiKey::ShareGroupDescribe => {
            let request = ShareGroupDescribeRequest::default().with_group_ids(vec![group]);
            (
                client.call(version, &request).await?.groups[0].error_code,
                GROUP_ID_NOT_FOUND,
            )
        }
        ApiKey::AlterShareGroupOffsets => {
            let request = AlterShareGroupOffsetsRequest::default().with_group_id(group);
            (client.call(version, &request).await?.error_code, 0)
        }
        ApiKey::DeleteShareGroupOffsets => {
            let request = DeleteShareGroupOffsetsRequest::default().with_group_id(group);
            (
                client.call(version, &request).await?.error_code,
                GROUP_ID_NOT_FOUND,
            )
        }
        _ => return exercise_by_hand(client, key, version).await,
    };
    ensure!(code == expected, "{key:?} {version}: {code}");
    Ok(())
}

/// Asks the APIs whose newest versions the kafka-protocol crate cannot write.
async fn exercise_by_hand(client: &mut KafkaClient, key: ApiKey, version: i16) -> Result<()> {
    let flags = |count: usize| vec![0; if version == 2 { count } else { 0 }];
    let not_found = GROUP_ID_NOT_FOUND.to_be_bytes();
    // Each body ends with empty lists and no tagged fields.
    let (body, expected): (_, &[u8]) = match key {
        ApiKey::ShareFetch => ([SESSION, &[0; 20], &flags(2), &[1, 1, 0]].concat(), &not_found),
        ApiKey::ShareAcknowledge => ([SESSION, &flags(1), &[1, 0]].concat(), &not_found),
        // The group is listed without topics and without an error.
        _ => (b"\x02\x02q\0\0\0".to_vec(), b"\x02\x02q\x01\0\0"),
    };
    let header = [
        (key as i16).to_be_bytes(),
        version.to_be_bytes(),
        [0; 2],
        [0; 2],
        [0; 2],
    ]
    .concat();
    let frame = [&header[..], &[0], &body].concat();
    client
        .send_raw(&[&(frame.len() as i32).to_be_bytes()[..], &frame].concat())
        .await?;
    let response = client
        .next()
        .await?
        .with_context(|| format!("{key:?} {version} was not answered"))?;
    // The response's header and its throttle time take nine bytes.
    ensure!(
        response[9..].starts_with(expected),
        "{key:?} {version}: {response:?}"
    );
    Ok(())
}
