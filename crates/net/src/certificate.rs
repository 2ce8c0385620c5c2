//! The parts of a certificate that its verification needs, and the functions that read certificates from PEM files.
//!
//! `x509-parser` parses the certificates. This file adds the checks that Go's library performs while it parses.

use crate::Error;
use crate::der::{element, without_leading_zeros};
use crate::pem::{self, pem_blocks};
use crate::pipes::read_file_or_pipe;
use rustls::CertificateError;
use rustls::pki_types::CertificateDer;
use std::net::IpAddr;
use std::path::Path;
use x509_parser::extensions::{ExtendedKeyUsage, GeneralName, ParsedExtension};
use x509_parser::prelude::{FromDer as _, X509Certificate, X509Version};

/// A certificate.
#[derive(Debug)]
pub(crate) struct Certificate {
    /// The complete certificate.
    pub(crate) der: CertificateDer<'static>,
    /// The part that the issuer has signed.
    pub(crate) signed: Vec<u8>,
    /// The DER content of the signature's `AlgorithmIdentifier`, without its tag and length.
    pub(crate) signature_algorithm: Vec<u8>,
    pub(crate) signature: Vec<u8>,
    /// The key with its algorithm, as `SubjectPublicKeyInfo`.
    pub(crate) public_key_info: Vec<u8>,
    /// The DER content of the key's `AlgorithmIdentifier`, without its tag and length.
    pub(crate) key_algorithm: Vec<u8>,
    /// The bits of the key.
    pub(crate) key: Vec<u8>,
    /// The names of the subject and of the issuer, in DER.
    pub(crate) subject: Vec<u8>,
    pub(crate) issuer: Vec<u8>,
    /// The last common name of the subject. It is empty if there is none, or if its string type is not supported
    /// (such as `T61String` and `BMPString`).
    pub(crate) common_name: String,
    /// The serial number without leading zeros.
    pub(crate) serial: Vec<u8>,
    /// The start and the end of the validity, in seconds since 1970.
    pub(crate) not_before: i64,
    pub(crate) not_after: i64,
    pub(crate) is_v3: bool,
    /// The basic constraints: whether this is a CA certificate, and the maximum number of intermediate CAs between it
    /// and a leaf certificate (`None` for no limit). The whole field is `None` if the certificate lacks this extension.
    pub(crate) basic_constraints: Option<(bool, Option<u32>)>,
    /// Whether the key may sign certificates. True if the certificate does not restrict the usage of its key.
    pub(crate) can_sign_certificates: bool,
    /// The extended key usage, or `None` if any usage is permitted.
    pub(crate) purposes: Option<Purposes>,
    pub(crate) dns_names: Vec<String>,
    pub(crate) ip_addresses: Vec<IpAddr>,
    /// Whether the certificate has name constraints, which restrict the names in the certificates that it issues.
    pub(crate) has_constraints: bool,
    /// Whether a name constraint is for other names than DNS names and IP addresses. `webpki` rejects all such names.
    pub(crate) has_unsupported_constraints: bool,
    /// Whether the certificate has a critical extension that is not supported here.
    pub(crate) unhandled_critical: bool,
}

/// The role in which the other side presents its certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// The other side is a server.
    Server,
    /// The other side is a client.
    Client,
}

/// The roles in which a certificate may be presented, according to its extended key usage.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Purposes {
    pub(crate) server: bool,
    pub(crate) client: bool,
}

impl Certificate {
    /// Parses a certificate in DER.
    pub(crate) fn parse(der: &[u8]) -> Result<Certificate, CertificateError> {
        let malformed = CertificateError::BadEncoding;
        let (rest, parsed) = X509Certificate::from_der(der).map_err(|_| malformed.clone())?;
        let tbs = &parsed.tbs_certificate;
        if !rest.is_empty() || tbs.signature != parsed.signature_algorithm {
            return Err(malformed);
        }
        // `x509-parser` does not expose the raw identifiers of the algorithms, so read them from the DER. `element`
        // returns the content of the first element, and the bytes after that element.
        let (content, _) = element(der).ok_or(malformed.clone())?;
        let (_, after_signed_part) = element(content).ok_or(malformed.clone())?;
        let (signature_algorithm, _) = element(after_signed_part).ok_or(malformed.clone())?;
        let (key_info, _) = element(tbs.subject_pki.raw).ok_or(malformed.clone())?;
        let (key_algorithm, _) = element(key_info).ok_or(malformed.clone())?;
        let common_names = tbs.subject.iter_common_name();
        let common_name = common_names.last().and_then(|name| name.as_str().ok());
        let mut certificate = Certificate {
            der: CertificateDer::from(der.to_vec()),
            signed: tbs.as_ref().to_vec(),
            signature_algorithm: signature_algorithm.to_vec(),
            signature: parsed.signature_value.data.to_vec(),
            public_key_info: tbs.subject_pki.raw.to_vec(),
            key_algorithm: key_algorithm.to_vec(),
            key: tbs.subject_pki.subject_public_key.data.to_vec(),
            subject: tbs.subject.as_raw().to_vec(),
            issuer: tbs.issuer.as_raw().to_vec(),
            common_name: common_name.unwrap_or_default().to_owned(),
            serial: without_leading_zeros(parsed.raw_serial()).to_vec(),
            not_before: tbs.validity.not_before.timestamp(),
            not_after: tbs.validity.not_after.timestamp(),
            is_v3: parsed.version() == X509Version::V3,
            basic_constraints: None,
            can_sign_certificates: true,
            purposes: None,
            dns_names: Vec::new(),
            ip_addresses: Vec::new(),
            has_constraints: false,
            has_unsupported_constraints: false,
            unhandled_critical: false,
        };
        // `extensions_map` fails if an extension occurs twice, which would be ambiguous.
        tbs.extensions_map().map_err(|_| malformed.clone())?;
        for extension in parsed.extensions() {
            let handled = certificate
                .apply_extension(extension.parsed_extension())
                .ok_or(malformed.clone())?;
            certificate.unhandled_critical |= extension.critical && !handled;
        }
        Ok(certificate)
    }

    /// Stores the data of an extension. Returns `Some(true)` if the extension is known, `Some(false)` if it is not
    /// supported, and `None` if it is malformed.
    fn apply_extension(&mut self, extension: &ParsedExtension<'_>) -> Option<bool> {
        Some(match extension {
            ParsedExtension::ParseError { .. } => return None,
            ParsedExtension::BasicConstraints(value) => {
                self.basic_constraints = Some((value.ca, value.path_len_constraint));
                true
            }
            ParsedExtension::KeyUsage(value) => {
                self.can_sign_certificates = value.key_cert_sign();
                true
            }
            ParsedExtension::ExtendedKeyUsage(usage) => {
                self.purposes = permitted_purposes(usage);
                true
            }
            ParsedExtension::SubjectAlternativeName(names) => {
                for name in &names.general_names {
                    match name {
                        GeneralName::DNSName(name) => self.dns_names.push((*name).to_owned()),
                        GeneralName::IPAddress(bytes) => self.ip_addresses.push(parse_ip(bytes)?),
                        GeneralName::Invalid(..) => return None,
                        _ => {}
                    }
                }
                true
            }
            ParsedExtension::NameConstraints(value) => {
                self.has_constraints = true;
                let mut subtrees =
                    value.permitted_subtrees.iter().chain(&value.excluded_subtrees).flatten();
                self.has_unsupported_constraints = subtrees.any(|subtree| {
                    !matches!(subtree.base, GeneralName::DNSName(_) | GeneralName::IPAddress(_))
                });
                true
            }
            ParsedExtension::AuthorityKeyIdentifier(_)
            | ParsedExtension::SubjectKeyIdentifier(_)
            | ParsedExtension::CRLDistributionPoints(_)
            | ParsedExtension::CertificatePolicies(_) => true,
            _ => false,
        })
    }

    /// Returns true for a CA certificate.
    pub(crate) fn is_authority(&self) -> bool {
        self.basic_constraints.is_some_and(|(is_authority, _)| is_authority)
    }

    /// Returns true if the key may be used for this purpose.
    pub(crate) fn permits(&self, purpose: Purpose) -> bool {
        self.purposes.is_none_or(|purposes| match purpose {
            Purpose::Server => purposes.server,
            Purpose::Client => purposes.client,
        })
    }
}

/// Returns `None` if the extension permits any usage.
fn permitted_purposes(usage: &ExtendedKeyUsage<'_>) -> Option<Purposes> {
    let is_any = usage.any;
    (!is_any).then_some(Purposes { server: usage.server_auth, client: usage.client_auth })
}

fn parse_ip(bytes: &[u8]) -> Option<IpAddr> {
    if let Ok(bytes) = <[u8; 4]>::try_from(bytes) {
        return Some(bytes.into());
    }
    // Compat: Go converts an IPv4-mapped IPv6 address to the IPv4 address.
    <[u8; 16]>::try_from(bytes).ok().map(|bytes| IpAddr::from(bytes).to_canonical())
}

/// The labels of PEM blocks that contain a certificate. The empty label is for a DER file, which `pem_blocks` returns
/// as a single block without a label.
const CERTIFICATE_LABELS: [&str; 3] = ["CERTIFICATE", "X509 CERTIFICATE", ""];

/// Returns the certificates in a file, at least one.
pub(crate) fn read_certificates(path: &Path, file: &[u8]) -> Result<Vec<Certificate>, Error> {
    let content_error = |reason: String| Error::Content { path: path.to_owned(), reason };
    let blocks = pem_blocks(file).map_err(content_error)?;
    let mut certificates = Vec::new();
    for block in blocks.iter().filter(|block| CERTIFICATE_LABELS.contains(&&*block.label)) {
        match Certificate::parse(&block.der) {
            Ok(certificate) => certificates.push(certificate),
            // A file without PEM blocks is tried as DER. If it is not a certificate, the error below reports that.
            Err(_) if block.label.is_empty() => {}
            Err(_) => {
                let number = certificates.len() + 1;
                return Err(content_error(format!(
                    "x509: malformed certificate (number {number})"
                )));
            }
        }
    }
    if certificates.is_empty() {
        let description = pem::describe_content(file, &blocks);
        let reason =
            format!("tls: failed to find any PEM data in certificate input ({description})");
        return Err(content_error(reason));
    }
    Ok(certificates)
}

/// Returns the second since 1970 after which a file is of no use: when any certificate of a chain has expired, or all of
/// a list of authorities.
///
/// # Errors
/// If the file cannot be read.
pub fn expiry(path: &Path) -> Result<i64, Error> {
    let certificates =
        read_certificates(path, &read_file_or_pipe(path).map_err(Error::of_file(path))?)?;
    let ends = certificates.iter().map(|certificate| certificate.not_after);
    Ok(if certificates.iter().all(Certificate::is_authority) { ends.max() } else { ends.min() }
        .unwrap_or(i64::MAX))
}

/// Returns true if a certificate is in both files.
#[must_use]
pub fn share_an_authority(one: &Path, other: &Path) -> bool {
    let read = |path: &Path| read_certificates(path, &read_file_or_pipe(path).ok()?).ok();
    let [one, other] = [one, other].map(|path| read(path).unwrap_or_default());
    one.iter().any(|one| other.iter().any(|other| one.der == other.der))
}

/// Returns the common name of the first certificate in a file; empty if it has none.
///
/// # Errors
/// [`Error`], if the file has no certificate.
pub fn common_name(path: &Path) -> Result<String, Error> {
    let file = read_file_or_pipe(path).map_err(Error::of_file(path))?;
    let first = read_certificates(path, &file)?.into_iter().next();
    Ok(first.map(|certificate| certificate.common_name).unwrap_or_default())
}
