//! Encodes fetch responses without copying the batches, which are sent in their on-disk format.
//!
//! The generated encoder would copy the batches. So the fields around them are written by hand
//! here, following Kafka's schema `FetchResponse.json`.

use bytes::{BufMut, Bytes, BytesMut};
use kafka_protocol::messages::ApiKey;
use kafka_protocol::messages::fetch_response::{LeaderIdAndEpoch, NodeEndpoint};
use kafka_protocol::protocol::{Encodable, StrBytes};
use uuid::Uuid;

use crate::messages::TopicName;
use crate::request::RequestInfo;

/// The contents of a fetch response.
#[derive(Debug, Clone, Default)]
pub struct FetchResponseData {
    /// Time for which the client should pause because of its quota.
    pub throttle_time_ms: i32,
    /// Top-level error code, or 0 for none. Versions below 7 cannot carry it.
    pub error_code: i16,
    /// The id of the fetch session, or 0 for none.
    pub session_id: i32,
    /// For a full fetch, all requested partitions. The Java client discards a response that omits
    /// one.
    pub topics: Vec<FetchedTopic>,
    /// Endpoints of the brokers that are named as a partition's current leader in this response.
    /// Sent from version 16 on.
    pub endpoints: Vec<NodeEndpoint>,
}

/// A topic in a fetch response. It is identified by name up to version 12, and by id after that.
#[derive(Debug, Clone, Default)]
pub struct FetchedTopic {
    /// The name from the request.
    pub name: TopicName,
    /// The id, from version 13 on.
    pub id: Uuid,
    /// The requested partitions.
    pub partitions: Vec<FetchedPartition>,
}

/// A partition in a fetch response, with its batches from the fetch offset on.
#[derive(Debug, Clone, Default)]
pub struct FetchedPartition {
    /// The partition index.
    pub index: i32,
    /// The error code, or 0 for none.
    pub error_code: i16,
    /// End of the range that consumers may read.
    pub high_watermark: i64,
    /// End of the range that committed readers may read.
    pub last_stable_offset: i64,
    /// The first retained offset. Sent from version 5 on.
    pub log_start_offset: i64,
    /// The current leader, if it is not this broker. Sent from version 12 on.
    pub leader: Option<LeaderIdAndEpoch>,
    /// Complete batches, in order.
    pub batches: Vec<Bytes>,
}

/// Encodes the response frame, including its length prefix, as chunks to be sent in order.
///
/// # Panics
/// If the request is not a fetch.
pub fn encode(request_info: &RequestInfo, fetched: FetchResponseData) -> Vec<Bytes> {
    assert_eq!(
        request_info.api.key,
        ApiKey::Fetch,
        "the response does not match the request's API"
    );
    let version = request_info.version;
    let mut pieces = ChunkEncoder {
        version,
        is_compact: request_info.api.shape.is_compact(version),
        out: BytesMut::new(),
        // Placeholder for the header, which can be encoded only once the length of the body is
        // known.
        done: vec![Bytes::new()],
    };
    pieces.body(fetched);
    let header = pieces.header(request_info.correlation_id);
    pieces.done[0] = header;
    pieces.done
}

struct ChunkEncoder {
    version: i16,
    is_compact: bool,
    out: BytesMut,
    done: Vec<Bytes>,
}

impl ChunkEncoder {
    fn body(&mut self, fetched: FetchResponseData) {
        self.out.put_i32(fetched.throttle_time_ms);
        if self.version >= 7 {
            self.out.put_i16(fetched.error_code);
            self.out.put_i32(fetched.session_id);
        }
        self.count(fetched.topics.len());
        for topic in fetched.topics {
            self.topic(topic);
        }
        let endpoints = fetched.endpoints;
        if self.version >= 16 && !endpoints.is_empty() {
            let bytes: usize = endpoints.iter().map(|endpoint| self.bytes_of(endpoint)).sum();
            let count = endpoints.len() + 1;
            self.out.put_slice(&[1, 0]);
            self.varint(bytes + varint_bytes(count));
            self.varint(count);
            for endpoint in &endpoints {
                self.put(endpoint);
            }
        } else {
            self.no_tagged_fields();
        }
        self.done.push(self.out.split().freeze());
    }

    fn topic(&mut self, topic: FetchedTopic) {
        if self.version >= 13 {
            self.out.put_slice(topic.id.as_bytes());
        } else {
            self.text(&topic.name);
        }
        self.count(topic.partitions.len());
        for partition in topic.partitions {
            self.partition(partition);
        }
        self.no_tagged_fields();
    }

    fn partition(&mut self, partition: FetchedPartition) {
        self.out.put_i32(partition.index);
        self.out.put_i16(partition.error_code);
        self.out.put_i64(partition.high_watermark);
        self.out.put_i64(partition.last_stable_offset);
        if self.version >= 5 {
            self.out.put_i64(partition.log_start_offset);
        }
        // No aborted transactions: the broker has left their records out.
        self.count(0);
        if self.version >= 11 {
            // No preferred read replica.
            self.out.put_i32(-1);
        }
        self.count(partition.batches.iter().map(Bytes::len).sum());
        if !partition.batches.is_empty() {
            self.done.push(self.out.split().freeze());
            self.done.extend(partition.batches);
        }
        match &partition.leader {
            Some(leader) if self.is_compact => {
                self.out.put_slice(&[1, 1]);
                self.varint(self.bytes_of(leader));
                self.put(leader);
            }
            _ => self.no_tagged_fields(),
        }
    }

    /// Encodes the length prefix and the response header.
    fn header(&self, correlation_id: i32) -> Bytes {
        let body: usize = self.done.iter().map(Bytes::len).sum();
        let mut header = BytesMut::with_capacity(9);
        header.put_i32((4 + usize::from(self.is_compact) + body) as i32);
        header.put_i32(correlation_id);
        if self.is_compact {
            header.put_u8(0);
        }
        header.freeze()
    }

    /// Writes a length or a count.
    fn count(&mut self, count: usize) {
        if self.is_compact {
            self.varint(count + 1);
        } else {
            self.out.put_i32(count as i32);
        }
    }

    fn text(&mut self, text: &StrBytes) {
        if self.is_compact {
            self.varint(text.len() + 1);
        } else {
            self.out.put_i16(text.len() as i16);
        }
        self.out.put_slice(text.as_bytes());
    }

    fn no_tagged_fields(&mut self) {
        if self.is_compact {
            self.out.put_u8(0);
        }
    }

    fn varint(&mut self, value: usize) {
        put_varint(&mut self.out, value);
    }

    fn bytes_of(&self, part: &impl Encodable) -> usize {
        part.compute_size(self.version)
            .expect("the field can be encoded in this API version")
    }

    fn put(&mut self, part: &impl Encodable) {
        part.encode(&mut self.out, self.version)
            .expect("the field can be encoded in this API version");
    }
}

fn varint_bytes(value: usize) -> usize {
    value.bit_width().div_ceil(7).max(1) as usize
}

pub(crate) fn put_varint(out: &mut impl BufMut, mut value: usize) {
    while value >= 0x80 {
        out.put_u8(value as u8 | 0x80);
        value >>= 7;
    }
    out.put_u8(value as u8);
}

#[cfg(test)]
mod tests {
    use bytes::Buf;
    use kafka_protocol::messages::fetch_response::{FetchableTopicResponse, PartitionData};
    use kafka_protocol::messages::{BrokerId, FetchResponse, ResponseHeader};
    use kafka_protocol::protocol::{Decodable, HeaderVersion};

    use super::*;
    use crate::Request;

    /// Enough endpoints that their encoded size needs a varint of more than one byte.
    const ENDPOINTS: i32 = 20;

    fn request_info(version: i16) -> RequestInfo {
        let mut frame = BytesMut::new();
        frame.put_i16(ApiKey::Fetch as i16);
        frame.put_i16(version);
        frame.put_i32(7);
        frame.put_i16(-1);
        frame.put_u8(0);
        Request::read(frame.freeze()).expect("a header").info
    }

    fn fetched() -> FetchResponseData {
        let leader = LeaderIdAndEpoch::default()
            .with_leader_id(BrokerId(3))
            .with_leader_epoch(9);
        let batches = vec![Bytes::from(vec![1; 300]), Bytes::from(vec![2; 70_000])];
        let partition = |index, batches, leader: Option<LeaderIdAndEpoch>| FetchedPartition {
            index,
            error_code: if leader.is_none() { 0 } else { 6 },
            high_watermark: 500,
            log_start_offset: 4,
            leader,
            batches,
            last_stable_offset: 450,
        };
        let endpoint = |id| {
            NodeEndpoint::default()
                .with_node_id(BrokerId(id))
                .with_host(StrBytes::from_static_str("broker.example"))
                .with_port(9092)
        };
        FetchResponseData {
            session_id: 0,
            throttle_time_ms: 0,
            error_code: 0,
            topics: vec![FetchedTopic {
                name: TopicName(StrBytes::from_static_str("orders")),
                id: Uuid::from_bytes([5; 16]),
                partitions: vec![
                    partition(0, batches, None),
                    partition(1, Vec::new(), None),
                    partition(2, Vec::new(), Some(leader)),
                ],
            }],
            endpoints: (1..=ENDPOINTS).map(endpoint).collect(),
        }
    }

    /// Returns the equivalent of `fetched()` in the generic encoder's types, limited to the fields
    /// of `version`.
    fn expected(version: i16) -> FetchResponse {
        let of = fetched();
        let topic = &of.topics[0];
        let partitions = topic.partitions.iter().map(|partition| {
            let leader = partition.leader.clone().filter(|_| version >= 12);
            PartitionData::default()
                .with_partition_index(partition.index)
                .with_error_code(partition.error_code)
                .with_high_watermark(500)
                .with_last_stable_offset(450)
                .with_log_start_offset(if version >= 5 { 4 } else { -1 })
                .with_aborted_transactions(Some(Vec::new()))
                .with_current_leader(leader.unwrap_or_default())
                .with_records(Some(partition.batches.concat().into()))
        });
        let mut expected = FetchableTopicResponse::default().with_partitions(partitions.collect());
        if version >= 13 {
            expected.topic_id = topic.id;
        } else {
            expected.topic = topic.name.clone();
        }
        let endpoints = if version >= 16 { of.endpoints } else { Vec::new() };
        FetchResponse::default()
            .with_responses(vec![expected])
            .with_node_endpoints(endpoints)
    }

    #[test]
    fn independent_decoder_reads_every_version() {
        for version in 4..=16 {
            let pieces = encode(&request_info(version), fetched());
            let mut frame = Bytes::from(pieces.concat());
            assert_eq!(frame.get_i32() as usize, frame.len(), "version {version}");
            let header_version = FetchResponse::header_version(version);
            let header = ResponseHeader::decode(&mut frame, header_version).expect("a header");
            assert_eq!(header.correlation_id, 7);
            let read = FetchResponse::decode(&mut frame, version).expect("an answer");
            assert_eq!(read, expected(version), "version {version}");
            assert!(frame.is_empty(), "version {version}");
        }
    }

    #[test]
    fn batches_are_not_copied() {
        let fetched = fetched();
        let batch = fetched.topics[0].partitions[0].batches[1].clone();
        let pieces = encode(&request_info(12), fetched);
        assert!(pieces.iter().any(|piece| piece.as_ptr() == batch.as_ptr()));
        let besides: usize = pieces.iter().map(Bytes::len).sum::<usize>() - 70_300;
        assert!(besides < 200, "{besides} bytes stand around the batches");
    }
}
