//! The key file of a cluster (`docs/formats/cluster-key.md`), and the certificates that it signs.
//!
//! Invariants:
//! - Each port has its own CA, so a client's certificate never passes as a peer's.
//! - A member's certificate has no common name, because that would be a user.
//! - A client's certificate is not valid for a server.

use crate::certificate::Certificate;
use crate::{Error, PemBlock, PortKind, pem_blocks};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use rcgen::ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, PublicKeyData as _,
};
use std::io::Read as _;
use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// A wrong path, such as `/dev/zero`, must fail quickly.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// The end of the year 9999, which means "no expiry" (RFC 5280, 4.1.2.5).
const NEVER: Duration = Duration::from_secs(253_402_300_799);

const HEADING: &str =
    "# The key of a Quorate cluster. Whoever has this file can read and change all data.";
const NEWEST_COMMENT: &str = "# Newest generation: ";

const REMEDY: &str = "copy the file of `quorateutl cluster-key new` again";

/// The generations of a cluster's CAs. All are trusted, and the first one signs. There is at least one.
pub struct ClusterKey {
    generations: Vec<Generation>,
    /// The id of the generation that the last rotation has added, if the file records it.
    pub newest: Option<String>,
}

struct Generation {
    id: String,
    peer: Authority,
    client: Authority,
}

struct Authority {
    certificate: Vec<u8>,
    key: KeyPair,
}

/// The subject of a certificate.
#[derive(Debug, Clone, Copy)]
pub enum Holder<'a> {
    /// A port of the member with these host names and addresses.
    Member(PortKind, &'a [String]),
    /// The client with this user name.
    Client(&'a str),
}

fn authority_name(port: PortKind, id: &str) -> String {
    format!("Quorate {} CA {id}", if port == PortKind::Peer { "peer" } else { "client" })
}

/// The validity starts in 1970, because clocks can be wrong after a power cut.
fn params(
    name: (DnType, &str),
    hosts: &[String],
    end: SystemTime,
) -> Result<CertificateParams, rcgen::Error> {
    let mut params = CertificateParams::new(hosts)?;
    // By default, the number follows from the public key, which a renewal keeps.
    let mut serial = [1; 16];
    getrandom::fill(&mut serial[1..]).expect("the system has a source of random numbers");
    params.serial_number = Some(serial.to_vec().into());
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(name.0, name.1);
    (params.not_before, params.not_after) = (UNIX_EPOCH.into(), end.min(UNIX_EPOCH + NEVER).into());
    Ok(params)
}

fn authority_params(port: PortKind, id: &str) -> Result<CertificateParams, rcgen::Error> {
    let mut params =
        params((DnType::CommonName, &authority_name(port, id)), &[], UNIX_EPOCH + NEVER)?;
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    Ok(params)
}

fn certificate_pem(der: &[u8]) -> String {
    let lines = String::from_iter(der.chunks(48).map(|line| BASE64_STANDARD.encode(line) + "\n"));
    format!("-----BEGIN CERTIFICATE-----\n{lines}-----END CERTIFICATE-----\n")
}

pub(crate) fn failed(error: rcgen::Error) -> Error {
    Error::Options(format!("cannot create a certificate: {error}"))
}

impl Generation {
    fn new() -> Result<Self, rcgen::Error> {
        let keys = [KeyPair::generate()?, KeyPair::generate()?];
        let id = String::from_iter(
            keys[0].der_bytes().iter().rev().take(6).map(|byte| format!("{byte:02x}")),
        );
        let [peer, client] = keys;
        let authority = |port, key| {
            Ok::<_, rcgen::Error>(Authority {
                certificate: authority_params(port, &id)?.self_signed(&key)?.der().to_vec(),
                key,
            })
        };
        Ok(Self {
            peer: authority(PortKind::Peer, peer)?,
            client: authority(PortKind::Client, client)?,
            id,
        })
    }

    fn parse(blocks: &[PemBlock]) -> Option<Self> {
        let [peer, peer_key, client, client_key] = blocks else { return None };
        let id = Certificate::parse(&peer.der).ok()?.common_name.rsplit(' ').next()?.to_owned();
        let authority = |port, certificate: &PemBlock, key: &PemBlock| {
            let (parsed, key) =
                (Certificate::parse(&certificate.der).ok()?, KeyPair::try_from(&key.der[..]).ok()?);
            let fits =
                parsed.common_name == authority_name(port, &id) && parsed.key == key.der_bytes();
            fits.then(|| Authority { certificate: certificate.der.clone(), key })
        };
        Some(Self {
            peer: authority(PortKind::Peer, peer, peer_key)?,
            client: authority(PortKind::Client, client, client_key)?,
            id,
        })
    }

    fn authority(&self, port: PortKind) -> &Authority {
        if port == PortKind::Peer { &self.peer } else { &self.client }
    }
}

impl ClusterKey {
    /// Creates a key with one generation.
    pub fn new() -> Result<Self, Error> {
        Ok(Self { generations: vec![Generation::new().map_err(failed)?], newest: None })
    }

    /// Reads a file.
    pub fn read(path: &Path) -> Result<Self, Error> {
        let mut file = Vec::new();
        std::fs::File::open(path)
            .and_then(|opened| opened.take(FILE_BYTES_MAX).read_to_end(&mut file))
            .map_err(Error::of_file(path))?;
        Self::parse(&file).map_err(|reason| Error::Content {
            path: path.to_owned(),
            reason: format!("{reason}: {REMEDY}"),
        })
    }

    /// Parses the content of a file.
    pub fn parse(file: &[u8]) -> Result<Self, String> {
        let generations: Option<Vec<_>> =
            pem_blocks(file)?.chunks(4).map(Generation::parse).collect();
        let generations = generations
            .filter(|all| !all.is_empty())
            .ok_or("this is no cluster key, or it is incomplete")?;
        let text = crate::decode_text_lossy(file);
        let mut marked = generations
            .iter()
            .filter(|generation| text.contains(&format!("{NEWEST_COMMENT}{}", generation.id)));
        // In a file that was joined from two, the comments do not show which generation is newer.
        let newest = marked
            .next()
            .filter(|_| text.matches(HEADING).count() == 1)
            .map(|generation| generation.id.clone());
        Ok(Self { generations, newest })
    }

    /// Returns the content of the file.
    #[must_use]
    pub fn to_pem(&self) -> String {
        let generations = self.generations.iter().map(|Generation { id, peer, client }| {
            let [peer, client] =
                [peer, client].map(|ca| certificate_pem(&ca.certificate) + &ca.key.serialize_pem());
            format!("\n# Generation {id}\n{peer}{client}")
        });
        let newest = self.newest.iter().map(|id| format!("{NEWEST_COMMENT}{id}\n"));
        format!("{HEADING}\n{}", String::from_iter(newest.chain(generations)))
    }

    /// Returns the ids of the generations, that of the signing one first.
    #[must_use]
    pub fn generations(&self) -> Vec<String> {
        self.generations.iter().map(|generation| generation.id.clone()).collect()
    }

    /// Adds a generation that is trusted, but does not sign.
    pub fn add_generation(&mut self) -> Result<(), Error> {
        self.generations.push(Generation::new().map_err(failed)?);
        self.newest = self.generations().pop();
        Ok(())
    }

    /// Makes the last generation sign.
    pub fn switch_generation(&mut self) {
        self.generations.rotate_right(1);
    }

    /// Keeps only the generation that signs.
    pub fn drop_other_generations(&mut self) {
        self.generations.truncate(1);
        self.newest.take_if(|newest| *newest != self.generations[0].id);
    }

    /// Returns the certificates of the CAs that a port trusts, as PEM.
    #[must_use]
    pub fn authorities(&self, port: PortKind) -> String {
        self.generations
            .iter()
            .map(|generation| certificate_pem(&generation.authority(port).certificate))
            .collect()
    }

    /// Returns a new certificate and its new key, as PEM.
    pub fn issue(&self, holder: Holder<'_>, end: SystemTime) -> Result<(String, String), Error> {
        let key = KeyPair::generate().map_err(failed)?;
        Ok((self.sign(holder, &key, end).map_err(failed)?, key.serialize_pem()))
    }

    pub(crate) fn sign(
        &self,
        holder: Holder<'_>,
        key: &KeyPair,
        end: SystemTime,
    ) -> Result<String, rcgen::Error> {
        let (port, mut params, usages) = match holder {
            Holder::Member(port, hosts) => {
                let hosts = [hosts, &["localhost", "127.0.0.1", "::1"].map(str::to_owned)].concat();
                let hosts = Vec::from_iter(std::collections::BTreeSet::from_iter(hosts));
                (
                    port,
                    params((DnType::OrganizationName, "Quorate member"), &hosts, end)?,
                    vec![ServerAuth, ClientAuth],
                )
            }
            Holder::Client(user) => {
                (PortKind::Client, params((DnType::CommonName, user), &[], end)?, vec![ClientAuth])
            }
        };
        (params.extended_key_usages, params.key_usages) =
            (usages, vec![KeyUsagePurpose::DigitalSignature]);
        // Python's strict verification needs these extensions.
        (params.is_ca, params.use_authority_key_identifier_extension) = (IsCa::ExplicitNoCa, true);
        let signing = &self.generations[0];
        let issuer =
            Issuer::new(authority_params(port, &signing.id)?, &signing.authority(port).key);
        Ok(params.signed_by(key, &issuer)?.pem())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_read_as_editors_save_it_and_never_in_part() {
        let mut key = ClusterKey::new().unwrap();
        key.add_generation().unwrap();
        let text = key.to_pem();
        let utf16: Vec<u8> =
            format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect();
        for file in [text.replace('\n', "\r\n").into_bytes(), utf16] {
            assert_eq!(ClusterKey::parse(&file).unwrap().to_pem(), text);
        }
        let swapped = [&key.generations[0].client, &key.generations[0].peer]
            .map(|ca| certificate_pem(&ca.certificate) + &ca.key.serialize_pem())
            .concat();
        for invalid in ["", &text[..text.len() - 40], &key.authorities(PortKind::Client), &swapped]
        {
            assert!(ClusterKey::parse(invalid.as_bytes()).is_err());
        }
    }

    #[test]
    fn each_certificate_of_a_key_has_its_own_serial_number() {
        let (cluster_key, key) = (ClusterKey::new().unwrap(), KeyPair::generate().unwrap());
        let [first, second] = [(); 2].map(|()| {
            let pem = cluster_key.sign(Holder::Client("ann"), &key, UNIX_EPOCH + NEVER).unwrap();
            // The number follows the lengths and the version.
            pem_blocks(pem.as_bytes()).unwrap()[0].der[15..30].to_vec()
        });
        assert_ne!(first, second);
    }
}
