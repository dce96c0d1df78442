//! Conversions for `v1::Error`, which carries partition-level errors.

use tidelog_types::{BrokerId, ErrorCode, LeaderEpoch, Offset, Refusal};

use crate::v1;

impl From<Refusal> for v1::Error {
    fn from(error: Refusal) -> Self {
        Self {
            code: error.code.number(),
            message: error.message,
            // The address depends on the listener that received the request, so the responding
            // service fills it in.
            leader: error.leader.map(|(broker, epoch)| v1::Leader {
                broker_id: broker.get(),
                leader_epoch: epoch.0,
                address: String::new(),
            }),
            records: error.records,
            end_offset: error.end_offset.map(|end| end.0),
        }
    }
}

impl From<v1::Error> for Refusal {
    fn from(error: v1::Error) -> Self {
        let leader = error
            .leader
            .and_then(|leader| Some((BrokerId::new(leader.broker_id)?, LeaderEpoch(leader.leader_epoch))));
        // A newer broker may send codes that this build does not know. The message still reaches
        // the user.
        let code = ErrorCode::from_number(error.code).unwrap_or(ErrorCode::UnknownServerError);
        Self {
            code,
            message: error.message,
            leader,
            records: error.records,
            end_offset: error.end_offset.map(Offset),
        }
    }
}
