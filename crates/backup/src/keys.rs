//! Encryption for public keys. A block has a random AES key, which HPKE (RFC 9180) encrypts for each public key. The keys
//! have the text format of `age-keygen`.

use crate::{Error, Result};
use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use aws_lc_rs::digest::{SHA256, digest};
use bech32::{Bech32, Hrp};
use rustls::crypto::aws_lc_rs::hpke::DH_KEM_X25519_HKDF_SHA256_AES_256 as HPKE;
use rustls::crypto::hpke::{EncapsulatedSecret, Hpke as _, HpkePrivateKey, HpkePublicKey};
use std::path::Path;

const PUBLIC_PREFIX: Hrp = Hrp::parse_unchecked("age");
const PRIVATE_PREFIX: Hrp = Hrp::parse_unchecked("age-secret-key-");
const CONTEXT: &[u8] = b"quorate backup 1";
const KEY_BYTES: usize = 32;

/// A key for which members encrypt.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct PublicKey(pub(crate) Vec<u8>);

/// A key with which a restore decrypts.
pub struct PrivateKey(HpkePrivateKey);

impl PublicKey {
    /// Reads all public keys of a file.
    pub fn read(path: &Path) -> Result<Vec<Self>> {
        Ok(read_keys(path, PUBLIC_PREFIX, "a public key, which starts with age1")?
            .into_iter()
            .map(Self)
            .collect())
    }
}

impl PrivateKey {
    /// Reads all private keys of a file.
    pub fn read(path: &Path) -> Result<Vec<Self>> {
        let keys =
            read_keys(path, PRIVATE_PREFIX, "a private key, which starts with AGE-SECRET-KEY-1")?;
        Ok(keys.into_iter().map(|key| Self(key.into())).collect())
    }
}

/// Returns the sorted keys of a file. No error quotes the file.
fn read_keys(path: &Path, prefix: Hrp, expected: &str) -> Result<Vec<Vec<u8>>> {
    let invalid = |reason: String| Error::Other(format!("{}: {reason}", path.display()));
    let bytes = std::fs::read(path).map_err(|error| invalid(go::io_error_text(&error)))?;
    let mut keys = Vec::new();
    let text = net::decode_text_lossy(&bytes).replace("\r\n", "\n");
    for (number, line) in (1_usize..).zip(text.split(['\n', '\r']).map(str::trim)) {
        match bech32::decode(&line.to_ascii_lowercase()) {
            Ok((found, key)) if found == prefix && key.len() == KEY_BYTES => keys.push(key),
            _ if line.is_empty() || line.starts_with('#') => {}
            _ => return Err(invalid(format!("line {number} is not {expected}"))),
        }
    }
    // The first line of a private key's file. It counts only alone, because a comment can also disable a key.
    let copied =
        text.trim().strip_prefix("# public key:").and_then(|key| bech32::decode(key.trim()).ok());
    keys.extend(
        copied
            .filter(|(found, key)| *found == prefix && key.len() == KEY_BYTES)
            .map(|(_, key)| key),
    );
    keys.sort();
    if keys.is_empty() {
        Err(invalid(format!("the file must contain {expected}")))
    } else {
        Ok(keys)
    }
}

/// Returns a hash that identifies a list of keys. The keys themselves would let a reader of the target forge objects.
pub(crate) fn recipients(keys: &[PublicKey]) -> Vec<u8> {
    let keys = Vec::from_iter(keys.iter().flat_map(|key| key.0.clone()));
    digest(&SHA256, &keys).as_ref()[..8].to_vec()
}

/// Returns the name under which `quorate backup list` and the doctor show a list of keys.
#[must_use]
pub fn fingerprint(keys: &[PublicKey]) -> String {
    hex(&recipients(keys))
}

pub(crate) fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Returns a new public key, its private key and their [`fingerprint`], as texts.
pub fn generate_keys() -> Result<(String, String, String)> {
    let (public, private) = HPKE.generate_key_pair().map_err(Error::other)?;
    Ok((
        bech32::encode::<Bech32>(PUBLIC_PREFIX, &public.0).map_err(Error::other)?,
        bech32::encode_upper::<Bech32>(PRIVATE_PREFIX, private.secret_bytes())
            .map_err(Error::other)?,
        fingerprint(&[PublicKey(public.0)]),
    ))
}

/// A key for a single message, which therefore needs no nonce.
pub(crate) struct BlockKey(LessSafeKey);

impl BlockKey {
    /// Returns a new key, and its encryption for each recipient.
    pub(crate) fn generate(recipients: &[PublicKey]) -> Result<(Self, Vec<Vec<u8>>)> {
        let mut key = [0; KEY_BYTES];
        aws_lc_rs::rand::fill(&mut key).map_err(Error::other)?;
        let wrapped = recipients.iter().map(|recipient| {
            let (secret, sealed) = HPKE
                .seal(CONTEXT, &[], &key, &HpkePublicKey(recipient.0.clone()))
                .map_err(Error::other)?;
            Ok([secret.0, sealed].concat())
        });
        Ok((Self::new(&key).expect("the length is right"), wrapped.collect::<Result<_>>()?))
    }

    pub(crate) fn from_wrapped(wrapped: &[u8], keys: &[PrivateKey]) -> Option<Self> {
        let (secret, sealed) = wrapped.split_at_checked(KEY_BYTES)?;
        let secret = EncapsulatedSecret(secret.to_vec());
        Self::new(
            &keys.iter().find_map(|key| HPKE.open(&secret, CONTEXT, &[], sealed, &key.0).ok())?,
        )
    }

    fn new(key: &[u8]) -> Option<Self> {
        UnboundKey::new(&AES_256_GCM, key).ok().map(LessSafeKey::new).map(Self)
    }

    pub(crate) fn encrypt(self, header: &[u8], data: &mut Vec<u8>) -> Result<()> {
        self.0
            .seal_in_place_append_tag(
                Nonce::assume_unique_for_key([0; 12]),
                Aad::from(header),
                data,
            )
            .map_err(Error::other)
    }

    pub(crate) fn decrypt(self, header: &[u8], mut data: Vec<u8>) -> Option<Vec<u8>> {
        let len = self
            .0
            .open_in_place(Nonce::assume_unique_for_key([0; 12]), Aad::from(header), &mut data)
            .ok()?
            .len();
        data.truncate(len);
        Some(data)
    }
}
