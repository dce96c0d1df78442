//! Encoding of the calls of a cut.

use tidelog_archive::points::{Call, CutId, Order, Reply, Stage};
use tidelog_cluster::bucket::Lag;
use tidelog_proto::internal::v1 as pb;
use tidelog_proto::internal::v1::cut_call::Step;
use tidelog_proto::storage::v1::PartitionExample;
use tidelog_types::{LeaderEpoch, PartitionIndex, TopicId, TopicIdPartition};

use super::codec;

pub(super) const MAX_MESSAGE_BYTES: usize = 32 * 1024 * 1024;
pub(super) const MALFORMED: &str =
    "cannot parse another broker's message; check that all brokers run the same version";

pub(super) fn call_to(cut: CutId, call: &Call) -> pb::CutCall {
    let (step, orders): (_, &[Order]) = match call {
        Call::Prepare => (Step::Prepare, &[]),
        Call::Note(Stage::Transactions) => (Step::NoteTransactions, &[]),
        Call::Note(Stage::Readers) => (Step::NoteReaders, &[]),
        Call::Note(Stage::Records) => (Step::NoteRecords, &[]),
        Call::Release => (Step::Release, &[]),
        Call::Pack(orders) => (Step::Pack, orders),
        Call::End => (Step::End, &[]),
    };
    pb::CutCall {
        round: cut.round,
        attempt: cut.attempt,
        step: step.into(),
        previous: Some(codec::rows_to(
            orders.iter().map(|order| (&order.partition, &order.previous)),
        )),
        leader_epochs: orders.iter().map(|order| order.leader_epoch.0).collect(),
    }
}

pub(super) fn call_from(call: pb::CutCall) -> Option<(CutId, Call)> {
    let cut = CutId {
        round: call.round,
        attempt: call.attempt,
    };
    let call = match call.step() {
        Step::Unspecified => return None,
        Step::Prepare => Call::Prepare,
        Step::NoteTransactions => Call::Note(Stage::Transactions),
        Step::NoteReaders => Call::Note(Stage::Readers),
        Step::NoteRecords => Call::Note(Stage::Records),
        Step::Release => Call::Release,
        Step::Pack => {
            let rows = codec::rows_from(&call.previous?)?
                .into_iter()
                .zip(call.leader_epochs);
            let orders = rows.map(|((partition, previous), epoch)| Order {
                partition,
                leader_epoch: LeaderEpoch(epoch),
                previous,
            });
            Call::Pack(orders.collect())
        }
        Step::End => Call::End,
    };
    Some((cut, call))
}

pub(super) fn reply_to(reply: &Reply) -> pb::CutReply {
    let rows = reply
        .rows
        .iter()
        .filter_map(|(id, row)| Some((id, row.as_ref().ok()?)));
    let behind = reply.rows.iter().filter_map(|(id, row)| {
        Some(PartitionExample {
            lag: *row.as_ref().err()? as u32,
            topic_id: codec::id_to(id.topic_id.as_bytes()),
            partition: id.partition.0,
        })
    });
    pb::CutReply {
        leaked: reply.has_leaked,
        history_ms: reply.history_ms,
        rows: Some(codec::rows_to(rows)),
        behind: behind.collect(),
        packs: reply
            .packs
            .iter()
            .map(|(name, pack)| codec::pack_to(*name, *pack))
            .collect(),
    }
}

pub(super) fn reply_from(reply: pb::CutReply) -> Option<Reply> {
    let rows = codec::rows_from(&reply.rows?)?
        .into_iter()
        .map(|(id, row)| Some((id, Ok(row))));
    let behind = reply.behind.iter().map(|one| {
        let id = TopicIdPartition {
            topic_id: TopicId::from_slice(&one.topic_id)?,
            partition: PartitionIndex(one.partition),
        };
        Some((id, Err(Lag::from_number(one.lag)?)))
    });
    Some(Reply {
        has_leaked: reply.leaked,
        history_ms: reply.history_ms,
        rows: rows.chain(behind).collect::<Option<_>>()?,
        packs: reply.packs.iter().map(codec::pack_from).collect::<Option<_>>()?,
    })
}

/// Decodes `data` as each object and message.
#[cfg(any(test, feature = "fuzzing"))]
pub(crate) fn fuzz_target(data: &[u8]) {
    use prost::Message as _;

    let _ = codec::decode_point(bytes::Bytes::copy_from_slice(data));
    let _ = codec::decode_notice(data);
    let _ = pb::CutCall::decode(data).map(call_from);
    let _ = pb::CutReply::decode(data).map(reply_from);
}
