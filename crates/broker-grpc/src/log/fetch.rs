//! Serves one fetch, within the memory that all consumers' responses share.

use std::sync::Arc;

use bytes::Bytes;
use prost::Message as _;
use tidelog_broker::service::log::fetch::PartitionRef;
use tidelog_broker::service::log::session::FetchSession;
use tidelog_broker::service::log::{FetchResponse, LogService, PartitionData};
use tidelog_broker::service::{Caller, TopicRef};
use tidelog_broker_net::http::HttpConnection;
use tidelog_proto::v1;
use tidelog_types::{ErrorCode, Offset, PartitionIndex, Refusal};
use tokio::sync::Semaphore;
use tonic::Request;

use super::encode::{FetchKey, PartitionKey};
use super::session::{StreamSession, Turn};
use super::{decode, encode, pieces};
use crate::refusals::refusal;

/// Memory of each connection for responses that find the shared budget used up, in bytes. It lets a
/// consumer of batches of the default size go on beside others that do not read their responses.
const SPARE_BYTES: usize = 2 * 1024 * 1024;

/// Maximum size of a response of plain records, in bytes. While it is built, it is in memory three
/// times: as batches, as records, and encoded.
const MAX_PLAIN_BYTES: usize = 16 * 1024 * 1024;

/// The unused part of a connection's [`SPARE_BYTES`].
#[derive(Clone)]
struct Spare(Arc<Semaphore>);

/// Serves the fetches of one call. Cheap to clone.
#[derive(Clone)]
pub(super) struct Fetcher {
    service: LogService,
    caller: Caller,
    spare: Spare,
    /// `None` for a unary call, whose response must fit the default message limit of gRPC clients.
    session: Option<Arc<StreamSession>>,
}

type Results = Vec<Result<PartitionData, Refusal>>;

impl Fetcher {
    pub(super) fn new<T>(service: LogService, caller: Caller, request: &Request<T>, is_unary: bool) -> Self {
        let new = || Spare(Arc::new(Semaphore::new(SPARE_BYTES)));
        let connection = request.extensions().get::<Arc<HttpConnection>>();
        let spare = connection.map_or_else(new, |one| one.state.lock().get_or_insert_with(new).clone());
        Self {
            session: (!is_unary).then(|| StreamSession::new(FetchSession::new(&service, &caller))),
            service,
            caller,
            spare,
        }
    }

    /// Returns the pieces of the encoded response. Its memory stays reserved until they are
    /// dropped. Requests use the session in the order of these calls.
    pub(super) fn read(self, request: v1::FetchRequest) -> impl Future<Output = Vec<Bytes>> + Send {
        let session = self.session.as_ref().filter(|_| request.in_session);
        let turn = session.map(|session| session.turn());
        async move {
            if !request.plain_records {
                return self.read_here(request, turn).await;
            }
            let (cpu, party) = (self.service.resources().cpu.clone(), self.caller.party());
            cpu.run(&party, self.read_here(request, turn)).await
        }
    }

    async fn read_here(self, request: v1::FetchRequest, turn: Option<Turn>) -> Vec<Bytes> {
        let wants_records = request.plain_records;
        let (keys, mut request, correlation_id) = decode::fetch(request);
        if wants_records {
            request.max_bytes = request.max_bytes.min(MAX_PLAIN_BYTES);
        }
        let records_bytes = wants_records.then_some(request.max_bytes);
        if let Some(turn) = turn {
            let named = keys
                .iter()
                .map(|named| session_key(&named.key.topic, named.key.partition));
            if let Ok(mut session) = turn.before.await {
                // A partition that is named again is reported again.
                session.forget(named.clone());
                if session.keep(named.zip(request.partitions.iter().cloned())) {
                    let (due, fetched) = session.fetch(&self.caller, &request, &turn.hurry).await;
                    let keys: Vec<_> = due.iter().map(|key| fetch_key(key, &session)).collect();
                    let pieces = self
                        .respond(
                            &keys,
                            fetched,
                            (records_bytes, correlation_id),
                            Some(&mut session),
                        )
                        .await;
                    let _ = turn.after.send(session);
                    return pieces;
                }
            }
            self.session.iter().for_each(|session| session.end());
        }
        let fetched = self.service.fetch(&self.caller, request).await;
        self.respond(&keys, fetched, (records_bytes, correlation_id), None)
            .await
    }

    async fn respond(
        &self,
        keys: &[FetchKey],
        fetched: FetchResponse,
        (records_bytes, correlation_id): (Option<usize>, u64),
        session: Option<&mut FetchSession>,
    ) -> Vec<Bytes> {
        let (wants_records, in_session) = (records_bytes.is_some(), session.is_some());
        let finish = |response: v1::FetchResponse| {
            if let Some(session) = session {
                advance(session, &response);
            }
            response
        };
        let (results, mut permit) = (fetched.partitions, fetched.permit);
        // Only decoding tells the size of plain records. Nothing decoded is kept while waiting.
        let attempts: &[bool] = if fetched.is_out_of_memory {
            &[]
        } else {
            &[wants_records, false]
        };
        for &may_wait in attempts {
            let response = self.response(keys, results.clone(), (records_bytes, correlation_id), in_session);
            let length = response.encoded_len();
            if self.service.hold(&self.caller, &mut permit, length) {
                return pieces::encode(finish(response), length, permit);
            }
            if let Ok(spare) = Arc::clone(&self.spare.0).try_acquire_many_owned(length as u32) {
                return pieces::encode(finish(response), length, spare);
            }
            drop(response);
            if !may_wait {
                break;
            }
            match self.service.wait_for_memory(&self.caller, length).await {
                Some(larger) => permit = larger,
                None => break,
            }
        }
        let no_memory = self
            .service
            .memory_shortage(&self.caller)
            .refusal(ErrorCode::RequestTimedOut)
            .with_advice("retry the fetch, and look for consumers that do not read their responses");
        let results = results.into_iter().map(|result| match result {
            Ok(data) if !data.batches.is_empty() || data.next_offset < data.readable_end => {
                Err(no_memory.clone())
            }
            other => other,
        });
        let response = self.response(keys, results.collect(), (None, correlation_id), in_session);
        let length = response.encoded_len();
        pieces::encode(finish(response), length, ())
    }

    /// Builds a response of batches, or with `records_bytes` of plain records up to that size.
    fn response(
        &self,
        keys: &[FetchKey],
        results: Results,
        (records_bytes, correlation_id): (Option<usize>, u64),
        in_session: bool,
    ) -> v1::FetchResponse {
        let partitions = match records_bytes {
            Some(max_bytes) => {
                let offsets = keys.iter().map(|place| Offset(place.fetch_offset));
                let batches = offsets.zip(results).collect();
                LogService::open_batches(batches, max_bytes, encode::record)
            }
            None => results.into_iter().map(|data| Ok((data?, Vec::new()))).collect(),
        };
        let refusal = |error| refusal(&self.caller, &self.service.image(), error);
        let response = v1::FetchResponse {
            correlation_id,
            partitions: encode::fetched(keys.to_vec(), partitions, in_session, refusal),
            has_session: self.session.as_ref().is_some_and(|session| session.is_open()),
        };
        if self.session.is_none() {
            encode::shortened(response)
        } else {
            response
        }
    }
}

/// Forgets the partitions that the reader will name again. The others go on at their next offsets,
/// because plain records leave out markers and aborted batches.
fn advance(session: &mut FetchSession, response: &v1::FetchResponse) {
    let mut served = Vec::new();
    for one in &response.partitions {
        let key = session_key(&one.topic, one.partition);
        if one.error.is_some() || !one.batches.is_empty() || !one.records.is_empty() {
            served.push(key);
        } else {
            session.skip_to(&key, Offset(one.next_offset));
        }
    }
    session.forget(served);
}

/// A response has no topic ids, so a session keeps one partition of each name.
fn session_key(topic: &str, partition: u32) -> PartitionRef {
    (TopicRef::named(topic), PartitionIndex(partition))
}

fn fetch_key(key: &PartitionRef, session: &FetchSession) -> FetchKey {
    let topic = match &key.0 {
        TopicRef::Named { name, .. } => name.to_string(),
        TopicRef::Id(id) => id.to_string(),
    };
    FetchKey {
        key: PartitionKey {
            topic,
            partition: key.1.0,
        },
        fetch_offset: session.fetch_offset(key).unwrap_or_default().0,
    }
}
