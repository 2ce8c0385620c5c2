//! Connections through an HTTP proxy, for command lines.

use base64::prelude::{BASE64_STANDARD, Engine as _};
use ipnet::IpNet;
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

const RESPONSE_BYTES_MAX: usize = 16 << 10;

/// The settings of `HTTPS_PROXY` and `NO_PROXY`. Compat: as in gRPC for Go, they also apply to endpoints without TLS, and
/// never to this machine.
#[derive(Clone)]
pub struct HttpProxy {
    url: Arc<str>,
    exceptions: Arc<str>,
}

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
        Self { url: url.trim().into(), exceptions: exceptions.to_lowercase().into() }
    }

    /// Returns true if connections to this host and port use no proxy.
    #[must_use]
    pub fn excludes(&self, authority: &str) -> bool {
        let (host, port) = host_and_port(authority);
        let mut exceptions =
            self.exceptions.split(',').chain(["127.0.0.0/8", "::1"]).map(str::trim);
        let host = host.to_lowercase();
        host == "localhost" || exceptions.any(|exception| excludes(exception, &host, port))
    }

    pub(crate) fn tunnel(&self, authority: &str) -> Option<Tunnel> {
        if self.excludes(authority) {
            return None;
        }
        let rest = self.url.split_once("://").map_or(&*self.url, |(_, rest)| rest);
        let rest = rest.split(['/', '?', '#']).next().filter(|rest| !rest.is_empty())?;
        let (login, proxy) =
            rest.rsplit_once('@').map_or((String::new(), rest), |(login, proxy)| {
                let decoded = percent_encoding::percent_decode_str(login)
                    .chain((!login.contains(':')).then_some(b':'));
                (
                    format!(
                        "Proxy-Authorization: Basic {}\r\n",
                        BASE64_STANDARD.encode(Vec::from_iter(decoded))
                    ),
                    proxy,
                )
            });
        let proxy = match host_and_port(proxy).1 {
            // Go ignores an invalid URL. This text can be a part of the password, which no error may show.
            Some(port) => port.parse::<u16>().ok().map(|_| proxy.to_owned())?,
            None => format!("{proxy}:443"),
        };
        Some(Tunnel {
            proxy,
            request: format!("CONNECT {authority} HTTP/1.1\r\nHost: {authority}\r\n{login}\r\n")
                .into(),
        })
    }
}

fn host_and_port(text: &str) -> (&str, Option<&str>) {
    let split =
        text.rsplit_once(':').filter(|(host, _)| host.ends_with(']') || !host.contains(':'));
    let (host, port) = split.map_or((text, None), |(host, port)| (host, Some(port)));
    (host.trim_matches(['[', ']']), port)
}

/// Compat: applies an entry of `NO_PROXY` as Go does. Libraries for Rust follow curl, whose wildcards and ports differ.
fn excludes(entry: &str, host: &str, port: Option<&str>) -> bool {
    let (pattern, only_port) = host_and_port(entry);
    let matches = match host.parse::<IpAddr>().map(|address| address.to_canonical()) {
        Ok(address) => {
            pattern.parse() == Ok(address)
                || entry.parse().is_ok_and(|network: IpNet| network.contains(&address))
        }
        Err(_) if pattern.starts_with('.') || pattern.starts_with("*.") => {
            host.ends_with(pattern.trim_start_matches('*'))
        }
        Err(_) => {
            !pattern.is_empty() && (host == pattern || host.ends_with(&format!(".{pattern}")))
        }
    };
    // An empty port, as in `host:`, stands for all ports.
    let port_matches = only_port.is_none_or(str::is_empty) || only_port == port;
    entry == "*" || (matches && port_matches)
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

    #[test]
    fn the_variables_are_read_as_in_go() {
        let hosts = ["a.test", "DB.a.test", "ba.test", "192.0.2.1", "[fd00::1]"];
        for (exceptions, direct) in [
            ("*", &hosts[..]),
            ("*.a.test", &hosts[1..2]),
            (".A.test", &hosts[1..2]),
            ("a.test", &hosts[..2]),
            ("a.test:1, ba.test:2379", &hosts[2..3]),
            ("192.0.2.1:2379,fd00::/8", &hosts[3..]),
            ("[fd00::1]:2379", &hosts[4..]),
            ("ba.test:,192.0.2.1:,[fd00::1]:", &hosts[2..]),
            (",.2.1,:", &[]),
        ] {
            let proxy = HttpProxy::new("proxy.test", exceptions);
            let found =
                hosts.into_iter().filter(|host| proxy.tunnel(&format!("{host}:2379")).is_none());
            assert_eq!(Vec::from_iter(found), direct, "{exceptions}");
        }
        let tunnel =
            HttpProxy::new("http://ann:p@s%73@[fd00::2]:80/", "").tunnel("a.test:1").unwrap();
        assert_eq!(tunnel.proxy, "[fd00::2]:80");
        assert!(
            String::from_utf8(tunnel.request)
                .unwrap()
                .contains(&BASE64_STANDARD.encode("ann:p@ss"))
        );
    }
}
