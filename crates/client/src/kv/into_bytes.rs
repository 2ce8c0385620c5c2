//! The arguments for keys and values.

use bytes::Bytes;
use std::borrow::Cow;

/// A key, a value or a name: a string or bytes, owned or borrowed.
pub trait IntoBytes: AsRef<[u8]> {
    /// Returns the bytes. A `String` or a `Vec` is not copied.
    fn into_bytes(self) -> Vec<u8>;
}

impl<T: AsRef<[u8]> + ?Sized> IntoBytes for &T {
    fn into_bytes(self) -> Vec<u8> {
        self.as_ref().to_vec()
    }
}

impl<const N: usize> IntoBytes for [u8; N] {
    fn into_bytes(self) -> Vec<u8> {
        self.into()
    }
}

macro_rules! owned_types {
    ($($type:ty),*) => {$(
        impl IntoBytes for $type {
            fn into_bytes(self) -> Vec<u8> {
                self.into()
            }
        }
    )*};
}

owned_types!(String, Vec<u8>, Bytes, Box<[u8]>, Cow<'_, [u8]>);
