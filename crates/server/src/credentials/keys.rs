//! Loads the keys for signed tokens (JWT) from the files in the options `pub-key` and `priv-key`, and creates and
//! verifies signatures with them. A "method" is the name of a signing algorithm, such as `RS256`.
//!
//! This module accepts more file formats than etcd does. A PEM file can contain text, parameters and other keys before
//! the key, and its lines can be indented. A private key can be in PKCS#8, PKCS#1 or SEC1, and a public key in SPKI, in
//! PKCS#1 or in a certificate. A key that cannot be used causes an error at the start, and not at the first login.
//!
//! The cryptography is that of `aws-lc-rs`, which is also used for TLS.

use super::jwt_error::JwtError;
use aws_lc_rs::hmac;
use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::signature::{self as signing, KeyPair as _, ParsedPublicKey};
use x509_parser::prelude::{FromDer as _, SubjectPublicKeyInfo, X509Certificate};
use x509_parser::public_key::{PublicKey, RSAPublicKey};

/// The minimum size of an RSA key, in bits.
const RSA_BITS_MIN: usize = 2048;

/// An asymmetric signing algorithm: the private key signs, and the public key verifies (RFC 7518, section 3.1).
#[derive(Clone, Copy)]
enum Algorithm {
    Rsa(&'static signing::RsaSignatureEncoding, &'static signing::RsaParameters),
    Ecdsa(&'static signing::EcdsaSigningAlgorithm, &'static signing::EcdsaVerificationAlgorithm),
    Ed25519,
}

/// The keys that create and verify signatures.
pub(crate) struct Keys {
    /// `None` if there is only a public key.
    private: Option<Private>,
    public: Public,
}

enum Private {
    Hmac(Box<hmac::Key>),
    Rsa(signing::RsaKeyPair, &'static signing::RsaSignatureEncoding),
    Ecdsa(signing::EcdsaKeyPair),
    Ed25519(signing::Ed25519KeyPair),
}

enum Public {
    Hmac(Box<hmac::Key>),
    Key(ParsedPublicKey),
}

/// Returns the HMAC algorithm with the name `method`, or `None` if there is none. HMAC uses a shared secret.
fn hmac_algorithm(method: &str) -> Option<hmac::Algorithm> {
    Some(match method {
        "HS256" => hmac::HMAC_SHA256,
        "HS384" => hmac::HMAC_SHA384,
        "HS512" => hmac::HMAC_SHA512,
        _ => return None,
    })
}

/// Returns the asymmetric algorithm with the name `method`, or `None` if there is none.
fn algorithm(method: &str) -> Option<Algorithm> {
    use Algorithm::{Ecdsa, Ed25519, Rsa};
    Some(match method {
        "RS256" => Rsa(&signing::RSA_PKCS1_SHA256, &signing::RSA_PKCS1_2048_8192_SHA256),
        "RS384" => Rsa(&signing::RSA_PKCS1_SHA384, &signing::RSA_PKCS1_2048_8192_SHA384),
        "RS512" => Rsa(&signing::RSA_PKCS1_SHA512, &signing::RSA_PKCS1_2048_8192_SHA512),
        "PS256" => Rsa(&signing::RSA_PSS_SHA256, &signing::RSA_PSS_2048_8192_SHA256),
        "PS384" => Rsa(&signing::RSA_PSS_SHA384, &signing::RSA_PSS_2048_8192_SHA384),
        "PS512" => Rsa(&signing::RSA_PSS_SHA512, &signing::RSA_PSS_2048_8192_SHA512),
        "ES256" => {
            Ecdsa(&signing::ECDSA_P256_SHA256_FIXED_SIGNING, &signing::ECDSA_P256_SHA256_FIXED)
        }
        "ES384" => {
            Ecdsa(&signing::ECDSA_P384_SHA384_FIXED_SIGNING, &signing::ECDSA_P384_SHA384_FIXED)
        }
        "ES512" => {
            Ecdsa(&signing::ECDSA_P521_SHA512_FIXED_SIGNING, &signing::ECDSA_P521_SHA512_FIXED)
        }
        "EdDSA" => Ed25519,
        _ => return None,
    })
}

impl Keys {
    /// Loads the keys for a method from the contents of the files. `None` means that the option is not set or its
    /// file is empty. For the HMAC methods, `private` is the shared secret, and `public` is ignored.
    pub(crate) fn load(
        method: &str,
        public: Option<&[u8]>,
        private: Option<&[u8]>,
    ) -> Result<Self, JwtError> {
        if let Some(algorithm) = hmac_algorithm(method) {
            // Compat: as in etcd, every byte of the file is part of the secret, including a trailing newline.
            let secret = private.ok_or(JwtError::MissingKey("priv-key"))?;
            let key = || Box::new(hmac::Key::new(algorithm, secret));
            return Ok(Self { private: Some(Private::Hmac(key())), public: Public::Hmac(key()) });
        }
        let algorithm = algorithm(method).ok_or_else(|| JwtError::Method(method.to_owned()))?;
        let private =
            private.map(|file| first_key(file, "priv-key", |der| algorithm.parse_private(der)));
        let public =
            public.map(|file| first_key(file, "pub-key", |der| algorithm.parse_public(der)));
        let keys = match (private.transpose()?, public.transpose()?) {
            (None, None) => return Err(JwtError::MissingKey("pub-key or priv-key")),
            (private, Some(public)) => Self { private, public: Public::Key(public) },
            (Some(private), None) => {
                let public = private.public(algorithm)?;
                Self { private: Some(private), public: Public::Key(public) }
            }
        };
        // Check that the two keys form a pair: the public key must verify a signature of the private key. This works
        // for all types of keys. The signed text does not matter.
        let signature = keys.sign(method.as_bytes()).unwrap_or_default();
        if keys.can_sign() && !keys.verify(method.as_bytes(), &signature) {
            return Err(JwtError::Mismatch);
        }
        Ok(keys)
    }

    /// Returns true if there is a private key to create tokens.
    pub(crate) fn can_sign(&self) -> bool {
        self.private.is_some()
    }

    /// Returns the signature of a text, or `None` without a private key.
    pub(crate) fn sign(&self, text: &[u8]) -> Option<Vec<u8>> {
        let random = SystemRandom::new();
        match self.private.as_ref()? {
            Private::Hmac(key) => Some(hmac::sign(key, text).as_ref().to_vec()),
            Private::Rsa(key, encoding) => {
                let mut signature = vec![0; key.public_modulus_len()];
                key.sign(*encoding, &random, text, &mut signature).ok()?;
                Some(signature)
            }
            Private::Ecdsa(key) => Some(key.sign(&random, text).ok()?.as_ref().to_vec()),
            Private::Ed25519(key) => Some(key.try_sign(text).ok()?.as_ref().to_vec()),
        }
    }

    /// Returns true if the signature of a text is valid.
    pub(crate) fn verify(&self, text: &[u8], signature: &[u8]) -> bool {
        match &self.public {
            Public::Hmac(key) => hmac::verify(key, text, signature).is_ok(),
            Public::Key(key) => key.verify_sig(text, signature).is_ok(),
        }
    }
}

impl Private {
    /// Returns the public key that belongs to this private key.
    fn public(&self, algorithm: Algorithm) -> Result<ParsedPublicKey, JwtError> {
        let public = match self {
            Self::Rsa(key, _) => algorithm.parse_public(key.public_key().as_ref()),
            Self::Ecdsa(key) => algorithm.parse_public(key.public_key().as_ref()),
            Self::Ed25519(key) => algorithm.parse_public(key.public_key().as_ref()),
            Self::Hmac(_) => Err("an HMAC secret has no public key".to_owned()),
        };
        public.map_err(|reason| JwtError::Key { option: "priv-key", reason })
    }
}

impl Algorithm {
    /// Returns a description of the required key, for errors.
    fn description(self) -> &'static str {
        match self {
            Self::Rsa(..) => "an RSA key of 2048 to 8192 bits",
            Self::Ecdsa(..) => "a key on the elliptic curve of this method",
            Self::Ed25519 => "an Ed25519 key",
        }
    }

    /// Reads a private key in DER: PKCS#8, PKCS#1 for RSA, or SEC1 for ECDSA.
    fn parse_private(self, der: &[u8]) -> Result<Private, String> {
        use signing::{EcdsaKeyPair, Ed25519KeyPair, RsaKeyPair};
        let key = match self {
            Self::Rsa(encoding, _) => RsaKeyPair::from_pkcs8(der)
                .or_else(|_| RsaKeyPair::from_der(der))
                .map(|key| Private::Rsa(key, encoding)),
            Self::Ecdsa(algorithm, _) => {
                EcdsaKeyPair::from_private_key_der(algorithm, der).map(Private::Ecdsa)
            }
            Self::Ed25519 => Ed25519KeyPair::from_pkcs8(der).map(Private::Ed25519),
        };
        key.map_err(|_| format!("it is not {}", self.description()))
    }

    /// Reads a public key: a key or a certificate in DER, or the raw bytes that `public_key()` of a key pair returns.
    fn parse_public(self, der: &[u8]) -> Result<ParsedPublicKey, String> {
        let certificate = X509Certificate::from_der(der).ok();
        let der = certificate.as_ref().map_or(der, |(_, found)| found.public_key().raw);
        let key = match self {
            Self::Rsa(_, algorithm) => {
                // If `der` is not an RSA key, assume a valid size, so that `ParsedPublicKey::new` rejects it below.
                let bits = rsa_bits(der).unwrap_or(RSA_BITS_MIN);
                if bits < RSA_BITS_MIN {
                    return Err(format!(
                        "it has {bits} bits, and {} is needed",
                        self.description()
                    ));
                }
                ParsedPublicKey::new(algorithm, der)
            }
            Self::Ecdsa(_, algorithm) => ParsedPublicKey::new(algorithm, der),
            Self::Ed25519 => ParsedPublicKey::new(&signing::ED25519, der),
        };
        key.map_err(|_| format!("it is not {}", self.description()))
    }
}

/// Returns the size of an RSA key's modulus in bits, or `None` for another type of key.
fn rsa_bits(der: &[u8]) -> Option<usize> {
    if let Ok((_, info)) = SubjectPublicKeyInfo::from_der(der) {
        return match info.parsed() {
            Ok(PublicKey::RSA(key)) => Some(key.key_size()),
            _ => None,
        };
    }
    RSAPublicKey::from_der(der).ok().map(|(_, key)| key.key_size())
}

/// Returns the first key in a PEM file that `parse` accepts. An encrypted block before that key is an error. `option`
/// is the name of the option with this file, for errors.
fn first_key<K>(
    file: &[u8],
    option: &'static str,
    parse: impl Fn(&[u8]) -> Result<K, String>,
) -> Result<K, JwtError> {
    let error = |reason| JwtError::Key { option, reason };
    let mut last_reason = "there is no key in PEM (-----BEGIN ...-----)".to_owned();
    for block in net::pem_blocks(file).map_err(error)? {
        if block.is_encrypted {
            let reason = "it is encrypted, and the server has no password for it: decrypt it, for \
                          example with `openssl pkey`";
            return Err(error(reason.to_owned()));
        }
        match parse(&block.der) {
            Ok(key) => return Ok(key),
            Err(reason) => last_reason = format!("{}: {reason}", block.label),
        }
    }
    Err(error(last_reason))
}

/// Generates keys for tests, for all methods and in all supported formats.
#[cfg(test)]
pub(crate) mod key_formats {
    use super::*;
    use pem::Pem;
    use testkit::certificates::rcgen::{
        KeyPair, PKCS_ECDSA_P256_SHA256, PKCS_ECDSA_P384_SHA384, PKCS_ECDSA_P521_SHA512,
        PKCS_ED25519, PKCS_RSA_SHA256,
    };

    /// A method, its public key if there is one, and its private key.
    type Pair = (&'static str, Option<Vec<u8>>, Vec<u8>);

    /// Returns each method with its keys.
    pub(crate) fn pairs() -> Vec<Pair> {
        let kinds: [(_, &[_]); 5] = [
            (&PKCS_RSA_SHA256, &["RS256", "RS384", "RS512", "PS256", "PS384", "PS512"]),
            (&PKCS_ECDSA_P256_SHA256, &["ES256"]),
            (&PKCS_ECDSA_P384_SHA384, &["ES384"]),
            (&PKCS_ECDSA_P521_SHA512, &["ES512"]),
            (&PKCS_ED25519, &["EdDSA"]),
        ];
        let secrets = ["HS256", "HS384", "HS512"].map(|method| (method, None, b"secret".to_vec()));
        let mut all = Vec::from(secrets);
        for (kind, methods) in kinds {
            let key = KeyPair::generate_for(kind).unwrap();
            let (public, private) = (key.public_key_pem(), key.serialize_pem());
            all.extend(methods.iter().map(|method| {
                (*method, Some(public.clone().into_bytes()), private.clone().into_bytes())
            }));
        }
        all
    }

    /// Returns an RSA key: the private key in PKCS#8 and PKCS#1, and the public key in SPKI and PKCS#1.
    pub(crate) fn rsa() -> ([Pem; 2], [Pem; 2]) {
        let key = KeyPair::generate_for(&PKCS_RSA_SHA256).unwrap();
        let pkcs8 = pem::parse(key.serialize_pem()).unwrap();
        let pair = signing::RsaKeyPair::from_pkcs8(pkcs8.contents()).unwrap();
        // In PKCS#8, the PKCS#1 key starts after 26 bytes: the version, the algorithm, and two DER headers.
        let pkcs1 = Pem::new("RSA PRIVATE KEY", &pkcs8.contents()[26..]);
        let public_pkcs1 = Pem::new("RSA PUBLIC KEY", pair.public_key().as_ref());
        ([pkcs8, pkcs1], [pem::parse(key.public_key_pem()).unwrap(), public_pkcs1])
    }

    /// Returns a key on P-256: the private key in PKCS#8 and SEC1, and the public key.
    pub(crate) fn ec() -> ([Pem; 2], Pem) {
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).unwrap();
        let pkcs8 = pem::parse(key.serialize_pem()).unwrap();
        // Find the SEC1 key inside PKCS#8. It starts with a DER header of two bytes, followed by `marker`: the version
        // (the integer 1), and the header of an octet string of 32 bytes.
        let marker = [2, 1, 1, 4, 32];
        let marker_offset = pkcs8.contents().windows(5).position(|bytes| bytes == marker).unwrap();
        let sec1 = Pem::new("EC PRIVATE KEY", &pkcs8.contents()[marker_offset - 2..]);
        ([pkcs8, sec1], pem::parse(key.public_key_pem()).unwrap())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pem::Pem;
    use testkit::certificates::Authority;
    use testkit::certificates::rcgen::{KeyPair, PKCS_ECDSA_P384_SHA384};

    fn load(method: &str, public: Option<&Pem>, private: Option<&Pem>) -> Result<Keys, JwtError> {
        let [public, private] = [public, private].map(|key| key.map(pem::encode));
        let [public, private] = [&public, &private].map(|key| key.as_ref().map(String::as_bytes));
        Keys::load(method, public, private)
    }

    #[test]
    fn all_key_formats_are_read() {
        let (privates, publics) = key_formats::rsa();
        for private in &privates {
            for public in &publics {
                assert!(load("PS256", Some(public), Some(private)).unwrap().can_sign());
            }
        }
        let (privates, public) = key_formats::ec();
        for private in &privates {
            assert!(load("ES256", Some(&public), Some(private)).unwrap().can_sign());
        }
        let leaf = Authority::new("root").sign("leaf", &[]);
        let [cert, key] = [leaf.cert, leaf.key].map(|text| pem::parse(text).unwrap());
        assert!(load("ES256", Some(&cert), Some(&key)).unwrap().can_sign());
        assert!(!load("ES256", Some(&cert), None).unwrap().can_sign());
    }

    #[test]
    fn keys_are_loaded_despite_surrounding_text_whitespace_and_other_encodings() {
        let ([_, sec1], public) = key_formats::ec();
        let key = pem::encode(&sec1).replace("\r\n", "\n");
        // The bytes are the object identifier of the curve P-256.
        let parameters =
            pem::encode(&Pem::new("EC PARAMETERS", [6, 8, 42, 134, 72, 206, 61, 3, 1, 7]));
        let utf8 = |text: String| text.into_bytes();
        let files = [
            utf8(key.clone()),
            utf8(key.replace('\n', "\r\n")),
            utf8(format!("\u{feff}{key}")),
            format!("\u{feff}{key}").encode_utf16().flat_map(u16::to_le_bytes).collect(),
            utf8(key.trim_end().to_owned()),
            utf8(format!("Bag Attributes\n    friendlyName: etcd\n{key}")),
            [b"M\xfcller's key\n", key.as_bytes()].concat(),
            utf8(key.replace('\n', "\n    ")),
            utf8(key.replace('\n', "\n\n")),
            // The format of `openssl ecparam -genkey`.
            utf8(format!("{parameters}{key}")),
            utf8(format!("{}{key}", pem::encode(&public))),
        ];
        for file in files {
            let loaded = Keys::load("ES256", Some(pem::encode(&public).as_bytes()), Some(&file));
            assert!(loaded.is_ok(), "{}", String::from_utf8_lossy(&file));
        }
    }

    #[test]
    fn errors_describe_the_invalid_key() {
        let ([rsa, _], _) = key_formats::rsa();
        let ([_, ec], public) = key_formats::ec();
        let p384 = KeyPair::generate_for(&PKCS_ECDSA_P384_SHA384).unwrap().serialize_pem();
        let p384 = pem::parse(p384).unwrap();
        let encrypted = Pem::new("ENCRYPTED PRIVATE KEY", [0]);
        let check = |loaded: Result<Keys, JwtError>, expected: &str| {
            let error = loaded.err().map(|error| error.to_string()).unwrap_or_default();
            assert!(
                error.starts_with("auth: ") && error.contains(expected),
                "{error}, not {expected}"
            );
        };
        check(load("ES1", None, None), "sign-method=\"ES1\" is not one of");
        check(load("HS256", Some(&public), None), "missing key data: priv-key");
        check(load("ES256", None, None), "missing key data: pub-key or priv-key");
        // Each call of `ec` generates a new key, so this private key does not belong to `public`.
        check(load("ES256", Some(&public), Some(&key_formats::ec().0[0])), "keys don't match");
        check(load("ES256", None, Some(&rsa)), "priv-key: PRIVATE KEY: it is not a key on");
        check(load("ES256", None, Some(&p384)), "priv-key: PRIVATE KEY: it is not a key on");
        check(load("RS256", None, Some(&ec)), "priv-key: EC PRIVATE KEY: it is not an RSA key");
        check(load("EdDSA", Some(&public), None), "pub-key: PUBLIC KEY: it is not an Ed25519 key");
        check(load("RS256", Some(&public), None), "pub-key: PUBLIC KEY: it is not an RSA key");
        check(load("ES256", None, Some(&encrypted)), "encrypted");
        check(Keys::load("ES256", None, Some(b"secret")), "no key in PEM");
        // A key of 1024 bits in DER.
        let short = [&[0x30, 0x81, 0x89, 2, 0x81, 0x81, 0, 0x80][..], &[1; 127], &[2, 3, 1, 0, 1]];
        let short = Pem::new("RSA PUBLIC KEY", short.concat());
        check(load("RS256", Some(&short), None), "it has 1024 bits");
    }
}
