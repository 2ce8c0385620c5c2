//! Listeners and connections: TCP, unix sockets, and TLS for both, with etcd's rules.
//!
//! The server, the clients and the proxies use this crate for all their connections. The types of the TLS library are
//! not part of the interface: other crates use a connection as a [`Stream`]. [`Address`] and [`TlsOptions`] contain the
//! settings of the user, from which a [`Listener`] or a [`Dialer`] is created. Only the load generator takes rustls's
//! settings from a dialer, for its own sockets.
//!
//! rustls performs the handshake. `verify.rs` and `chain.rs` verify certificates as Go does, so that certificates that
//! work with etcd are accepted. The files of certificates, keys, trusted CAs and revocation lists are read again for
//! every handshake, so that renewed files are used without a restart.
//!
//! The crate also has two helpers: `boxed` turns a future into a `Boxed` future, which reduces compile time, and
//! `Gather` combines small writes to a connection.
//!
//! Start reading at [`Incoming::open`].

mod acceptor;
mod address;
mod boxed;
mod certificate;
mod chain;
mod cluster_key;
mod der;
mod dialer;
mod dns;
mod error;
mod files;
mod gather;
mod go_errors;
mod listener;
mod lookup_cache;
mod member_key;
mod names;
mod notify;
mod options;
mod pem;
mod pipes;
mod proxy;
mod record_limit;
mod revoked;
mod rsa;
mod secret_file;
mod self_signed;
mod stream;
mod text;
mod trust;
mod verify;
#[cfg(feature = "yaml")]
mod yaml;

pub use acceptor::Acceptor;
pub use address::{Address, AddressError, Endpoint, redact_credentials};
pub use boxed::{Boxed, boxed};
pub use certificate::common_name;
pub use certificate::{expiry, share_an_authority};
pub use cluster_key::{ClusterKey, Holder};
pub use dialer::Dialer;
pub use dns::{Service, services};
pub use error::Error;
pub use gather::Gather;
pub use go_errors::is_certificate_error;
pub use listener::{ACCEPT_PAUSE, Incoming, Listener, Security, SocketOptions};
pub use member_key::MemberKey;
pub use notify::notify_ready;
pub use options::{PortKind, TlsOptions, Version, supported_suites};
pub use pem::{PemBlock, pem_blocks};
pub use proxy::HttpProxy;
pub use self_signed::self_signed;
pub use stream::{ClientCertificate, Stream};
pub use text::{decode_stream, decode_text, decode_text_lossy};
// Returns true if a certificate chain is accepted. It is exported only for the fuzz tests (`tests/fuzz`).
pub use verify::is_accepted;
#[cfg(feature = "yaml")]
pub use yaml::check_yaml_limits;
