//! Counts the entries of a large request to the Log service before it is decoded. An empty record
//! has two bytes, and takes over a hundred in memory.

use std::any::TypeId;

use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};
use tonic::Status;

use crate::v1;

/// Maximum number of partitions, records and headers in one request.
const MAX_ENTRIES: usize = 500_000;

#[derive(Clone, Copy)]
enum Shape {
    Produce,
    Partition,
    Conditional,
    Records,
    Record,
    /// A request whose only list is that of its partitions.
    Flat,
    Leaf,
}

impl Shape {
    /// Returns the shape of a field that counts as an entry.
    const fn field(self, number: u32) -> Option<Self> {
        match (self, number) {
            (Self::Produce, 4) => Some(Self::Partition),
            (Self::Partition, 8) => Some(Self::Conditional),
            (Self::Partition, 5 | 7) | (Self::Conditional, 3) => Some(Self::Records),
            (Self::Records, 1) => Some(Self::Record),
            (Self::Record, 3) | (Self::Flat, _) => Some(Self::Leaf),
            _ => None,
        }
    }

    /// Returns `None` if `left` runs out, or the message is malformed.
    fn count(self, mut bytes: &[u8], left: &mut usize) -> Option<()> {
        while !bytes.is_empty() && !matches!(self, Self::Leaf) {
            let (number, wire_type) = decode_key(&mut bytes).ok()?;
            if let (Some(shape), WireType::LengthDelimited) = (self.field(number), wire_type) {
                let length = usize::try_from(decode_varint(&mut bytes).ok()?).ok()?;
                *left = left.checked_sub(1)?;
                shape.count(bytes.split_off(..length)?, left)?;
            } else {
                skip_field(wire_type, number, &mut bytes, DecodeContext::default()).ok()?;
            }
        }
        Some(())
    }
}

pub(crate) fn check(message: TypeId, bytes: &[u8]) -> Result<(), Status> {
    if bytes.len() <= 2 * MAX_ENTRIES {
        return Ok(());
    }
    let shapes = [
        (TypeId::of::<v1::ProduceRequest>(), Shape::Produce),
        (TypeId::of::<v1::FetchRequest>(), Shape::Flat),
        (TypeId::of::<v1::ListOffsetsRequest>(), Shape::Flat),
        (TypeId::of::<v1::DeleteRecordsRequest>(), Shape::Flat),
    ];
    let (found, mut left) = (shapes.iter().find(|(id, _)| *id == message), MAX_ENTRIES);
    if found.is_none_or(|(_, shape)| shape.count(bytes, &mut left).is_some()) {
        return Ok(());
    }
    if left > 0 {
        return Err(Status::internal("the request is not a valid Protobuf message"));
    }
    Err(Status::invalid_argument(format!(
        "the request has more than {MAX_ENTRIES} partitions, records and headers; split it"
    )))
}

#[cfg(test)]
mod tests {
    use prost::Message as _;

    use super::*;
    use crate::v1::partition_produce::Data;

    #[test]
    fn records_and_headers_count_in_every_kind_of_produce() {
        let record = v1::Record {
            headers: vec![v1::Header::default(); 9],
            ..Default::default()
        };
        let records = v1::PlainRecords {
            records: vec![record; 100],
            producer: None,
        };
        let at = v1::ConditionalAppend {
            expected_offset: 1,
            data: Some(v1::conditional_append::Data::Records(records.clone())),
        };
        for data in [Data::Records(records.clone()), Data::Once(records), Data::At(at)] {
            let partition = v1::PartitionProduce {
                topic: "t".repeat(200),
                data: Some(data),
                ..Default::default()
            };
            let request = v1::ProduceRequest {
                partitions: vec![partition],
                ..Default::default()
            };
            let passes = |times| {
                check(
                    TypeId::of::<v1::ProduceRequest>(),
                    &request.encode_to_vec().repeat(times),
                )
                .is_ok()
            };
            assert!(passes(490) && !passes(500));
        }
    }
}
