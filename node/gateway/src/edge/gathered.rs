//! A connection whose answers go out together. HTTP/2's codec hands over each frame on its own and asks for it to be
//! flushed, which would cost a record of TLS, a system call and a packet for each, three for a short answer. Here they
//! wait until the task that serves the connection is polled again, which it is as soon as all others that are ready had
//! their turn.
//!
//! It counts on a peculiarity of that task: every poll of it reads. Connections of HTTP/1 are passed through: their
//! codec gathers by itself.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Buf, BytesMut};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// So much waits at most: what one record of TLS holds.
const WAITING_BYTES_MAX: usize = 16 << 10;

/// A stream that gathers what is written to it.
pub struct Gathered<S> {
    stream: S,
    /// Absent where nothing is gathered.
    waiting: Option<BytesMut>,
}

impl<S> Gathered<S> {
    /// For a connection of HTTP/2.
    pub fn new(stream: S) -> Gathered<S> {
        Gathered {
            stream,
            waiting: Some(BytesMut::new()),
        }
    }

    /// For a connection that is none.
    pub fn passing(stream: S) -> Gathered<S> {
        Gathered { stream, waiting: None }
    }

    /// The stream itself.
    pub fn stream(&self) -> &S {
        &self.stream
    }
}

impl<S: AsyncWrite + Unpin> Gathered<S> {
    /// Sends what waits.
    fn send(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let Some(waiting) = self.waiting.as_mut().filter(|waiting| !waiting.is_empty()) else {
            return Poll::Ready(Ok(()));
        };
        while !waiting.is_empty() {
            let sent = ready!(Pin::new(&mut self.stream).poll_write(context, waiting))?;
            if sent == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            waiting.advance(sent);
        }
        // An idle connection keeps no buffer.
        *waiting = BytesMut::new();
        Pin::new(&mut self.stream).poll_flush(context)
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncRead for Gathered<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        // A client that takes nothing does not keep us from hearing it: its socket wakes this task when there is room.
        if let Poll::Ready(Err(error)) = self.send(context) {
            return Poll::Ready(Err(error));
        }
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Gathered<S> {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let bytes = slices.iter().map(|slice| slice.len()).sum::<usize>();
        let waiting = self.waiting.as_ref().map_or(0, BytesMut::len);
        if waiting > 0 && waiting + bytes > WAITING_BYTES_MAX {
            ready!(self.send(context))?;
        }
        let this = &mut *self;
        match &mut this.waiting {
            Some(waiting) if bytes <= WAITING_BYTES_MAX => {
                waiting.reserve(bytes);
                slices.iter().for_each(|slice| waiting.extend_from_slice(slice));
                Poll::Ready(Ok(bytes))
            }
            _ => Pin::new(&mut this.stream).poll_write_vectored(context, slices),
        }
    }

    fn is_write_vectored(&self) -> bool {
        self.waiting.is_some() || self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &self.waiting {
            None => Pin::new(&mut self.stream).poll_flush(context),
            Some(waiting) if waiting.is_empty() => Pin::new(&mut self.stream).poll_flush(context),
            Some(_) => {
                // The next poll reads, and sends before it does.
                context.waker().wake_by_ref();
                Poll::Ready(Ok(()))
            }
        }
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.send(context))?;
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::task::noop_waker;

    /// Notes what it is given, a write an entry; takes nothing while it is full.
    #[derive(Default)]
    struct Peer {
        writes: Vec<Vec<u8>>,
        is_full: bool,
        is_closed: bool,
    }

    impl AsyncRead for Peer {
        fn poll_read(self: Pin<&mut Self>, _: &mut Context<'_>, _: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
            Poll::Pending
        }
    }

    impl AsyncWrite for Peer {
        fn poll_write(mut self: Pin<&mut Self>, _: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
            if self.is_full {
                return Poll::Pending;
            }
            self.writes.push(bytes.to_vec());
            Poll::Ready(Ok(bytes.len()))
        }

        fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }

        fn poll_shutdown(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            self.is_closed = true;
            Poll::Ready(Ok(()))
        }
    }

    fn write(stream: &mut Gathered<Peer>, bytes: &[u8]) -> bool {
        let waker = noop_waker();
        let mut context = Context::from_waker(&waker);
        let written = Pin::new(&mut *stream).poll_write(&mut context, bytes).is_ready();
        written && Pin::new(stream).poll_flush(&mut context).is_ready()
    }

    fn read(stream: &mut Gathered<Peer>) {
        let waker = noop_waker();
        let mut bytes = [0; 8];
        let polled = Pin::new(stream).poll_read(&mut Context::from_waker(&waker), &mut ReadBuf::new(&mut bytes));
        assert!(polled.is_pending());
    }

    #[test]
    fn frames_that_are_flushed_one_by_one_go_out_together() {
        let mut stream = Gathered::new(Peer::default());
        assert!(write(&mut stream, b"head") && write(&mut stream, b"data") && write(&mut stream, b"end"));
        assert!(stream.stream.writes.is_empty());
        read(&mut stream);
        read(&mut stream);
        assert_eq!(stream.stream.writes, [b"headdataend"]);
    }

    #[test]
    fn what_waits_is_bounded_and_large_parts_are_not_copied() {
        let mut stream = Gathered::new(Peer::default());
        let large = vec![7; WAITING_BYTES_MAX + 1];
        assert!(write(&mut stream, b"head") && write(&mut stream, &large));
        assert_eq!(stream.stream.writes, [b"head".to_vec(), large]);
        stream.stream.is_full = true;
        assert!(write(&mut stream, &[1; WAITING_BYTES_MAX]));
        assert!(
            !write(&mut stream, b"more"),
            "a client that takes nothing holds the writer up"
        );
        stream.stream.is_full = false;
        assert!(write(&mut stream, b"more"));
        assert_eq!(stream.stream.writes.len(), 3);
    }

    #[test]
    fn the_end_of_a_connection_waits_for_what_was_written() {
        let waker = noop_waker();
        let mut context = Context::from_waker(&waker);
        let mut stream = Gathered::new(Peer::default());
        assert!(write(&mut stream, b"bye"));
        stream.stream.is_full = true;
        assert!(Pin::new(&mut stream).poll_shutdown(&mut context).is_pending());
        assert!(!stream.stream.is_closed);
        stream.stream.is_full = false;
        assert!(Pin::new(&mut stream).poll_shutdown(&mut context).is_ready());
        assert_eq!(
            (stream.stream.writes, stream.stream.is_closed),
            (vec![b"bye".to_vec()], true)
        );
    }

    #[test]
    fn other_connections_are_passed_through() {
        let mut stream = Gathered::passing(Peer::default());
        assert!(write(&mut stream, b"a") && write(&mut stream, b"b"));
        assert_eq!(stream.stream.writes.len(), 2);
    }
}
