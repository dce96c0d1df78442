//! Passes a stream's fetch session from one request to the next, in their order.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use tidelog_broker::service::log::session::FetchSession;
use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;

pub(super) struct StreamSession {
    /// The newest turn's session, and the token that ends its wait.
    newest: Mutex<(oneshot::Receiver<FetchSession>, CancellationToken)>,
    has_ended: AtomicBool,
}

/// One request's use of the session. If it does not pass the session on, the stream has none.
pub(super) struct Turn {
    pub(super) before: oneshot::Receiver<FetchSession>,
    pub(super) after: oneshot::Sender<FetchSession>,
    pub(super) hurry: CancellationToken,
}

impl StreamSession {
    pub(super) fn new(session: FetchSession) -> Arc<Self> {
        let (after, next) = oneshot::channel();
        let _ = after.send(session);
        Arc::new(Self {
            newest: Mutex::new((next, CancellationToken::new())),
            has_ended: AtomicBool::new(false),
        })
    }

    /// Takes the next turn, and ends the wait of the one before it.
    pub(super) fn turn(&self) -> Turn {
        let ((after, next), hurry) = (oneshot::channel(), CancellationToken::new());
        let (before, earlier) = std::mem::replace(&mut *self.newest.lock(), (next, hurry.clone()));
        earlier.cancel();
        Turn { before, after, hurry }
    }

    pub(super) fn end(&self) {
        self.has_ended.store(true, Ordering::Relaxed);
    }

    pub(super) fn is_open(&self) -> bool {
        !self.has_ended.load(Ordering::Relaxed)
    }
}
