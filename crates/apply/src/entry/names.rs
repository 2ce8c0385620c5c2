//! Escapes the names of users, roles and members in encoded requests, and restores them. Passwords count as names.
//!
//! The protobuf library rejects a request with a name that is not valid UTF-8, but members before
//! etcd 3.7 apply it. See [`auth::name_from_bytes`] for the text that stands for such a name.

use prost::{decode_length_delimiter, encode_length_delimiter};
use std::borrow::Cow;

/// Escapes the names in an encoded request, so that each fits into a `String`. Returns `None` if the request is not a
/// protobuf message.
pub(super) fn escape(request: &[u8]) -> Option<Vec<u8>> {
    map_names(request, REQUEST, &|name| match auth::name_from_bytes(name) {
        Cow::Borrowed(text) => text.as_bytes().into(),
        Cow::Owned(text) => text.into_bytes().into(),
    })
}

/// Replaces the escaped names in an encoded request by their original bytes.
pub(super) fn unescape(request: &[u8]) -> Option<Vec<u8>> {
    map_names(request, REQUEST, &|name| {
        str::from_utf8(name).map_or(Cow::Borrowed(name), auth::name_to_bytes)
    })
}

/// The content of a field.
enum Content {
    Name,
    /// A nested message with names. Its id is the number of the request's field that contains it, or [`ATTRIBUTES`].
    Message(usize),
    Other,
}

/// The id of the request itself. No field has this number.
const REQUEST: usize = 0;
/// The id of a member's attributes, which are not a direct field of the request.
const ATTRIBUTES: usize = 1;

/// Returns the content of a field, by the field numbers of `raft_internal.proto` and `rpc.proto`.
fn content(message: usize, field: usize) -> Content {
    match (message, field) {
        // 100: `header`, 1012: `authenticate`, 11xx: `auth_user_*`, 12xx: `auth_role_*`,
        // 1301: `cluster_member_attr_set`.
        (REQUEST, 100 | 1012 | 1100..=1105 | 1200..=1204 | 1301) => Content::Message(field),
        (1301, 2) => Content::Message(ATTRIBUTES),
        // A name, and then a password or the name of a role.
        (1012 | 1100 | 1103..=1105, 1 | 2) => Content::Name,
        (100, 2) | (1101 | 1102 | 1200..=1204 | ATTRIBUTES, 1) => Content::Name,
        _ => Content::Other,
    }
}

/// Copies an encoded message, and replaces its names by the results of `map`. Field tags and integer values are
/// decoded with the function for length delimiters, because all three are varints.
fn map_names<'a>(
    mut rest: &'a [u8],
    message: usize,
    map: &impl Fn(&'a [u8]) -> Cow<'a, [u8]>,
) -> Option<Vec<u8>> {
    let mut mapped = Vec::with_capacity(rest.len());
    while !rest.is_empty() {
        let start = rest;
        let tag = decode_length_delimiter(&mut rest).ok()?;
        let (field, wire_type) = (tag >> 3, tag & 7);
        let value_bytes = match wire_type {
            0 => decode_length_delimiter(&mut rest).map(|_| 0).ok()?,
            1 => 8,
            2 => decode_length_delimiter(&mut rest).ok()?,
            5 => 4,
            _ => return None,
        };
        let (value, after) = rest.split_at_checked(value_bytes)?;
        rest = after;
        let value = match content(message, field) {
            Content::Name if wire_type == 2 => map(value),
            Content::Message(inner) if wire_type == 2 => map_names(value, inner, map)?.into(),
            _ => {
                mapped.extend(&start[..start.len() - rest.len()]);
                continue;
            }
        };
        encode_length_delimiter(tag, &mut mapped).ok()?;
        encode_length_delimiter(value.len(), &mut mapped).ok()?;
        mapped.extend(&*value);
    }
    Some(mapped)
}
