//! Serves gRPC over HTTP/2 on one connection.
//!
//! This uses the h2 crate directly instead of hyper, because hyper releases flow control capacity
//! as soon as a frame is read, and cannot limit the number of queued small frames. See
//! [`super::inbound`].

use std::convert::Infallible;
use std::fmt::Display;
use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt as _;
use futures::stream::{FuturesUnordered, StreamExt as _};
use h2::server::{Builder, SendResponse};
use h2::{Ping, PingPong, Reason, RecvStream, SendStream};
use hyper::body::Body;
use hyper::{Request, Response};
use tidelog_metadata::peer::{CONNECTION_WINDOW_BYTES, STREAM_WINDOW_BYTES};
use tidelog_proto::liveness::Lively;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_util::sync::CancellationToken;

use super::intake::{Intake, Socket};

/// Time for which a connection may be silent while a keep-alive ping waits for its response.
const PROBE_TIMEOUT: Duration = Duration::from_secs(20);
/// Maximum number of a connection's new calls that wait for an async worker. The workers take tasks
/// in order, so thousands of them would hold up every other connection.
const MAX_STARTING: usize = 2;
/// Number of calls that a connection accepts or starts before other connections get a turn.
const CALLS_PER_TURN: usize = 16;

/// Serves a connection until it ends. Once `shutdown` is cancelled, no more requests are accepted,
/// and the connection ends when the accepted requests have finished.
///
/// Until `admitted` completes, the client has only HTTP/2's initial window of 64 KiB. That bounds
/// the unread data of a stranger. Once `widened` completes, its streams get the full window, and
/// its result is kept. `next_delay` gives the time for which a call waits before it starts.
///
/// `handle` is called for each request, in order. It returns two futures: one yields the response,
/// and the other is background work that is polled until the response has been sent.
pub(super) async fn serve<A, B, C>(
    server: &Builder,
    io: impl Socket,
    keep_alive: Duration,
    shutdown: &CancellationToken,
    (admitted, widened): (impl Future<Output = ()>, impl Future),
    next_delay: &(dyn Fn() -> Duration + Sync),
    handle: impl Fn(Request<RecvStream>) -> (A, C),
) -> Result<(), h2::Error>
where
    A: Future<Output = Result<Response<B>, Infallible>> + Send + 'static,
    B: Body<Data = Bytes, Error: Display> + Send + Unpin,
    C: Future<Output = ()> + Send + 'static,
{
    let flags @ [is_paused, is_heard] = &[false; 2].map(AtomicBool::new);
    let mut connection = server.handshake(Lively::new(Intake::new(io, flags))).await?;
    let mut silence = pin!(silence(connection.ping_pong(), keep_alive, is_heard));
    let (mut admitted, mut is_admitted, mut is_closing) = (pin!(admitted), false, false);
    let (mut widened, mut wide) = (pin!(widened), None);
    let (starts, mut waiting) = (Arc::new(Semaphore::new(MAX_STARTING)), FuturesUnordered::new());
    let mut busy_rounds = 0;
    loop {
        let has_waiting = !waiting.is_empty();
        busy_rounds += usize::from(has_waiting);
        if busy_rounds >= CALLS_PER_TURN {
            busy_rounds = 0;
            tokio::task::yield_now().await;
        }
        // The socket is read only when all calls that it has brought have their tasks.
        let accept = poll_fn(|context| {
            let mut accepted = connection.poll_accept(context);
            if accepted.is_pending() && !has_waiting && is_paused.swap(false, Ordering::Relaxed) {
                accepted = connection.poll_accept(context);
            }
            is_paused.fetch_or(accepted.is_ready(), Ordering::Relaxed);
            accepted
        });
        tokio::select! {
            accepted = accept => {
                let Some(accepted) = accepted else { return Ok(()) };
                let (request, respond) = accepted?;
                let (pending, beside) = handle(request);
                // Unboxed, each future would be stored once in every future around it.
                let (pending, mut beside) = (Box::pin(pending), Box::pin(beside).fuse());
                if waiting.is_empty() && let Ok(start) = Arc::clone(&starts).try_acquire_owned() {
                    spawn((start, next_delay()), respond, pending, beside);
                } else {
                    let starts = Arc::clone(&starts);
                    waiting.push(async move {
                        if let Ok(start) = while_polling(&mut beside, pin!(starts.acquire_owned())).await {
                            spawn((start, next_delay()), respond, pending, beside);
                        }
                    });
                }
            }
            Some(()) = waiting.next() => {}
            () = admitted.as_mut(), if !is_admitted => {
                is_admitted = true;
                connection.set_target_window_size(CONNECTION_WINDOW_BYTES);
            }
            permit = widened.as_mut(), if wide.is_none() => {
                wide = Some(permit);
                // This fails only for a client that has not acknowledged the first settings.
                let _ = connection.set_initial_window_size(STREAM_WINDOW_BYTES);
            }
            () = shutdown.cancelled(), if !is_closing => {
                is_closing = true;
                connection.graceful_shutdown();
            }
            () = silence.as_mut() => {
                tracing::debug!("closing a connection: the client does not respond to pings");
                return Ok(());
            }
        }
    }
}

/// Gives a call its task, which returns `start` once it runs and the delay is over.
fn spawn<B>(
    (start, delay): (OwnedSemaphorePermit, Duration),
    respond: SendResponse<Bytes>,
    pending: impl Future<Output = Result<Response<B>, Infallible>> + Send + 'static,
    beside: impl Future<Output = ()> + Send + 'static,
) where
    B: Body<Data = Bytes, Error: Display> + Send + Unpin,
{
    tokio::spawn(async move {
        let call = async {
            if !delay.is_zero() {
                tokio::time::sleep(delay).await;
            }
            drop(start);
            reply(respond, pending).await
        };
        if let Err(error) = while_polling(beside, pin!(call)).await {
            tracing::debug!(%error, "cannot send a response; the client has probably cancelled the request or \
             disconnected, which is harmless");
        }
    });
}

/// Runs `main` to completion and returns its output. `beside` is polled concurrently, and is
/// dropped if `main` finishes first.
async fn while_polling<T>(
    beside: impl Future<Output = ()>,
    mut main: Pin<&mut impl Future<Output = T>>,
) -> T {
    tokio::select! {
        biased;
        () = beside => {}
        done = main.as_mut() => return done,
    }
    main.await
}

/// Returns when the peer neither responds to a ping nor sends anything else.
async fn silence(pings: Option<PingPong>, keep_alive: Duration, is_heard: &AtomicBool) {
    let Some(mut pings) = pings else {
        return std::future::pending().await;
    };
    loop {
        tokio::time::sleep(keep_alive).await;
        let mut pong = pin!(pings.ping(Ping::opaque()));
        loop {
            is_heard.store(false, Ordering::Relaxed);
            match tokio::time::timeout(PROBE_TIMEOUT, pong.as_mut()).await {
                Ok(Ok(_)) => break,
                Err(_) if is_heard.load(Ordering::Relaxed) => {}
                _ => return,
            }
        }
    }
}

/// Sends the response to a request, unless the client cancels the request.
async fn reply<B>(
    mut respond: SendResponse<Bytes>,
    pending: impl Future<Output = Result<Response<B>, Infallible>>,
) -> Result<(), h2::Error>
where
    B: Body<Data = Bytes, Error: Display> + Unpin,
{
    let handle = tokio::select! {
        biased;
        Ok(handle) = pending => handle,
        reset = poll_fn(|context| respond.poll_reset(context)) => return reset.map(|_| ()),
    };
    let (head, body) = handle.into_parts();
    let is_empty = body.is_end_stream();
    let stream = respond.send_response(Response::from_parts(head, ()), is_empty)?;
    if is_empty {
        return Ok(());
    }
    send(body, stream).await
}

/// Sends a body as fast as the client reads it.
async fn send<B>(mut body: B, mut stream: SendStream<Bytes>) -> Result<(), h2::Error>
where
    B: Body<Data = Bytes, Error: Display> + Unpin,
{
    loop {
        let next = poll_fn(|context| match stream.poll_reset(context) {
            Poll::Ready(reset) => Poll::Ready(Err(reset)),
            Poll::Pending => Pin::new(&mut body).poll_frame(context).map(Ok),
        });
        let frame = match next.await {
            Err(reset) => return reset.map(|_| ()),
            Ok(None) => return stream.send_data(Bytes::new(), true),
            Ok(Some(Err(error))) => {
                tracing::debug!(%error, "an HTTP/2 response failed midway, so the client received only a part of it");
                stream.send_reset(Reason::INTERNAL_ERROR);
                return Ok(());
            }
            Ok(Some(Ok(frame))) => frame,
        };
        match frame.into_data() {
            Ok(data) => {
                let is_last = body.is_end_stream();
                if !data.is_empty() {
                    wait_for_capacity(&mut stream).await?;
                }
                stream.send_data(data, is_last)?;
                if is_last {
                    return Ok(());
                }
            }
            Err(frame) => {
                if let Ok(trailers) = frame.into_trailers() {
                    stream.reserve_capacity(0);
                    return stream.send_trailers(trailers);
                }
            }
        }
    }
}

/// Waits until the stream has send capacity for at least one byte. The caller may then queue a
/// whole frame: h2 sends the remainder as capacity becomes available, and until then the next call
/// waits.
async fn wait_for_capacity(stream: &mut SendStream<Bytes>) -> Result<(), h2::Error> {
    stream.reserve_capacity(1);
    while stream.capacity() == 0 {
        match poll_fn(|context| stream.poll_capacity(context)).await {
            Some(capacity) => capacity?,
            None => return Err(Reason::CANCEL.into()),
        };
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use axum::body::Body as Text;
    use hyper::Method;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::sync::Notify;
    use tokio::time::timeout;

    use super::super::http::grpc_server;
    use super::super::inbound::inbound;
    use super::*;

    const TIMEOUT: Duration = Duration::from_mins(1);
    const FIRST_WINDOW: u32 = 1024 * 1024;
    /// Stand-in for a gRPC message that holds one small record.
    const FRAME: [u8; 28] = [7; 28];

    /// Serves one connection. `/slow` reads its body only after a notification, and responds with
    /// the byte count. All other paths respond immediately.
    fn start(
        io: tokio::io::DuplexStream,
        admitted: impl Future<Output = ()> + Send + 'static,
        widen: CancellationToken,
    ) -> Arc<Notify> {
        let read = Arc::new(Notify::new());
        let resume = Arc::clone(&read);
        tokio::spawn(async move {
            let handle = |request: Request<RecvStream>| {
                let is_slow = request.uri().path() == "/slow";
                let (mut body, ahead) = inbound(request.into_body(), None);
                let resume = Arc::clone(&resume);
                let pending = async move {
                    let mut received = 0;
                    if is_slow {
                        resume.notified().await;
                        while let Some(frame) =
                            poll_fn(|context| Pin::new(&mut body).poll_frame(context)).await
                        {
                            received += frame.unwrap().into_data().unwrap().len();
                        }
                    }
                    Ok(Response::new(Text::from(received.to_string())))
                };
                (pending, ahead)
            };
            let shutdown = CancellationToken::new();
            serve(
                grpc_server().initial_window_size(FIRST_WINDOW),
                io,
                TIMEOUT,
                &shutdown,
                (admitted, widen.cancelled()),
                &|| Duration::ZERO,
                handle,
            )
            .await
            .unwrap();
        });
        read
    }

    async fn text(handle: h2::client::ResponseFuture) -> String {
        let mut body = timeout(TIMEOUT, handle).await.unwrap().unwrap().into_body();
        let data = timeout(TIMEOUT, body.data()).await.unwrap().unwrap().unwrap();
        String::from_utf8(data.to_vec()).unwrap()
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn fast_small_message_sender_is_throttled_by_window() {
        let (near, far) = tokio::io::duplex(1024 * 1024);
        let widen = CancellationToken::new();
        let read = start(far, async {}, widen.clone());
        let (mut client, connection) = h2::client::handshake(near).await.unwrap();
        tokio::spawn(connection);
        let mut send_request = async |path: &str, ends| {
            let uri = format!("http://broker{path}");
            let request = Request::builder().method(Method::POST).uri(uri).body(()).unwrap();
            client = client.clone().ready().await.unwrap();
            client.send_request(request, ends).unwrap()
        };
        assert_eq!(text(send_request("/first", true).await.0).await, "0");

        // Send as much as the window allows while the handler is not reading.
        let (handle, mut stream) = send_request("/slow", false).await;
        let mut sent = 0;
        while sent < STREAM_WINDOW_BYTES as usize {
            if sent == FIRST_WINDOW as usize {
                widen.cancel();
            }
            stream.reserve_capacity(FRAME.len());
            if stream.capacity() == 0 {
                let more = poll_fn(|context| stream.poll_capacity(context));
                timeout(TIMEOUT, more).await.unwrap().unwrap().unwrap();
            }
            let size = stream.capacity().min(FRAME.len());
            stream
                .send_data(Bytes::from_static(&FRAME[..size]), false)
                .unwrap();
            sent += size;
        }
        assert_eq!(
            text(send_request("/other", true).await.0).await,
            "0",
            "others go on"
        );
        read.notify_one();
        stream.reserve_capacity(1);
        timeout(TIMEOUT, poll_fn(|context| stream.poll_capacity(context)))
            .await
            .unwrap()
            .unwrap()
            .unwrap();
        stream.send_data(Bytes::from_static(b"."), true).unwrap();
        assert_eq!(text(handle).await, (sent + 1).to_string());
    }

    #[tokio::test(start_paused = true)]
    async fn ping_overtakes_a_large_request_on_a_slow_link() {
        let ((near, from), (to, far)) = (tokio::io::duplex(4096), tokio::io::duplex(4096));
        let ((mut up, mut back), (mut down, mut onward)) = (tokio::io::split(from), tokio::io::split(to));
        tokio::spawn(async move { tokio::io::copy(&mut down, &mut back).await });
        // 100 kB a second.
        tokio::spawn(async move {
            let mut chunk = [0; 1000];
            while let Ok(size @ 1..) = up.read(&mut chunk).await {
                tokio::time::sleep(Duration::from_millis(10)).await;
                onward.write_all(&chunk[..size]).await.unwrap();
            }
        });
        start(far, async {}, CancellationToken::new());
        let (client, mut connection) = h2::client::handshake(near).await.unwrap();
        let mut pings = connection.ping_pong().unwrap();
        tokio::spawn(connection);
        let request = |path| Request::post(format!("http://broker{path}")).body(()).unwrap();
        let mut client = client.ready().await.unwrap();
        text(client.send_request(request("/first"), true).unwrap().0).await;
        let (_response, mut stream) = client.send_request(request("/slow"), false).unwrap();
        let batch = Bytes::from(vec![7; FIRST_WINDOW as usize]);
        stream.send_data(batch, false).unwrap();
        tokio::time::sleep(Duration::from_secs(3)).await;
        let pong = timeout(Duration::from_secs(3), pings.ping(Ping::opaque()));
        pong.await.unwrap().unwrap();
    }

    #[tokio::test]
    async fn stranger_has_only_the_initial_window() {
        let ((near, far), login) = (tokio::io::duplex(1024 * 1024), CancellationToken::new());
        start(far, login.clone().cancelled_owned(), CancellationToken::new());
        let (mut client, connection) = h2::client::handshake(near).await.unwrap();
        tokio::spawn(connection);
        let request = |path| Request::post(format!("http://broker{path}")).body(()).unwrap();
        // The broker's settings and window updates come before this response.
        text(client.send_request(request("/first"), true).unwrap().0).await;
        let (_response, mut stream) = client.send_request(request("/slow"), false).unwrap();
        stream.reserve_capacity(1024 * 1024);
        let mut more = async || timeout(TIMEOUT, poll_fn(|context| stream.poll_capacity(context))).await;
        assert_eq!(more().await.unwrap().unwrap().unwrap(), 65_535);
        login.cancel();
        assert!(more().await.unwrap().unwrap().unwrap() > 65_535);
    }
}
