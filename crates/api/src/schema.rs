//! Tables that describe the protobuf messages and gRPC methods, with the names that etcd uses. The crate `transcode`
//! uses the tables to convert messages to and from JSON, and to text. `cargo xtask codegen` generates the tables from
//! the `.proto` files, sorted by name.

/// A message type.
#[derive(Debug)]
pub struct Message {
    /// The package and the name, as in `etcdserverpb.RangeRequest`.
    pub name: &'static str,
    /// The fields, in the order in which the `.proto` file lists them.
    pub fields: &'static [Field],
}

/// A field of a message.
#[derive(Debug)]
pub struct Field {
    /// The field number in encoded messages.
    pub number: u32,
    /// The name in etcd's `.proto` file.
    pub name: &'static str,
    /// The name in lower camel case, which JSON can also use.
    pub json_name: &'static str,
    /// The type of the value.
    pub kind: Kind,
    /// Whether the field contains a list of such values.
    pub repeated: bool,
    /// The name of the `oneof` to which the field belongs, if any. At most one field of a `oneof` can be set.
    pub oneof: Option<&'static str>,
}

/// The type of a field.
#[derive(Debug, Clone, Copy)]
pub enum Kind {
    /// A boolean.
    Bool,
    /// A signed 32-bit integer.
    Int32,
    /// A signed 64-bit integer.
    Int64,
    /// An unsigned 32-bit integer.
    Uint32,
    /// An unsigned 64-bit integer.
    Uint64,
    /// A floating-point number with 64 bits.
    Double,
    /// UTF-8 text.
    String,
    /// Any bytes.
    Bytes,
    /// An enumeration, with the numbers and names of its values.
    Enum(&'static [(i32, &'static str)]),
    /// A message, as an index into [`MESSAGES`].
    Message(usize),
}

/// A method of a gRPC service.
#[derive(Debug)]
pub struct Method {
    /// The package, the service and the method, as in `etcdserverpb.KV/Range`.
    pub name: &'static str,
    /// The type of the request, as an index into [`MESSAGES`].
    pub request: usize,
    /// The type of the response, as an index into [`MESSAGES`].
    pub response: usize,
}

impl Message {
    /// Returns the message type with this name.
    #[must_use]
    pub fn by_name(name: &str) -> Option<&'static Message> {
        let index = MESSAGES.binary_search_by(|message| message.name.cmp(name));
        index.ok().map(|index| &MESSAGES[index])
    }
}

impl Method {
    /// Returns the method with this name.
    #[must_use]
    pub fn by_name(name: &str) -> Option<&'static Method> {
        let index = METHODS.binary_search_by(|method| method.name.cmp(name));
        index.ok().map(|index| &METHODS[index])
    }
}

mod tables {
    use super::{Field, Kind, Message, Method};

    include!("generated/schema.rs");
}

pub use tables::{MESSAGES, METHODS};

#[cfg(test)]
mod tests {
    use super::{MESSAGES, METHODS, Message, Method};

    /// `by_name` uses a binary search, so this test fails if the generated tables are not sorted by name.
    #[test]
    fn all_messages_and_methods_are_found_by_their_names() {
        for message in MESSAGES {
            let found = Message::by_name(message.name).expect(message.name);
            assert!(std::ptr::eq(found, message));
        }
        for method in METHODS {
            let found = Method::by_name(method.name).expect(method.name);
            assert!(std::ptr::eq(found, method));
        }
        assert!(Message::by_name("etcdserverpb.Range").is_none());
        assert!(Method::by_name("etcdserverpb.KV").is_none());
    }
}
