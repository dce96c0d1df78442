//! A TCP connection, encrypted or not.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Buf, BytesMut};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio_rustls::TlsStream;
use tokio_util::io::poll_read_buf;

/// Bytes read from the socket at once. rustls alone would read 4 KiB per system call.
const READ_AHEAD_BYTES: usize = 96 * 1024;
/// Encrypted bytes that may wait for the socket. They are written with one system call.
const WRITE_BEHIND_BYTES: usize = 128 * 1024;

/// A TCP connection, encrypted or not. Writes must be flushed.
#[derive(Debug)]
pub struct Stream(Inner);

#[derive(Debug)]
enum Inner {
    Plain(TcpStream),
    Tls(Box<TlsStream<ReadAhead>>),
}

impl Stream {
    /// Wraps a connection in plain text.
    pub const fn plain(socket: TcpStream) -> Self {
        Self(Inner::Plain(socket))
    }

    pub(crate) fn encrypted(stream: impl Into<TlsStream<ReadAhead>>) -> Self {
        let mut stream = stream.into();
        match &mut stream {
            TlsStream::Client(stream) => stream.get_mut().1.set_buffer_limit(Some(WRITE_BEHIND_BYTES)),
            TlsStream::Server(stream) => stream.get_mut().1.set_buffer_limit(Some(WRITE_BEHIND_BYTES)),
        }
        Self(Inner::Tls(Box::new(stream)))
    }

    /// Returns the socket, for its addresses.
    pub fn socket(&self) -> &TcpStream {
        match &self.0 {
            Inner::Plain(socket) => socket,
            Inner::Tls(stream) => &stream.get_ref().0.socket,
        }
    }

    /// True if the connection uses TLS.
    pub const fn is_encrypted(&self) -> bool {
        matches!(self.0, Inner::Tls(_))
    }

    /// Returns the other side's certificates, which the handshake has verified.
    #[cfg(feature = "broker")]
    pub(crate) fn peer_chain(&self) -> Option<&[rustls::pki_types::CertificateDer<'static>]> {
        match &self.0 {
            Inner::Plain(_) => None,
            Inner::Tls(stream) => stream.get_ref().1.peer_certificates(),
        }
    }
}

/// Calls a method of whichever stream is inside.
macro_rules! forward {
    ($stream:ident.$method:ident($($argument:expr),*)) => {
        match &mut $stream.0 {
            Inner::Plain(socket) => Pin::new(socket).$method($($argument),*),
            Inner::Tls(stream) => Pin::new(&mut **stream).$method($($argument),*),
        }
    };
}

impl AsyncRead for Stream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match ready!(forward!(self.poll_read(context, into))) {
            // Many clients close without TLS's closing alert. Every protocol here frames its own
            // messages, so a truncated one is still noticed.
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Poll::Ready(Ok(())),
            done => Poll::Ready(done),
        }
    }
}

impl AsyncWrite for Stream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        forward!(self.poll_write(context, bytes))
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        forward!(self.poll_write_vectored(context, slices))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        forward!(self.poll_flush(context))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        forward!(self.poll_shutdown(context))
    }
}

/// A socket with a read buffer that exists only while bytes are arriving, so that an idle
/// connection holds no memory for it.
#[derive(Debug)]
pub(crate) struct ReadAhead {
    pub(crate) socket: TcpStream,
    buffer: BytesMut,
    /// True if the last read filled the space offered to it, so that more bytes probably wait.
    is_busy: bool,
}

impl ReadAhead {
    pub(crate) fn new(socket: TcpStream) -> Self {
        Self {
            socket,
            buffer: BytesMut::new(),
            is_busy: false,
        }
    }
}

impl AsyncRead for ReadAhead {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let Self {
            socket,
            buffer,
            is_busy,
        } = &mut *self;
        if buffer.is_empty() {
            if !*is_busy {
                ready!(Pin::new(socket).poll_read(context, into))?;
                *is_busy = into.remaining() == 0;
                return Poll::Ready(Ok(()));
            }
            buffer.reserve(READ_AHEAD_BYTES);
            if poll_read_buf(Pin::new(socket), context, buffer)?.is_pending() {
                (*buffer, *is_busy) = (BytesMut::new(), false);
                return Poll::Pending;
            }
        }
        let length = buffer.len().min(into.remaining());
        into.put_slice(&buffer[..length]);
        buffer.advance(length);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for ReadAhead {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.socket).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.socket).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(context)
    }
}
