//! Password hashes: bcrypt, in the format that etcd stores.
//!
//! Hashing takes tens of milliseconds on purpose. So the member that receives a request hashes the password, and the
//! log entry contains the hash. Only the entries of etcd before 3.5 contain a plain password, which each member hashes
//! when it applies the entry.

use crate::names::name_to_bytes;
use aws_lc_rs::digest::{SHA256, digest};
use base64::Engine as _;
use base64::alphabet::{Alphabet, BCRYPT, STANDARD};
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use bcrypt::{BcryptError, Version};

/// The longest password that can be set, in bytes. bcrypt ignores all further bytes.
pub const PASSWORD_MAX: usize = 72;

/// The bcrypt cost (etcd's default) for log entries that contain a plain password instead of a hash.
const DEFAULT_COST: u32 = 10;

/// Returns the bcrypt hash of a password. `cost` must be between 4 and 31, inclusive.
///
/// # Errors
/// If the password is longer than [`PASSWORD_MAX`], the cost is out of range, or the system has no random numbers.
pub fn hash_password(password: &str, cost: u32) -> Result<String, BcryptError> {
    if password.len() > PASSWORD_MAX {
        return Err(BcryptError::Truncation(password.len()));
    }
    // `bcrypt::non_truncating_hash` cannot replace the check above: it also rejects a password of exactly
    // `PASSWORD_MAX` bytes.
    let parts = bcrypt::hash_with_result(password, cost)?;
    Ok(parts.format_for_version(Version::TwoA))
}

/// Returns true if the password matches the stored hash.
///
/// Compat: only the first [`PASSWORD_MAX`] bytes of the password count. etcd 3.5 and older let users set longer
/// passwords, and these users must still be able to log in.
#[must_use]
pub fn verify_password(password: &str, hash: &[u8]) -> bool {
    let hash = canonical_hash(hash);
    hash.is_some_and(|hash| bcrypt::verify(password, &hash).unwrap_or_default())
}

/// Returns a stored hash in the form that the bcrypt library accepts, or `None` if the hash is malformed.
///
/// Compat: clients can set a hash from another program, and Go's library reads it loosely. It
/// ignores everything after the hash, such as the newline that `htpasswd` prints, and unused bits of
/// the salt.
fn canonical_hash(stored: &[u8]) -> Option<String> {
    // The format is "$2a$10$" (version and cost), a salt of 22 characters, and a hash of 31 characters. The letter
    // after the version digit is optional.
    let version_and_rest = stored.strip_prefix(b"$")?;
    let rest = match version_and_rest {
        [b'0'..=b'2', b'$', rest @ ..] | [b'0'..=b'2', _, b'$', rest @ ..] => rest,
        _ => return None,
    };
    let (cost, rest) = rest.split_at_checked(2)?;
    let (salt, rest) = rest.strip_prefix(b"$")?.split_at_checked(22)?;
    let salt = BCRYPT_BASE64.decode(salt).ok()?;
    let (cost, hash) = (str::from_utf8(cost).ok()?, str::from_utf8(rest.get(..31)?).ok()?);
    Some(format!("$2b${cost}${}{hash}", BCRYPT_BASE64.encode(salt)))
}

/// Decodes a password hash from the base64 text in a raft log entry. Returns `None` if the text is not valid base64.
///
/// Compat: Go's decoder ignores line breaks anywhere, and unused bits of the last character. A
/// stricter decoder would reject entries that etcd's members apply.
pub(crate) fn decode_hashed(text: &str) -> Option<Vec<u8>> {
    let text: Vec<u8> = text.bytes().filter(|byte| !matches!(byte, b'\r' | b'\n')).collect();
    GO_BASE64.decode(text).ok()
}

const GO_BASE64: GeneralPurpose = lenient(&STANDARD, DecodePaddingMode::RequireCanonical);
const BCRYPT_BASE64: GeneralPurpose = lenient(&BCRYPT, DecodePaddingMode::RequireNone);

/// Returns a base64 engine that ignores the unused bits of the last character, and encodes without padding.
const fn lenient(alphabet: &Alphabet, padding: DecodePaddingMode) -> GeneralPurpose {
    let config = GeneralPurposeConfig::new()
        .with_decode_allow_trailing_bits(true)
        .with_encode_padding(false)
        .with_decode_padding_mode(padding);
    GeneralPurpose::new(alphabet, config)
}

/// Hashes the plain password in a log entry of etcd before 3.5. `name` is the user's name, and `revision` is the
/// current auth revision.
///
/// Compat: each member of etcd uses a random salt, so their stores differ. Quorate derives the salt from the three
/// arguments, so that all members that run Quorate store the same hash.
pub(crate) fn hash_from_entry(name: &str, password: &str, revision: u64) -> Option<String> {
    // The password in the entry can contain bytes that are not valid UTF-8. In `password`, each such byte is replaced
    // by an escape character (see `names.rs`). Restore the original bytes.
    let password = name_to_bytes(password);
    let salt_input = [&revision.to_be_bytes(), name.as_bytes(), &[0], &*password].concat();
    hash_with_derived_salt(&password, &salt_input)
}

/// Returns the value for `hashed_password` that can replace the plain password in the request with this id. The user can
/// then log in with the same password.
#[must_use]
pub fn hash_for_entry(name: &str, password: &str, request_id: u64) -> String {
    let salt_input = [&request_id.to_be_bytes(), name.as_bytes()].concat();
    let hash = hash_with_derived_salt(&name_to_bytes(password), &salt_input);
    base64::prelude::BASE64_STANDARD.encode(hash.expect("only an invalid cost fails"))
}

fn hash_with_derived_salt(password: &[u8], salt_input: &[u8]) -> Option<String> {
    let mut salt = [0; 16];
    salt.copy_from_slice(&digest(&SHA256, salt_input).as_ref()[..16]);
    let parts = bcrypt::hash_with_salt(password, DEFAULT_COST, salt).ok()?;
    Some(parts.format_for_version(Version::TwoA))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn passwords_match_their_hashes() {
        let hash = hash_password("secret", 4).unwrap();
        assert!(hash.starts_with("$2a$04$") && hash.len() == 60, "{hash}");
        assert!(verify_password("secret", hash.as_bytes()));
        assert!(!verify_password("Secret", hash.as_bytes()));
        assert!(!verify_password("secret", b"") && !verify_password("secret", b"\xff$2a$"));
        let longest = "x".repeat(PASSWORD_MAX);
        let hash = hash_password(&longest, 4).unwrap();
        assert!(verify_password(&longest, hash.as_bytes()));
        assert!(hash_password(&format!("{longest}x"), 4).is_err());
    }

    #[test]
    fn only_the_first_72_bytes_of_a_password_count() {
        let longest = "x".repeat(PASSWORD_MAX);
        let hash = hash_password(&longest, 4).unwrap();
        assert!(verify_password(&format!("{longest}yz"), hash.as_bytes()));
        assert!(!verify_password(&longest[1..], hash.as_bytes()));
        let hash = hash_from_entry("u", &format!("{longest}yz"), 3).unwrap();
        assert!(verify_password(&longest, hash.as_bytes()));
    }

    #[test]
    fn bcrypt_hash_variants_are_accepted_like_in_go() {
        let hash = hash_password("secret", 4).unwrap();
        let matches = |hash: &str| verify_password("secret", hash.as_bytes());
        for version in ["$2y$", "$2b$", "$2$"] {
            assert!(matches(&hash.replace("$2a$", version)), "{version}");
        }
        assert!(matches(&format!("{hash}\n\n")));
        // The last character of the salt, at offset 28, has four unused bits. Set the lowest of them.
        let (start, rest) = hash.split_at(28);
        let with_unused_bit =
            format!("{start}{}{}", char::from(rest.as_bytes()[0] + 1), &rest[1..]);
        assert!(matches(&with_unused_bit), "{with_unused_bit}");
        for wrong in [&hash[1..], &hash[..59], &hash.replace("$2a$", "$3a$")] {
            assert!(!matches(wrong), "{wrong}");
        }
    }

    #[test]
    fn base64_is_decoded_like_in_go() {
        // The results of Go's `base64.StdEncoding.DecodeString`.
        for (text, decoded) in [
            ("", Some(&b""[..])),
            ("cHc=", Some(b"pw")),
            ("cH\r\nc=\n", Some(b"pw")),
            ("cHd=", Some(b"pw")),
            ("cA=\n=", Some(b"p")),
            ("cHc", None),
            ("cHc==", None),
            ("cHc=cHc=", None),
            ("cH c=", None),
            ("c-_=", None),
        ] {
            assert_eq!(decode_hashed(text).as_deref(), decoded, "{text:?}");
        }
    }

    #[test]
    fn hash_from_entry_is_deterministic_and_depends_on_the_user() {
        let hash = hash_from_entry("u", "pw", 3).unwrap();
        assert_eq!(hash_from_entry("u", "pw", 3).unwrap(), hash);
        assert_ne!(hash_from_entry("v", "pw", 3).unwrap(), hash);
        assert!(verify_password("pw", hash.as_bytes()));
    }
}
