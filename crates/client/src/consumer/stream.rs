//! A consumer's records as a stream.

use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures_util::stream::BoxStream;
use futures_util::{Stream, StreamExt as _};
use parking_lot::Mutex;
use tokio::task::JoinSet;

use super::shared::Shared;
use crate::error::Result;
use crate::record::ConsumedRecord;

/// The stream of [`Consumer::stream`](super::Consumer::stream). It keeps its consumer running.
#[must_use = "a stream delivers records only while it is polled"]
pub struct RecordStream {
    records: BoxStream<'static, Result<ConsumedRecord>>,
    _tasks: Arc<Mutex<JoinSet<()>>>,
}

impl RecordStream {
    pub(super) fn new(shared: Arc<Shared>, tasks: Arc<Mutex<JoinSet<()>>>) -> Self {
        let records = futures_util::stream::unfold(Some(shared), |shared| async move {
            let shared = shared?;
            match shared.recv(false).await {
                Err(_) if shared.is_closed() => None,
                Err(error) if shared.has_ended() => Some((Err(error), None)),
                result => Some((result, Some(shared))),
            }
        });
        Self {
            records: records.fuse().boxed(),
            _tasks: tasks,
        }
    }
}

impl Stream for RecordStream {
    type Item = Result<ConsumedRecord>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.records.poll_next_unpin(context)
    }
}

impl fmt::Debug for RecordStream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("RecordStream")
    }
}
