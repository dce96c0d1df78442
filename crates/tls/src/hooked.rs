//! A connection whose owner sees every read.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::stream::Stream;

/// Makes the reads of a [`HookedStream`].
pub trait ReadHook: Unpin {
    /// Reads from `stream` or fails, by the contract of [`AsyncRead::poll_read`].
    fn poll_read(
        &mut self,
        stream: Pin<&mut Stream>,
        context: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>>;
}

/// A connection that reads through a hook, and writes directly.
#[derive(Debug)]
pub struct HookedStream<H> {
    stream: Stream,
    hook: H,
}

impl<H> HookedStream<H> {
    pub const fn new(stream: Stream, hook: H) -> Self {
        Self { stream, hook }
    }
}

impl<H: ReadHook> AsyncRead for HookedStream<H> {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let Self { stream, hook } = self.get_mut();
        hook.poll_read(Pin::new(stream), context, into)
    }
}

impl<H: ReadHook> AsyncWrite for HookedStream<H> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
