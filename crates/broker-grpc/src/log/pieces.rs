//! Encodes a fetch response in pieces, so that its large batches are sent without a copy.

use bytes::{Bytes, BytesMut};
use prost::Message as _;
use prost::encoding::{WireType, encode_key, encode_varint};
use tidelog_proto::v1;

use crate::encoded;

/// Smaller batches are copied, which costs less than a frame and a write of their own.
const SHARED_BYTES: usize = 32 * 1024;
/// The field numbers of `FetchResponse.partitions` and `PartitionFetched.batches`.
const PARTITIONS: u32 = 2;
const BATCHES: u32 = 7;

/// Encodes a response of `length` bytes with its prefix. `guard` is dropped with the last piece.
pub(super) fn encode(
    mut response: v1::FetchResponse,
    length: usize,
    guard: impl Send + 'static,
) -> Vec<Bytes> {
    let is_shared = |batch: &Bytes| batch.len() >= SHARED_BYTES;
    let batches = response
        .partitions
        .iter()
        .flat_map(|partition| &partition.batches);
    let shared_bytes: usize = batches.filter(|batch| is_shared(batch)).map(Bytes::len).sum();
    let mut copied = BytesMut::with_capacity(encoded::PREFIX_BYTES + length - shared_bytes);
    let mut pieces = Vec::new();
    encoded::put_prefix(&mut copied, length);
    // Protobuf allows a message's fields in any order.
    let partitions = std::mem::take(&mut response.partitions);
    response.encode_raw(&mut copied);
    for mut partition in partitions {
        begin_field(PARTITIONS, partition.encoded_len(), &mut copied);
        let batches = std::mem::take(&mut partition.batches);
        partition.encode_raw(&mut copied);
        for batch in batches {
            begin_field(BATCHES, batch.len(), &mut copied);
            if is_shared(&batch) {
                pieces.extend([copied.split().freeze(), batch]);
            } else {
                copied.extend_from_slice(&batch);
            }
        }
    }
    let last = pieces.pop_if(|_| copied.is_empty());
    pieces.push(encoded::guarded(last.unwrap_or_else(|| copied.freeze()), guard));
    pieces
}

fn begin_field(number: u32, length: usize, into: &mut BytesMut) {
    encode_key(number, WireType::LengthDelimited, into);
    encode_varint(length as u64, into);
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    fn response(sizes: &[&[usize]]) -> v1::FetchResponse {
        let partition = |(sizes, partition): (&&[usize], u8)| v1::PartitionFetched {
            topic: "orders".to_owned(),
            partition: partition.into(),
            batches: sizes.iter().map(|size| vec![partition; *size].into()).collect(),
            next_offset: 9,
            stable_offset: Some(0),
            ..Default::default()
        };
        v1::FetchResponse {
            has_session: true,
            correlation_id: 7,
            partitions: sizes.iter().zip(1..).map(partition).collect(),
        }
    }

    #[test]
    fn pieces_decode_as_the_response_and_the_last_holds_the_guard() {
        let large = SHARED_BYTES;
        let cases: [&[&[usize]]; 5] = [
            &[],
            &[&[], &[70]],
            &[&[large]],
            &[&[large, large, 70], &[]],
            &[&[70, large], &[large - 1, 3 * large]],
        ];
        for sizes in cases {
            let (response, guard) = (response(sizes), Arc::new(()));
            let length = response.encoded_len();
            let mut pieces = encode(response.clone(), length, Arc::clone(&guard));
            let whole = pieces.concat();
            let (prefix, message) = whole.split_at(encoded::PREFIX_BYTES);
            assert_eq!(prefix, [&[0][..], &(length as u32).to_be_bytes()].concat());
            assert_eq!(message.len(), length);
            assert_eq!(v1::FetchResponse::decode(message).unwrap(), response);
            for batch in response
                .partitions
                .iter()
                .flat_map(|partition| &partition.batches)
            {
                let is_shared = pieces.iter().any(|piece| piece.as_ptr() == batch.as_ptr());
                assert_eq!(is_shared, batch.len() >= large);
            }
            let last = pieces.pop();
            drop(pieces);
            assert_eq!(Arc::strong_count(&guard), 2);
            drop(last);
            assert_eq!(Arc::strong_count(&guard), 1);
        }
    }
}
