//! Rejects RSA keys of a size that `aws-lc-rs` does not support, with an error that names the size.
//!
//! Go supports keys from 1024 bits on, so certificates from an etcd cluster can have such keys.

use crate::der::{element, without_leading_zeros};
use rustls::pki_types::PrivateKeyDer;
use std::ops::RangeInclusive;

/// The supported sizes in bits.
const BITS: RangeInclusive<usize> = 2048..=8192;

/// The identifier of RSA keys in DER (RFC 8017, appendix A.1).
const RSA_ENCRYPTION: [u8; 11] = [6, 9, 0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 1, 1];

/// Rejects a private RSA key of an unsupported size.
pub(crate) fn check_private(key: &PrivateKeyDer<'_>) -> Result<(), String> {
    check(private_modulus(key))
}

/// Rejects a certificate with an RSA key of an unsupported size. `algorithm` is the content of the certificate's
/// `AlgorithmIdentifier` for the key, and `key` is the content of its `subjectPublicKey`.
pub(crate) fn check_public(algorithm: &[u8], key: &[u8]) -> Result<(), String> {
    let is_rsa = algorithm.starts_with(&RSA_ENCRYPTION);
    // `element` returns the content of the first DER element, and the bytes after it. The key is a sequence that starts
    // with the modulus.
    let modulus = || element(element(key)?.0).map(|(modulus, _)| modulus);
    check(is_rsa.then(modulus).flatten())
}

/// Checks the size of a modulus. Accepts `None`, which stands for a key that is not RSA or cannot be parsed.
fn check(modulus: Option<&[u8]>) -> Result<(), String> {
    // Leading zero bytes and leading zero bits do not count towards the size.
    let bits = modulus
        .map(without_leading_zeros)
        .and_then(|modulus| Some(modulus.len() * 8 - modulus.first()?.leading_zeros() as usize));
    match bits {
        Some(bits) if !BITS.contains(&bits) => Err(format!(
            "the RSA key has {bits} bits, and only {} to {} are supported: make a new key and \
             certificate, for example with `openssl req -newkey rsa:{0}`",
            BITS.start(),
            BITS.end()
        )),
        _ => Ok(()),
    }
}

/// Returns the modulus of an RSA key, or `None` for other keys.
fn private_modulus<'k>(key: &'k PrivateKeyDer<'_>) -> Option<&'k [u8]> {
    let (inside, _) = element(key.secret_der())?;
    let (_version, rest) = element(inside)?;
    // In PKCS #1, the modulus follows the version. In PKCS #8, the algorithm follows, and then an octet string that
    // contains a key in PKCS #1.
    let modulus = match key {
        PrivateKeyDer::Pkcs1(_) => element(rest)?,
        PrivateKeyDer::Pkcs8(_) => {
            let (algorithm, rest) = element(rest)?;
            if !algorithm.starts_with(&RSA_ENCRYPTION) {
                return None;
            }
            let (inside, _) = element(element(rest)?.0)?;
            let (_version, rest) = element(inside)?;
            element(rest)?
        }
        _ => return None,
    };
    Some(modulus.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Encodes a DER element with a length of two bytes. Tags: 2 is an integer, 4 an octet string, and 0x30 a sequence.
    fn encode(tag: u8, parts: &[&[u8]]) -> Vec<u8> {
        let content = parts.concat();
        let [high, low] = u16::try_from(content.len())
            .expect("the content length fits in two bytes")
            .to_be_bytes();
        [&[tag, 0x82, high, low], &*content].concat()
    }

    #[test]
    fn only_keys_of_2048_to_8192_bits_are_accepted() {
        let version = encode(2, &[&[0]]);
        for (bytes, fine) in [(128, false), (255, false), (256, true), (1024, true), (1025, false)]
        {
            let modulus = encode(2, &[&[0], &vec![0x80; bytes]]);
            let public = encode(0x30, &[&modulus, &encode(2, &[&[1, 0, 1]])]);
            let pkcs1 = encode(0x30, &[&version, &modulus]);
            let algorithm = encode(0x30, &[&RSA_ENCRYPTION, &[5, 0]]);
            let pkcs8 = encode(0x30, &[&version, &algorithm, &encode(4, &[&pkcs1])]);
            for checked in [
                check_private(&PrivateKeyDer::Pkcs1(pkcs1.into())),
                check_private(&PrivateKeyDer::Pkcs8(pkcs8.into())),
                check_public(&RSA_ENCRYPTION, &public),
            ] {
                assert_eq!(checked.is_ok(), fine, "{checked:?}");
                if let Err(why) = checked {
                    assert!(why.contains(&format!("has {} bits", bytes * 8)), "{why}");
                }
            }
        }
    }
}
