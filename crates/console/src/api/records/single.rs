//! Reads and sends one record, which may be as large as a decompressed batch.

use std::time::Duration;

use axum::body::Body;
use bytes::Bytes;
use tidelog_client::ConsumedRecord;
use tidelog_client::admin::{StoredBatch, TopicDescription};
use tidelog_fair::Lease;
use tokio::time::Instant;

use super::source::TopicSource;
use crate::error::ApiError;
use crate::limits::{MIB, transfer, work};
use crate::records::sweep::{first_from, rendered};
use crate::records::{ReadError, Render};
use crate::sessions::Session;

/// Time for which a request goes on asking leaders that hold all its records back.
pub(super) const MAX_DELAY: Duration = Duration::from_secs(10);
/// JSON up to this size is made at once. A thread writes larger JSON while it is sent.
const MAX_RENDERED_BYTES: usize = 2 * MIB;

/// A record, with room for the batch that it keeps in memory.
pub(in crate::api) struct SingleRecord {
    pub(in crate::api) record: ConsumedRecord,
    claim: Lease,
    batch_bytes: usize,
}

impl SingleRecord {
    /// Reads the record at a partition and offset, if there is one.
    pub(in crate::api) async fn read(
        session: &Session,
        topic: &TopicDescription,
        place: (u32, u64),
    ) -> Result<Option<Self>, ApiError> {
        let deadline = Instant::now() + MAX_DELAY;
        loop {
            // The size is known only afterwards. The room is given back between attempts.
            let claim = session
                .limits
                .downloads
                .take(&session.user, StoredBatch::MAX_OPENED_BYTES)
                .await;
            let source = TopicSource::of(session, topic)?;
            let take =
                move |record: ConsumedRecord, bytes| (record.offset == place.1).then_some((record, bytes));
            match first_from(&source, place, take).await {
                Err(ReadError::Withheld) if Instant::now() < deadline => {}
                found => {
                    return Ok(found?.map(|(record, batch_bytes)| Self {
                        record,
                        claim,
                        batch_bytes,
                    }));
                }
            }
        }
    }

    /// Returns a body with the record's value.
    pub(in crate::api) fn value(mut self) -> Body {
        self.claim.shrink_to(self.batch_bytes);
        transfer::of_parts(self.claim, self.record.value.into_iter().collect())
    }

    /// Returns a body with the record's JSON between two texts.
    pub(in crate::api) async fn json(
        self,
        session: &Session,
        render: Render,
        [head, tail]: [Bytes; 2],
    ) -> Result<Body, ApiError> {
        let decoder = session.decoder.clone();
        let (mut single, parts, json) = work(move |_| {
            let parts = decoder.decode_blocking(&self.record)?;
            let json = rendered(render, (&self.record, &parts), MAX_RENDERED_BYTES);
            Ok::<_, ApiError>((self, parts, json))
        })
        .await?;
        if let Some(json) = json {
            single.claim.shrink_to(json.len());
            return Ok(transfer::of_parts(single.claim, vec![head, json.into(), tail]));
        }
        single
            .claim
            .shrink_to((single.batch_bytes + parts.size_bytes()).max(transfer::THREAD_BYTES));
        Ok(transfer::of_writer(single.claim, move |out| {
            out.write_all(&head)?;
            render(&single.record, &parts, out)?;
            out.write_all(&tail)
        }))
    }
}
