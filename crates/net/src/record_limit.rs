//! Lets a connection with TLS 1.2 last as long as with etcd.
//!
//! rustls encrypts 2^24 records with one key of AES-GCM. TLS 1.3 then changes its keys. TLS 1.2 cannot, so rustls sends an alert
//! and discards all further output, while the socket stays open. Clients on gRPC's C library never notice that. Go sets no such
//! limit, which assumes that every record has the maximum size.

use rustls::crypto::aws_lc_rs::default_provider;
use rustls::crypto::{CipherSuiteCommon, CryptoProvider};
use rustls::{SupportedCipherSuite, Tls12CipherSuite};
use std::sync::LazyLock;

/// Returns the default provider, without a limit on the records of TLS 1.2.
pub(crate) fn provider() -> CryptoProvider {
    static SUITES: LazyLock<Vec<SupportedCipherSuite>> =
        LazyLock::new(|| default_provider().cipher_suites.into_iter().map(lift_limit).collect());
    CryptoProvider { cipher_suites: SUITES.clone(), ..default_provider() }
}

/// Leaks the new suite, because rustls needs a static reference.
fn lift_limit(suite: SupportedCipherSuite) -> SupportedCipherSuite {
    let SupportedCipherSuite::Tls12(limited) = suite else { return suite };
    let common = CipherSuiteCommon { confidentiality_limit: u64::MAX, ..limited.common };
    SupportedCipherSuite::Tls12(Box::leak(Box::new(Tls12CipherSuite { common, ..*limited })))
}
