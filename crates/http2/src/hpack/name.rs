//! Identifiers for the names of header fields that the server reads.
//!
//! The dynamic table stores the identifier of each name. So a repeated name is compared and
//! validated only once.

/// Prefix of the header fields that JSON gateways (grpc-gateway) add to the calls that they forward.
pub const GATEWAY_PREFIX: &[u8] = b"grpcgateway-";

/// The identifier of a name. [`super::fields::Fields`] uses it as an array index, to find a field without a search.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Name(pub(super) u8);

impl Name {
    /// A valid name that has no constant here and is not in [`crate::Options::names`].
    pub(crate) const OTHER: Self = Self(0);
    pub(crate) const AUTHORITY: Self = Self(1);
    pub(crate) const METHOD: Self = Self(2);
    pub(crate) const PATH: Self = Self(3);
    pub(crate) const SCHEME: Self = Self(4);
    pub(crate) const CONTENT_TYPE: Self = Self(5);
    pub(crate) const TE: Self = Self(6);
    pub(crate) const GRPC_TIMEOUT: Self = Self(7);
    pub(crate) const GRPC_ENCODING: Self = Self(8);
    pub(crate) const USER_AGENT: Self = Self(9);
    pub(crate) const CONTENT_LENGTH: Self = Self(10);
    pub(crate) const HOST: Self = Self(11);
    /// Invalid in HTTP/2: connection-specific fields, pseudo-header fields that a request cannot
    /// have, and names with invalid characters.
    pub(crate) const ILLEGAL: Self = Self(12);
    /// A valid name that starts with [`GATEWAY_PREFIX`] and is not in [`crate::Options::names`].
    pub(crate) const GATEWAY: Self = Self(13);
    /// The identifier of the first name in [`crate::Options::names`], the list of additional header fields that the
    /// application reads. The name at position `i` of that list has the identifier `FIRST_LISTED + i`.
    const FIRST_LISTED: Self = Self(16);

    /// Returns the identifier of the name at position `index` of [`crate::Options::names`].
    pub(crate) fn listed(index: usize) -> Self {
        let index = u8::try_from(index).ok().filter(|index| *index < LISTED_MAX);
        Self(Self::FIRST_LISTED.0 + index.expect("the list has at most eight names"))
    }

    /// Returns true for the four pseudo-header fields of a request. Any other name that starts with a colon, such as
    /// `:status`, is `ILLEGAL`.
    pub(crate) fn is_pseudo(self) -> bool {
        (Self::AUTHORITY.0..=Self::SCHEME.0).contains(&self.0)
    }

    /// Returns the identifier of a name. `listed` is [`crate::Options::names`].
    pub(super) fn of(text: &[u8], listed: &[&str]) -> Self {
        match text {
            b":authority" => Self::AUTHORITY,
            b":method" => Self::METHOD,
            b":path" => Self::PATH,
            b":scheme" => Self::SCHEME,
            b"content-type" => Self::CONTENT_TYPE,
            b"te" => Self::TE,
            b"grpc-timeout" => Self::GRPC_TIMEOUT,
            b"grpc-encoding" => Self::GRPC_ENCODING,
            b"user-agent" => Self::USER_AGENT,
            b"content-length" => Self::CONTENT_LENGTH,
            b"host" => Self::HOST,
            b"connection" | b"proxy-connection" | b"keep-alive" | b"transfer-encoding"
            | b"upgrade" => Self::ILLEGAL,
            _ => {
                if let Some(index) = listed.iter().position(|name| name.as_bytes() == text) {
                    return Self::listed(index);
                }
                let is_valid = !text.is_empty() && text.iter().all(|byte| is_name_byte(*byte));
                if !is_valid {
                    return Self::ILLEGAL;
                }
                if text.starts_with(GATEWAY_PREFIX) { Self::GATEWAY } else { Self::OTHER }
            }
        }
    }
}

/// Returns true if the value has only characters that RFC 9110 allows.
pub(super) fn is_legal_value(value: &[u8]) -> bool {
    value.iter().all(|byte| (*byte >= b' ' && *byte != 0x7f) || *byte == b'\t')
}

/// Returns true for the characters of a token (RFC 9110), except for upper case.
fn is_name_byte(byte: u8) -> bool {
    matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'!' | b'#'..=b'\'' | b'*' | b'+' | b'-' | b'.'
        | b'^'..=b'`' | b'|' | b'~')
}

/// The length of an array that has an element for each identifier.
pub(crate) const NAMES: usize = (Name::FIRST_LISTED.0 + LISTED_MAX) as usize;

/// The maximum length of [`crate::Options::names`].
const LISTED_MAX: u8 = 8;
