//! A connection of which the first bytes were read already. `accept.rs` reads them to distinguish HTTP/1 and HTTP/2.

use bytes::Bytes;
use net::Stream;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// A connection that returns its first bytes again.
pub(super) struct Rewound {
    first_bytes: Bytes,
    stream: Stream,
}

impl Rewound {
    pub(super) fn new(first_bytes: Bytes, stream: Stream) -> Rewound {
        Rewound { first_bytes, stream }
    }
}

impl AsyncRead for Rewound {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.first_bytes.is_empty() {
            return Pin::new(&mut self.stream).poll_read(context, buffer);
        }
        let len = self.first_bytes.len().min(buffer.remaining());
        buffer.put_slice(&self.first_bytes.split_to(len));
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Rewound {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use super::Rewound;
    use bytes::Bytes;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, duplex};

    #[tokio::test]
    async fn small_reads_return_the_buffered_prefix_before_the_stream() {
        let (mut client, stream) = duplex(64);
        client.write_all(b"and the rest").await.expect("the stream is open");
        client.shutdown().await.expect("the stream is open");
        let mut rewound = Rewound::new(Bytes::from_static(b"the start "), stream.into());
        let mut start = [0; 4];
        rewound.read_exact(&mut start).await.expect("the stream has more data");
        let mut rest = String::new();
        rewound.read_to_string(&mut rest).await.expect("the data is UTF-8");
        assert_eq!((&start, &*rest), (b"the ", "start and the rest"));
    }
}
