//! The ids and epochs of fetch sessions (KIP-227). A connection has at most one session, which ends
//! with it. A client whose session is not found starts another.

use tidelog_broker::service::log::session::FetchSession;
use tidelog_types::ErrorCode;

/// The first version of Fetch that has topic ids in place of names.
const IDS_SINCE: i16 = 13;

pub(crate) struct NumberedSession {
    pub(crate) id: i32,
    /// The epoch of the next request.
    epoch: i32,
    has_ids: bool,
    pub(crate) partitions: FetchSession,
}

impl NumberedSession {
    pub(crate) fn new(partitions: FetchSession, version: i16) -> Self {
        let id = (uuid::Uuid::new_v4().as_u128() as i32 & i32::MAX).max(1);
        Self {
            id,
            epoch: 0,
            has_ids: version >= IDS_SINCE,
            partitions,
        }
    }

    /// Checks the numbers of an incremental fetch. Java's client switches between topic names and
    /// ids when a topic is deleted or created, and would drop the records of the other kind.
    pub(crate) fn check(session: Option<&Self>, id: i32, epoch: i32, version: i16) -> Result<(), ErrorCode> {
        match session.filter(|session| session.id == id && session.has_ids == (version >= IDS_SINCE)) {
            None => Err(ErrorCode::FetchSessionIdNotFound),
            Some(session) if session.epoch != epoch => Err(ErrorCode::InvalidFetchSessionEpoch),
            Some(_) => Ok(()),
        }
    }

    pub(crate) fn advance(&mut self) {
        self.epoch = self.epoch.checked_add(1).unwrap_or(1);
    }
}
