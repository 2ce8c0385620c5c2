//! The arguments for keys and values.

/// A key or a value: any `Into<Vec<u8>>`, or a reference to a `String`, a `Vec<u8>` or `Bytes`.
///
/// The compiler infers `M`. It lets the two groups have separate implementations.
pub trait IntoBytes<M> {
    /// Returns the bytes. An owned argument is not copied.
    fn into_owned_bytes(self) -> Vec<u8>;
}

impl<T: Into<Vec<u8>>> IntoBytes<()> for T {
    fn into_owned_bytes(self) -> Vec<u8> {
        self.into()
    }
}

impl IntoBytes<String> for &String {
    fn into_owned_bytes(self) -> Vec<u8> {
        self.clone().into()
    }
}

impl IntoBytes<Vec<u8>> for &Vec<u8> {
    fn into_owned_bytes(self) -> Vec<u8> {
        self.clone()
    }
}

impl IntoBytes<bytes::Bytes> for &bytes::Bytes {
    fn into_owned_bytes(self) -> Vec<u8> {
        self.clone().into()
    }
}
