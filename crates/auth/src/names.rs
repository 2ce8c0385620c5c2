//! Names that are not valid UTF-8.
//!
//! etcd before 3.7 accepts any bytes as the name of a user or role, such as Latin-1 text from an old terminal. A
//! `String` cannot contain such bytes. So each byte that is not part of valid UTF-8 is *escaped*: it becomes one of the
//! characters U+10FF80 to U+10FFFF, at the end of Unicode's last private use area. For example, the byte 0xF6 becomes
//! U+10FFF6. The raft log, the store and other members receive the original bytes.
//!
//! Invariant: different bytes become different names, and each name converts back to its original bytes.

use api::Error;
use api::authpb::{User, UserAddOptions};
use bytes::Bytes;
use prost::{DecodeError, Message};
use std::borrow::Cow;

/// Maximum length of the name of a new user or role in bytes: the maximum length of a key in bbolt, etcd's database.
/// Longer names are rejected before they are proposed.
pub const NAME_BYTES_MAX: usize = 32_768;

/// Maximum length of a name in an applied entry, in bytes: the maximum length of a key in Quorate's store.
///
/// Format: logs and stores of earlier releases can have names of up to this length. During an upgrade, an
/// entry must have the same result on all members, because their auth revisions would differ otherwise.
const APPLIED_NAME_BYTES_MAX: usize = u16::MAX as usize;

/// The first of the characters that represent bytes. It represents the byte 0x80.
const FIRST_ESCAPED: char = '\u{10ff80}';

/// Checks the length of the name of a new user or role, before the request is proposed.
///
/// Compat: the limit is `NAME_BYTES_MAX`, because an etcd member exits when it applies a longer name.
///
/// # Errors
/// `RequestTooLarge`.
pub fn check_name_length(name: &str) -> Result<(), Error> {
    check_length(name, NAME_BYTES_MAX)
}

/// Checks the length of the name of a new user or role, when the request is applied.
///
/// # Errors
/// `RequestTooLarge`.
pub(crate) fn check_applied_name_length(name: &str) -> Result<(), Error> {
    check_length(name, APPLIED_NAME_BYTES_MAX)
}

fn check_length(name: &str, bytes_max: usize) -> Result<(), Error> {
    let fits = name_to_bytes(name).len() <= bytes_max;
    if fits { Ok(()) } else { Err(Error::RequestTooLarge) }
}

/// Converts the bytes of a name to a string, and escapes those that are not valid UTF-8.
#[must_use]
pub fn name_from_bytes(bytes: &[u8]) -> Cow<'_, str> {
    match str::from_utf8(bytes) {
        Ok(name) if !is_escaped(name) => Cow::Borrowed(name),
        _ => Cow::Owned(escape(bytes)),
    }
}

/// Returns the original bytes of a name. This is the inverse of [`name_from_bytes`].
#[must_use]
pub fn name_to_bytes(name: &str) -> Cow<'_, [u8]> {
    if !is_escaped(name) {
        return Cow::Borrowed(name.as_bytes());
    }
    let mut bytes = Vec::with_capacity(name.len());
    for character in name.chars() {
        match character {
            FIRST_ESCAPED.. => {
                bytes.push((u32::from(character) & 0xff).try_into().expect("one byte"))
            }
            _ => bytes.extend(character.encode_utf8(&mut [0; 4]).as_bytes()),
        }
    }
    Cow::Owned(bytes)
}

/// Returns true if the name contains a character that represents a byte.
fn is_escaped(name: &str) -> bool {
    !name.is_ascii() && name.chars().any(|character| character >= FIRST_ESCAPED)
}

fn escape(bytes: &[u8]) -> String {
    let byte = |byte: &u8| char::from_u32(0x0010_ff00 | u32::from(*byte)).expect("a character");
    let mut name = String::with_capacity(bytes.len() * 4);
    for chunk in bytes.utf8_chunks() {
        for character in chunk.valid().chars() {
            match character {
                // This character would be mistaken for an escaped byte, so its own bytes are
                // escaped too.
                FIRST_ESCAPED.. => {
                    name.extend(character.encode_utf8(&mut [0; 4]).as_bytes().iter().map(byte))
                }
                _ => name.push(character),
            }
        }
        name.extend(chunk.invalid().iter().map(byte));
    }
    name
}

/// A user as etcd before 3.7 stores it: the names of roles can contain any bytes.
#[derive(Clone, PartialEq, Message)]
struct StoredUser {
    #[prost(bytes = "bytes", tag = "1")]
    name: Bytes,
    #[prost(bytes = "bytes", tag = "2")]
    password: Bytes,
    #[prost(bytes = "bytes", repeated, tag = "3")]
    roles: Vec<Bytes>,
    #[prost(message, optional, tag = "4")]
    options: Option<UserAddOptions>,
}

/// Returns the stored form of a user.
pub(crate) fn encode_user(user: &User) -> Vec<u8> {
    let User { name, password, roles, options } = user.clone();
    let roles = roles.iter().map(|role| name_to_bytes(role).into_owned().into()).collect();
    StoredUser { name, password, roles, options }.encode_to_vec()
}

/// Reads the stored form of a user.
pub(crate) fn decode_user(stored: Bytes) -> Result<User, DecodeError> {
    let StoredUser { name, password, roles, options } = StoredUser::decode(stored)?;
    let roles = roles.iter().map(|role| name_from_bytes(role).into_owned()).collect();
    Ok(User { name, password, roles, options })
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn only_invalid_bytes_are_escaped() {
        for name in ["", "ann", "J\u{f6}rg", "\u{65e5}\u{672c}"] {
            assert_eq!(name_from_bytes(name.as_bytes()), name);
            assert_eq!(&*name_to_bytes(name), name.as_bytes());
        }
        assert_eq!(name_from_bytes(b"J\xf6rg"), "J\u{10fff6}rg");
        assert_eq!(&*name_to_bytes("J\u{10fff6}rg"), b"J\xf6rg");
    }

    #[test]
    fn each_single_invalid_byte_is_escaped() {
        for byte in 0x80..=0xff_u8 {
            let name = name_from_bytes(&[b'a', byte]).into_owned();
            let expected = char::from_u32(0x0010_ff00 + u32::from(byte)).unwrap();
            assert_eq!(name, format!("a{expected}"));
            assert_eq!(&*name_to_bytes(&name), [b'a', byte]);
        }
        // The characters that represent bytes are escaped too, and the one before them is not.
        for (text, is_kept) in [("\u{10ff7f}", true), ("\u{10ff80}", false), ("\u{10ffff}", false)]
        {
            let name = name_from_bytes(text.as_bytes()).into_owned();
            assert_eq!((name == text, &*name_to_bytes(&name)), (is_kept, text.as_bytes()));
        }
    }

    proptest! {
        #[test]
        fn names_convert_back_to_their_bytes(
            // 0xf4, 0x8f and 0xbf are frequent, because they form the UTF-8 encoding of U+10FFFF, an escape character.
            bytes in prop::collection::vec(prop_oneof![any::<u8>(), Just(0xf4), Just(0x8f), Just(0xbf)], 0..12),
        ) {
            let name = name_from_bytes(&bytes);
            prop_assert_eq!(&*name_to_bytes(&name), &bytes[..]);
        }
    }
}
