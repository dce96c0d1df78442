//! Runs the calls of a gRPC or HTTP connection on the threads for long work, with the encoding of
//! their responses. A client that does not read gets back-pressure: its next calls wait.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use axum::body::{Body, HttpBody};
use axum::response::Response;
use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use hyper::body::{Frame, SizeHint};
use tidelog_fair::{Cpu, Party, Work};
use tokio::sync::{Semaphore, watch};

use super::sent::guarded;

/// Maximum number of calls of one connection that have a turn.
const MAX_TURNS: usize = 32;
/// Time after which a call gives up its turn, so that calls that wait for a dead broker do not hold
/// up the others.
const TURN: Duration = Duration::from_millis(250);
/// No call starts while the connection has this many unsent bytes of such calls.
const MAX_UNSENT_BYTES: usize = 2 * 1024 * 1024;

/// The long calls of one connection.
pub struct LongCalls {
    turns: Arc<Semaphore>,
    unsent: watch::Sender<usize>,
}

impl Default for LongCalls {
    fn default() -> Self {
        Self {
            turns: Arc::new(Semaphore::new(MAX_TURNS)),
            unsent: watch::Sender::new(0),
        }
    }
}

impl LongCalls {
    /// Runs a call in its party's time. Dropping the future ends the call.
    pub async fn run(&self, cpu: &Cpu, party: &Party, mut call: BoxFuture<'static, Response>) -> Response {
        let turn = Arc::clone(&self.turns).acquire_owned().await;
        let (unsent, owner) = (self.unsent.clone(), (cpu.clone(), party.clone()));
        let work = async move {
            let _ = unsent
                .subscribe()
                .wait_for(|bytes| *bytes < MAX_UNSENT_BYTES)
                .await;
            let response = if let Ok(response) = tokio::time::timeout(TURN, &mut call).await {
                response
            } else {
                drop(turn);
                call.await
            };
            response.map(|body| Body::new(LongBody::new(Source { body, unsent }, owner)))
        };
        cpu.run(party, work).await
    }
}

/// Bytes that count as unsent until this is dropped.
struct Unsent(watch::Sender<usize>, usize);

impl Drop for Unsent {
    fn drop(&mut self) {
        self.0.send_modify(|bytes| *bytes -= self.1);
    }
}

type Piece = Result<Frame<Bytes>, axum::Error>;

/// A body that encodes its frames when it is asked for them.
struct Source {
    body: Body,
    unsent: watch::Sender<usize>,
}

impl Source {
    async fn next(&mut self) -> Option<Piece> {
        let piece = poll_fn(|context| Pin::new(&mut self.body).poll_frame(context)).await?;
        let count = |data: Bytes| {
            let length = data.len();
            self.unsent.send_modify(|bytes| *bytes += length);
            guarded(data, Unsent(self.unsent.clone(), length))
        };
        Some(piece.map(|frame| frame.map_data(count)))
    }
}

struct LongBody {
    ready: VecDeque<Piece>,
    /// `None` at the end, and while `encoding` has it.
    source: Option<Source>,
    encoding: Option<Work<(Option<Piece>, Source)>>,
    owner: (Cpu, Party),
    size: SizeHint,
}

impl LongBody {
    /// Encodes the first frames at once. For most calls that is the whole response.
    fn new(source: Source, owner: (Cpu, Party)) -> Self {
        let mut body = Self {
            ready: VecDeque::new(),
            size: source.body.size_hint(),
            source: Some(source).filter(|source| !source.body.is_end_stream()),
            encoding: None,
            owner,
        };
        while body.ready.len() < 2
            && let Some(piece) = body
                .source
                .as_mut()
                .and_then(|source| source.next().now_or_never())
        {
            body.push(piece);
        }
        body
    }

    fn push(&mut self, piece: Option<Piece>) {
        let is_data = matches!(&piece, Some(Ok(frame)) if frame.is_data());
        self.source
            .take_if(|source| !is_data || source.body.is_end_stream());
        self.ready.extend(piece);
    }
}

impl HttpBody for LongBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Piece>> {
        if self.ready.is_empty()
            && let Some(mut source) = self.source.take()
        {
            let (cpu, party) = &self.owner;
            self.encoding = Some(cpu.run(party, async move { (source.next().await, source) }));
        }
        if let Some(encoding) = &mut self.encoding {
            let (piece, source) = ready!(encoding.poll_unpin(context));
            (self.encoding, self.source) = (None, Some(source));
            self.push(piece);
        }
        // The size is that of the whole body, for its header.
        self.size = SizeHint::default();
        Poll::Ready(self.ready.pop_front())
    }

    fn is_end_stream(&self) -> bool {
        self.ready.is_empty() && self.source.is_none() && self.encoding.is_none()
    }

    fn size_hint(&self) -> SizeHint {
        self.size
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use futures::StreamExt as _;
    use futures::stream::FuturesUnordered;
    use tidelog_fair::Resources;
    use tokio::time::timeout;

    use super::*;

    /// The paused clock advances only while no thread has work.
    #[tokio::test(start_paused = true)]
    async fn calls_wait_until_earlier_responses_are_read() {
        let (calls, cpu) = (LongCalls::default(), Resources::default().cpu);
        let large = || async { Response::new(vec![0; MAX_UNSENT_BYTES].into()) }.boxed();
        let unread = calls.run(&cpu, &Party::Brokers, large()).await;
        assert_eq!(unread.body().size_hint().exact(), Some(MAX_UNSENT_BYTES as u64));
        let mut more: FuturesUnordered<_> = (0..100)
            .map(|_| calls.run(&cpu, &Party::Brokers, large()))
            .collect();
        assert!(timeout(Duration::from_mins(1), more.next()).await.is_err());
        drop(unread);
        assert_eq!(more.count().await, 100);
    }

    #[tokio::test(start_paused = true)]
    async fn calls_that_hang_give_up_their_turns() {
        let (calls, cpu) = (LongCalls::default(), Resources::default().cpu);
        let hanging = (0..2 * MAX_TURNS).map(|_| std::future::pending().boxed());
        let all = hanging.chain([async { Response::default() }.boxed()]);
        let mut all: FuturesUnordered<_> = all.map(|call| calls.run(&cpu, &Party::Brokers, call)).collect();
        let answered = timeout(4 * TURN, all.next()).await.unwrap().unwrap();
        assert!(answered.body().is_end_stream());
    }

    #[tokio::test]
    async fn every_frame_is_encoded_off_the_async_worker() {
        let worker = std::thread::current().id();
        let frames = futures::stream::iter(0..5).map(move |number: u8| {
            assert_ne!(std::thread::current().id(), worker);
            Ok::<_, Infallible>(vec![number])
        });
        let call = async { Response::new(Body::from_stream(frames)) }.boxed();
        let response = LongCalls::default()
            .run(&Resources::default().cpu, &Party::Brokers, call)
            .await;
        assert_eq!(
            axum::body::to_bytes(response.into_body(), 9).await.unwrap(),
            [0, 1, 2, 3, 4][..]
        );
    }
}
