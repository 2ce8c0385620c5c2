//! Understands values: the objects that Kubernetes stores, and the files of an import. `quoratectl` and the console both
//! use this crate, so they decode, hide and refuse the same values.

pub mod import;
mod kubernetes;
mod stored_form;
mod yaml;

pub use kubernetes::{
    Decoder, encryption_key, is_bound_to_its_key, is_secret, is_terminating, parse,
};
pub use stored_form::{binary_form, plain_len};
pub use yaml::{is_unprintable, to_yaml};
