//! Both ends of a TLS connection between members, on one thread.

use bytes::BytesMut;
use net::{Acceptor, Address, Dialer, Listener, PortKind, Security, Stream, TlsOptions};
use raftpb::Message;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use testkit::certificates::Authority;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::runtime::{Builder, Runtime};

pub struct SecureLink {
    ends: (Stream, Stream),
    runtime: Runtime,
}

impl SecureLink {
    pub fn open(folder: &Path) -> Self {
        let (cert, key) =
            Authority::new("ca").sign("member", &["127.0.0.1"]).write(folder, "member");
        let options = TlsOptions {
            cert_file: Some(cert),
            key_file: Some(key),
            insecure_skip_verify: true,
            ..TlsOptions::default()
        };
        let runtime =
            Builder::new_current_thread().enable_all().build().expect("the runtime starts");
        Self { ends: runtime.block_on(connect(&options)).expect("the handshake succeeds"), runtime }
    }

    /// Sends a message at one end, and receives it at the other.
    pub fn carry(&mut self, message: &Message) -> Message {
        let (sender, receiver) = &mut self.ends;
        let (mut sent, mut received) = (BytesMut::new(), BytesMut::new());
        peer::internal::codec::message::encode(&mut sent, message);
        let carried = self.runtime.block_on(async {
            sender.write_all(&sent).await?;
            sender.flush().await?;
            loop {
                assert_ne!(receiver.read_buf(&mut received).await?, 0, "the connection has ended");
                if let Some(message) = peer::internal::codec::message::decode(&mut received)
                    .map_err(io::Error::other)?
                {
                    return io::Result::Ok(message);
                }
            }
        });
        carried.expect("the connection works")
    }
}

async fn connect(options: &TlsOptions) -> Result<(Stream, Stream), Box<dyn std::error::Error>> {
    let security = Security::Tls(Arc::new(Acceptor::new(options, PortKind::Peer)?));
    let any_port = Address::parse_endpoint("127.0.0.1:0", true)?;
    let listener = Listener::bind(&any_port.endpoint, <_>::default(), security).await?;
    let (dialer, address) =
        (Dialer::new(options)?, Address::parse_endpoint(&listener.local_address()?, true)?);
    let accepted = async { listener.accept().await?.open().await };
    Ok(tokio::try_join!(accepted, dialer.connect(&address, Duration::from_secs(60)))?)
}
