//! A TCP connection, with or without TLS. Reads and writes also perform the handshake.

use anyhow::{Context as _, Result, bail};
use net::{Address, Dialer, Endpoint};
use rustls::ClientConnection;
use std::io::{self, Read, Write};
use std::net::{TcpStream, ToSocketAddrs as _};
use std::time::Duration;

#[derive(Debug)]
pub(super) struct Socket {
    pub(super) tcp: TcpStream,
    pub(super) tls: Option<ClientConnection>,
}

impl Socket {
    /// Returns a socket that never blocks. `timeout` applies to each address of the host.
    pub(super) fn connect(address: &Address, dialer: &Dialer, timeout: Duration) -> Result<Self> {
        let Endpoint::Tcp(host) = &address.endpoint else {
            bail!("only http:// and https:// are supported")
        };
        let mut tcp = Err(io::Error::other("the host has no address"));
        for resolved in host.to_socket_addrs().with_context(|| format!("resolving {host}"))? {
            tcp = tcp.or_else(|_| TcpStream::connect_timeout(&resolved, timeout));
        }
        let mut socket = Self { tcp: tcp?, tls: None };
        socket.tcp.set_nodelay(true)?;
        socket.tcp.set_nonblocking(true)?;
        if address.secure {
            let config = dialer.tls_config().context("TLS is not configured")?;
            socket.tls =
                Some(ClientConnection::new(config, address.host().to_owned().try_into()?)?);
        }
        Ok(socket)
    }
}

/// More than one read of rustls can decrypt.
const DECRYPTED_BYTES_MAX: usize = 64 << 10;

impl Read for Socket {
    /// With TLS, `buffer` must exceed `DECRYPTED_BYTES_MAX`: epoll would not report bytes that stay in rustls.
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let Some(tls) = &mut self.tls else { return self.tcp.read(buffer) };
        let mut filled = 0;
        while buffer.len() - filled >= DECRYPTED_BYTES_MAX {
            match tls.read_tls(&mut self.tcp) {
                Err(error) if filled == 0 => return Err(error),
                Ok(0) | Err(_) => break,
                Ok(_) => {}
            }
            let count =
                tls.process_new_packets().map_err(io::Error::other)?.plaintext_bytes_to_read();
            tls.reader().read_exact(&mut buffer[filled..filled + count])?;
            filled += count;
        }
        Ok(filled)
    }
}

impl Write for Socket {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.flush()?;
        match &mut self.tls {
            Some(tls) => tls.writer().write(bytes),
            None => self.tcp.write(bytes),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        while let Some(tls) = self.tls.as_mut().filter(|tls| tls.wants_write()) {
            tls.write_tls(&mut self.tcp)?;
        }
        Ok(())
    }
}
