//! A connection whose first request, where it asks for SPDY/3.1, is shown to actix as one that asks for a WebSocket: a
//! handler is given what follows a request's head only then. Go's programs ask for SPDY to run commands in pods
//! (client-go's `NewSPDYExecutor`), as kubectl did before 1.31. The mask is a spelling that nobody else has
//! (`SPDY_MASKED`), so `streams::upgrades_to` sees through it.
//!
//! Go opens a connection for each such request, so none but the first is looked at.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// What a client asks for, from the end of the line before it to the first byte of its own, in any case.
const SPDY: &[u8] = b"\r\nupgrade: spdy/3.1\r";
/// Where its value begins.
const VALUE: usize = SPDY.len() - SPDY_MASKED.len();
/// The header's value as actix reads it. It takes the place of the line's carriage return too, which a reader of HTTP can
/// do without (RFC 9112, section 2.2), so nothing has to move.
pub const SPDY_MASKED: &str = "webSOCKET";

/// The connection, as actix reads it.
pub struct Masked<S> {
    stream: S,
    head: Head,
}

impl<S> Masked<S> {
    /// For a connection of HTTP/1, of which nothing was read as yet.
    pub fn new(stream: S) -> Masked<S> {
        Masked {
            stream,
            head: Head::default(),
        }
    }

    /// For a connection on which nobody can ask for another protocol.
    pub fn passing(stream: S) -> Masked<S> {
        let head = Head {
            is_over: true,
            ..Head::default()
        };
        Masked { stream, head }
    }

    /// The connection itself.
    pub fn stream(&self) -> &S {
        &self.stream
    }
}

/// How far the head of the first request was read. It may come in parts, cut anywhere.
#[derive(Default)]
struct Head {
    /// So many of the last bytes are the beginning of `SPDY`.
    matched: usize,
    /// So many of the last bytes are the beginning of an empty line.
    ending: usize,
    is_over: bool,
}

impl Head {
    /// Masks what is asked for in the next part. A byte is replaced as soon as it fits: of what begins with `Upgrade:
    /// s`, SPDY is all that anyone asks for.
    fn read(&mut self, part: &mut [u8]) {
        const END: &[u8] = b"\r\n\r\n";
        if self.is_over {
            return;
        }
        for byte in part {
            self.ending = match *byte {
                it if it == END[self.ending] => self.ending + 1,
                b'\r' => 1,
                _ => 0,
            };
            if self.ending == END.len() {
                self.is_over = true;
                return;
            }
            self.matched = match byte.to_ascii_lowercase() {
                it if it == SPDY[self.matched] => self.matched + 1,
                b'\r' => 1,
                _ => 0,
            };
            if self.matched > VALUE {
                *byte = SPDY_MASKED.as_bytes()[self.matched - VALUE - 1];
            }
            if self.matched == SPDY.len() {
                self.is_over = true;
                return;
            }
        }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Masked<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.stream).poll_read(context, buffer))?;
        self.head.read(&mut buffer.filled_mut()[before..]);
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Masked<S> {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(context, parts)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(upgrade: &str) -> String {
        format!("POST /x HTTP/1.1\r\nHost: h\r\n{upgrade}\r\nA: b\r\n\r\n\r\nUpgrade: SPDY/3.1\r\n\r\n")
    }

    /// What is read of a request that comes in two parts.
    fn read(upgrade: &str, cut: usize) -> String {
        let mut bytes = request(upgrade).into_bytes();
        let mut head = Head::default();
        let (first, second) = bytes.split_at_mut(cut);
        head.read(first);
        head.read(second);
        String::from_utf8(bytes).unwrap()
    }

    #[test]
    fn a_request_for_spdy_is_masked_wherever_it_is_cut() {
        for asked in ["Upgrade: SPDY/3.1", "upgrade: spdy/3.1"] {
            for cut in 0..request(asked).len() {
                let masked = format!("{}{SPDY_MASKED}\n", &asked[.."Upgrade: ".len()]);
                let masked = request(asked).replacen(&format!("{asked}\r\n"), &masked, 1);
                assert_eq!(read(asked, cut), masked, "cut at {cut}");
            }
        }
    }

    #[test]
    fn other_requests_and_what_follows_a_head_are_left_alone() {
        for other in [
            "Upgrade: websocket",
            "X-Upgrade: SPDY/3.1",
            "Accept: a",
            "\rA: \r",
            "Upgrade: h2c",
        ] {
            assert_eq!(read(other, 20), request(other));
        }
    }
}
