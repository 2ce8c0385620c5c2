//! Connections through an HTTP proxy, for command lines.

use crate::address::host_of;
use hyper_util::client::proxy::matcher::Matcher;
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

const RESPONSE_BYTES_MAX: usize = 16 << 10;

/// The settings of `HTTPS_PROXY` and `NO_PROXY`. Compat: as in gRPC for Go, they also apply to endpoints without TLS, and
/// never to this machine.
#[derive(Clone)]
pub struct HttpProxy(Arc<Matcher>);

/// The way to one endpoint.
pub(crate) struct Tunnel {
    /// The host and the port of the proxy.
    pub proxy: String,
    request: Vec<u8>,
}

impl HttpProxy {
    /// Takes the values of the two variables.
    #[must_use]
    pub fn new(url: &str, exceptions: &str) -> Self {
        Self(Arc::new(
            Matcher::builder().https(url.trim().to_owned()).no(exceptions.to_owned()).build(),
        ))
    }

    pub(crate) fn tunnel(&self, authority: &str) -> Option<Tunnel> {
        let host = host_of(authority);
        if host.eq_ignore_ascii_case("localhost")
            || host.parse().is_ok_and(|address: IpAddr| address.is_loopback())
        {
            return None;
        }
        let proxy = self.0.intercept(&format!("https://{authority}").parse::<http::Uri>().ok()?)?;
        let login = proxy.basic_auth().and_then(|value| value.to_str().ok());
        let login =
            login.map(|value| format!("Proxy-Authorization: {value}\r\n")).unwrap_or_default();
        Some(Tunnel {
            proxy: format!("{}:{}", proxy.uri().host()?, proxy.uri().port_u16().unwrap_or(443)),
            request: format!("CONNECT {authority} HTTP/1.1\r\nHost: {authority}\r\n{login}\r\n")
                .into(),
        })
    }
}

impl Tunnel {
    pub(crate) async fn open(&self, stream: &mut TcpStream) -> io::Result<()> {
        stream.write_all(&self.request).await?;
        // The bytes after the response belong to the endpoint, so they must stay unread.
        let mut response = Vec::new();
        while !response.ends_with(b"\r\n\r\n") && response.len() < RESPONSE_BYTES_MAX {
            response.push(stream.read_u8().await?);
        }
        let response = String::from_utf8_lossy(&response);
        let status = response.lines().next().unwrap_or_default();
        match status.split(' ').nth(1) {
            Some("200") => Ok(()),
            _ => Err(io::Error::other(format!("the response is {status:?}"))),
        }
    }

    pub(crate) fn explain(&self, error: &io::Error) -> io::Error {
        io::Error::new(
            error.kind(),
            format!("the proxy {} of HTTPS_PROXY has failed, see NO_PROXY: {error}", self.proxy),
        )
    }
}

/// Omits the password.
impl std::fmt::Debug for HttpProxy {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("HttpProxy")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Address, Dialer};
    use std::time::Duration;

    #[test]
    fn this_machine_and_the_exceptions_are_reached_directly() {
        let proxy = HttpProxy::new("proxy.test:3128", ".inner.test, 10.0.0.0/8");
        let hosts = [
            "localhost",
            "127.0.0.9",
            "[::1]",
            "a.inner.test",
            "10.1.2.3",
            "outer.test",
            "192.0.2.1",
        ];
        let proxied =
            hosts.into_iter().filter(|host| proxy.tunnel(&format!("{host}:2379")).is_some());
        assert_eq!(Vec::from_iter(proxied), hosts[5..]);
    }

    #[tokio::test]
    async fn the_tunnel_has_the_login_and_loses_no_early_byte() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let proxy =
            HttpProxy::new(&format!("http://ann:pw@{}", listener.local_addr().unwrap()), "");
        let (dialer, address) = (
            Dialer::plain().with_proxy(Some(proxy)),
            Address::parse("http://far.test:2379").unwrap(),
        );
        let respond = async |response: &str| {
            let ((mut stream, _), mut request) =
                (listener.accept().await.unwrap(), Vec::with_capacity(1024));
            stream.read_buf(&mut request).await.unwrap();
            let request = String::from_utf8(request).unwrap();
            assert!(
                request.starts_with("CONNECT far.test:2379 ") && request.contains("Basic YW5uOnB3"),
                "{request}"
            );
            stream.write_all(response.as_bytes()).await.unwrap();
        };
        let connect = || dialer.connect(&address, Duration::from_secs(60));
        assert_eq!(
            tokio::join!(connect(), respond("HTTP/1.1 200 OK\r\n\r\nx"))
                .0
                .unwrap()
                .read_u8()
                .await
                .unwrap(),
            b'x'
        );
        let error =
            tokio::join!(connect(), respond("HTTP/1.1 403 No\r\n\r\n")).0.unwrap_err().to_string();
        assert!(error.contains("HTTPS_PROXY") && error.contains("403"), "{error}");
    }
}
