//! Verifies the certificates of clients and servers for rustls.
//!
//! `chain.rs` and `names.rs` implement the checks. rustls derives the TLS alert for the other side from the returned
//! error (`go_errors.rs` has the texts). The errors are chosen so that the alert is the one that Go would send, because
//! members that run etcd log the alert.

use crate::TlsOptions;
use crate::certificate::{Certificate, Purpose};
use crate::chain::{ChainBuilder, Roots, valid};
use crate::go_errors::other_error;
use crate::names::is_valid_for;
use crate::rsa::check_public;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{CertificateDer, ServerName, SubjectPublicKeyInfoDer, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, PeerMisbehaved,
    SignatureScheme,
};
use std::time::Duration;

/// Verifies the certificate of the other side.
#[derive(Debug)]
pub(crate) struct Verifier {
    roots: Roots,
    /// The names of the roots. A server sends them to its clients, which can choose a suitable certificate.
    hints: Vec<DistinguishedName>,
    algorithms: WebPkiSupportedAlgorithms,
    allowed: Allowed,
    /// Whether to accept any server certificate.
    skips_server_verification: bool,
}

/// The names that the other side may have. Unless this is `All`, its certificate must match one of them.
#[derive(Debug)]
enum Allowed {
    All,
    CommonNames(Vec<String>),
    Hosts(Vec<String>),
}

impl Verifier {
    pub(crate) fn new(
        options: &TlsOptions,
        algorithms: WebPkiSupportedAlgorithms,
        roots: Roots,
    ) -> Verifier {
        let hints = match &roots {
            Roots::Listed(listed) => {
                listed.iter().map(|root| DistinguishedName::from(root.subject.clone())).collect()
            }
            Roots::System => Vec::new(),
        };
        // `TlsOptions::check` has rejected options that have both lists.
        let allowed = match (&*options.allowed_cns, &*options.allowed_hostnames) {
            ([], []) => Allowed::All,
            ([], hosts) => Allowed::Hosts(hosts.to_vec()),
            (names, _) => Allowed::CommonNames(names.to_vec()),
        };
        let skips_server_verification = options.insecure_skip_verify;
        Verifier { roots, hints, algorithms, allowed, skips_server_verification }
    }

    /// Verifies a certificate. `host` is the name for which a server's certificate must be valid; `None`
    /// skips this check, as for clients.
    fn verify(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        purpose: Purpose,
        host: Option<&ServerName<'_>>,
        now: UnixTime,
    ) -> Result<(), Error> {
        let leaf = Certificate::parse(leaf)?;
        // Check the validity period and the critical extensions, and then the size of an RSA key.
        valid(&leaf, now)?;
        check_public(&leaf.key_algorithm, &leaf.key).map_err(other_error)?;
        if let Some(host) = host
            && !is_valid_for(&leaf, &host.to_str())
        {
            let leaf_names = match host {
                ServerName::IpAddress(_) => {
                    leaf.ip_addresses.iter().map(ToString::to_string).collect()
                }
                _ => leaf.dns_names,
            };
            let expected = host.to_owned();
            return Err(CertificateError::NotValidForNameContext {
                expected,
                presented: leaf_names,
            }
            .into());
        }
        ChainBuilder::new(&self.roots, intermediates, self.algorithms, purpose, now)?.run(&leaf)?;
        let allowed = match &self.allowed {
            Allowed::All => true,
            Allowed::CommonNames(names) => names.contains(&leaf.common_name),
            Allowed::Hosts(hosts) => hosts.iter().any(|host| is_valid_for(&leaf, host)),
        };
        if allowed { Ok(()) } else { Err(CertificateError::NotValidForName.into()) }
    }

    /// Verifies the signature of a handshake with TLS 1.2. This replaces `verify_tls12_signature` of rustls, which
    /// rejects X.509 certificates of version 1.
    fn signature_12(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let leaf = Certificate::parse(certificate)?;
        let mapped = self.algorithms.mapping.iter().find(|(scheme, _)| *scheme == signature.scheme);
        let (_, candidate_algorithms) =
            mapped.ok_or(PeerMisbehaved::SignedHandshakeWithUnadvertisedSigScheme)?;
        let mut results = candidate_algorithms
            .iter()
            .filter(|algorithm| algorithm.public_key_alg_id().as_ref() == leaf.key_algorithm)
            .map(|algorithm| algorithm.verify_signature(&leaf.key, message, signature.signature()));
        match results.any(|result| result.is_ok()) {
            true => Ok(HandshakeSignatureValid::assertion()),
            false => Err(CertificateError::BadSignature.into()),
        }
    }

    /// Verifies the signature of a handshake with TLS 1.3.
    fn signature_13(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let leaf = Certificate::parse(certificate)?;
        let key = SubjectPublicKeyInfoDer::from(leaf.public_key_info);
        verify_tls13_signature_with_raw_key(message, &key, signature, &self.algorithms)
    }
}

/// Returns true if the chain `presented` (DER, leaf first) is accepted from a client or from a server, with `authority`
/// as the only root. Host names are not checked. `now` is in seconds since 1970. Tests use this function to verify
/// certificates without a connection.
#[must_use]
pub fn is_accepted(authority: &[u8], presented: &[&[u8]], now: u64) -> bool {
    let (Ok(root), Some((leaf, intermediates))) =
        (Certificate::parse(authority), presented.split_first())
    else {
        return false;
    };
    let verifier = Verifier {
        roots: Roots::Listed(vec![root]),
        hints: Vec::new(),
        algorithms: default_provider().signature_verification_algorithms,
        allowed: Allowed::All,
        skips_server_verification: false,
    };
    let intermediates: Vec<_> =
        intermediates.iter().map(|der| CertificateDer::from(*der)).collect();
    let (leaf, now) = (CertificateDer::from(*leaf), Duration::from_secs(now));
    let now = UnixTime::since_unix_epoch(now);
    [Purpose::Client, Purpose::Server]
        .into_iter()
        .any(|purpose| verifier.verify(&leaf, &intermediates, purpose, None, now).is_ok())
}

impl ClientCertVerifier for Verifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.hints
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.verify(leaf, intermediates, Purpose::Client, None, now)?;
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.signature_12(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.signature_13(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        host: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if !self.skips_server_verification {
            self.verify(leaf, intermediates, Purpose::Server, Some(host), now)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.signature_12(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.signature_13(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::go_errors::certificate_text;
    use rustls::pki_types::pem::PemObject as _;
    use testkit::Logs;
    use tracing::Level;

    /// A certificate authority with an RSA key of 1024 bits, valid from 2026 to 2089. `rcgen` creates no such key.
    const SMALL: &str = "\
-----BEGIN CERTIFICATE-----
MIIB/jCCAWegAwIBAgIUTVvA9+R9AIC2vcxKPkUZf7vfNnMwDQYJKoZIhvcNAQEL
BQAwEDEOMAwGA1UEAwwFc21hbGwwIBcNMjYxMjIyMTMxNzM4WhgPMjA4OTEyMTEx
MzE3MzhaMBAxDjAMBgNVBAMMBXNtYWxsMIGfMA0GCSqGSIb3DQEBAQUAA4GNADCB
iQKBgQD47d51AZe0Pm2XNRBnjiT7wY7oTGuz4EbfHjcBlA6CLg1orHQbsfqUW6SR
SHB6M7lIw38VXuqL408j5XDXqxBzVxRbyFQE7dPEBQczgN2FGko/B1ZH31lcoQ6p
Y+zaJ5xC+mz0D+5GLiTq+akivmNR5h8o4pgs1Pveqku6X0OCLQIDAQABo1MwUTAd
BgNVHQ4EFgQUkxa2tnwAU7LHBqi9n06S2cfk2TswHwYDVR0jBBgwFoAUkxa2tnwA
U7LHBqi9n06S2cfk2TswDwYDVR0TAQH/BAUwAwEB/zANBgkqhkiG9w0BAQsFAAOB
gQA3GNLp1rqBFzmdZUWK9LmIWQXkEdFvVOJGCCeJDEnwvpw9qnsC7i+OLk0TC6Pr
gVSZU/6CFbrUYv6Z90AngxxeAMa5ZUK9FijpDwUPYs/4ZFjbaQYz36HF0cUWDlSS
AZ/xWyOQd7z24YF75yx/h9aJ7t4ycVXGnbWpCAq+j73MIQ==
-----END CERTIFICATE-----
";

    #[test]
    fn the_size_of_a_key_that_is_too_small_is_reported() {
        let logs = Logs::record("quorate_net");
        let roots =
            Roots::parse("ca.crt".as_ref(), SMALL.as_bytes()).expect("the CA certificate parses");
        let algorithms = default_provider().signature_verification_algorithms;
        let verifier = Verifier::new(&TlsOptions::default(), algorithms, roots);
        let log = logs.take(Level::WARN).concat();
        assert!(log.contains("rejecting all certificates of this authority"), "{log}");
        assert!(log.contains("the RSA key has 1024 bits"), "{log}");
        let leaf =
            CertificateDer::from_pem_slice(SMALL.as_bytes()).expect("the CA certificate parses");
        let in_2030 = UnixTime::since_unix_epoch(Duration::from_secs(1_900_000_000));
        match verifier.verify_client_cert(&leaf, &[], in_2030) {
            Err(Error::InvalidCertificate(error)) => {
                let text = certificate_text(&error);
                assert!(text.contains("x509: the RSA key has 1024 bits"), "{text}");
            }
            other => panic!("{other:?}"),
        }
    }
}
