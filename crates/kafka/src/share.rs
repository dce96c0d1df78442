//! Encodes the two responses of share groups whose newest versions the kafka-protocol crate lacks.

use bytes::{BufMut as _, Bytes, BytesMut};
use kafka_protocol::messages::{DescribeShareGroupOffsetsResponse, ShareAcknowledgeResponse};
use kafka_protocol::protocol::{Encodable as _, StrBytes};

use crate::request::{ProtocolError, RequestInfo, error_text};

/// Encodes a ShareAcknowledge response. Version 2 also tells the duration of renewed locks.
pub fn encode_acknowledged(
    info: &RequestInfo,
    response: &ShareAcknowledgeResponse,
    lock_ms: i32,
) -> Result<Bytes, ProtocolError> {
    let mut frame = Frame::new(info);
    frame.0.put_i32(response.throttle_time_ms);
    frame.error(response.error_code, response.error_message.as_ref());
    if info.version >= 2 {
        frame.0.put_i32(lock_ms);
    }
    frame.count(response.responses.len());
    for topic in &response.responses {
        topic
            .encode(&mut frame.0, 1)
            .map_err(|error| ProtocolError::Unencodable {
                key: info.api.key as i16,
                version: info.version,
                why: error_text(error),
            })?;
    }
    // No leader has moved, so no broker's address follows.
    frame.count(0);
    Ok(frame.finish())
}

/// Encodes a DescribeShareGroupOffsets response. Version 1 also has `lags`, one for each partition
/// in the response's order.
pub fn encode_offsets(
    info: &RequestInfo,
    response: &DescribeShareGroupOffsetsResponse,
    lags: &[i64],
) -> Bytes {
    let (mut frame, mut lags) = (Frame::new(info), lags.iter());
    frame.0.put_i32(response.throttle_time_ms);
    frame.count(response.groups.len());
    for group in &response.groups {
        frame.text(Some(&group.group_id));
        frame.count(group.topics.len());
        for topic in &group.topics {
            frame.text(Some(&topic.topic_name));
            frame.0.put_slice(topic.topic_id.as_bytes());
            frame.count(topic.partitions.len());
            for partition in &topic.partitions {
                frame.0.put_i32(partition.partition_index);
                frame.0.put_i64(partition.start_offset);
                frame.0.put_i32(partition.leader_epoch);
                if info.version >= 1 {
                    frame.0.put_i64(lags.next().copied().unwrap_or(-1));
                }
                frame.error(partition.error_code, partition.error_message.as_ref());
                frame.end_struct();
            }
            frame.end_struct();
        }
        frame.error(group.error_code, group.error_message.as_ref());
        frame.end_struct();
    }
    frame.finish()
}

/// A response frame in a compact version.
struct Frame(BytesMut);

impl Frame {
    fn new(info: &RequestInfo) -> Self {
        let mut frame = Self(BytesMut::new());
        frame.0.put_i32(0);
        frame.0.put_i32(info.correlation_id);
        frame.end_struct();
        frame
    }

    fn count(&mut self, count: usize) {
        let mut rest = count + 1;
        while rest >= 0x80 {
            self.0.put_u8(rest as u8 | 0x80);
            rest >>= 7;
        }
        self.0.put_u8(rest as u8);
    }

    fn text(&mut self, text: Option<&StrBytes>) {
        let Some(text) = text else {
            return self.0.put_u8(0);
        };
        self.count(text.len());
        self.0.put_slice(text.as_bytes());
    }

    fn error(&mut self, code: i16, message: Option<&StrBytes>) {
        self.0.put_i16(code);
        self.text(message);
    }

    /// Writes an empty list of tagged fields.
    fn end_struct(&mut self) {
        self.0.put_u8(0);
    }

    fn finish(mut self) -> Bytes {
        self.end_struct();
        let length = self.0.len() as i32 - 4;
        self.0[..4].copy_from_slice(&length.to_be_bytes());
        self.0.freeze()
    }
}

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::describe_share_group_offsets_response::{
        DescribeShareGroupOffsetsResponseGroup as Group,
        DescribeShareGroupOffsetsResponsePartition as Partition,
        DescribeShareGroupOffsetsResponseTopic as Topic,
    };
    use kafka_protocol::messages::share_acknowledge_response::{
        PartitionData, ShareAcknowledgeTopicResponse,
    };
    use kafka_protocol::messages::{ApiKey, DescribeShareGroupOffsetsRequest, ShareAcknowledgeRequest};

    use super::*;
    use crate::apis::Api;

    fn info(key: ApiKey, version: i16) -> RequestInfo {
        RequestInfo {
            api: Api::serving(key as i16, version).unwrap(),
            version,
            correlation_id: 7,
        }
    }

    #[test]
    fn older_acknowledge_response_is_the_crates() {
        let topic = ShareAcknowledgeTopicResponse::default()
            .with_partitions(vec![PartitionData::default().with_error_code(121)]);
        let response = ShareAcknowledgeResponse::default()
            .with_error_message(Some(StrBytes::from_string("x".repeat(200))))
            .with_responses(vec![topic]);
        let (old, new) = (
            info(ApiKey::ShareAcknowledge, 1),
            info(ApiKey::ShareAcknowledge, 2),
        );
        let expected = old.encode_response::<ShareAcknowledgeRequest>(&response).unwrap();
        assert_eq!(encode_acknowledged(&old, &response, 9).unwrap(), expected);
        assert_eq!(
            encode_acknowledged(&new, &response, 9).unwrap().len(),
            expected.len() + 4
        );
    }

    #[test]
    fn older_offsets_response_is_the_crates() {
        let partitions = vec![
            Partition::default().with_start_offset(5),
            Partition::default().with_error_code(3),
        ];
        let group = Group::default().with_topics(vec![Topic::default().with_partitions(partitions)]);
        let response = DescribeShareGroupOffsetsResponse::default().with_groups(vec![group]);
        let [old, new] = [0, 1].map(|version| info(ApiKey::DescribeShareGroupOffsets, version));
        let expected = old
            .encode_response::<DescribeShareGroupOffsetsRequest>(&response)
            .unwrap();
        assert_eq!(encode_offsets(&old, &response, &[1, 2]), expected);
        assert_eq!(
            encode_offsets(&new, &response, &[1, 2]).len(),
            expected.len() + 16
        );
    }
}
