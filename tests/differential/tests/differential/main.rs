//! Tests of Quorate's responses, compared with those of etcd.

mod members;
mod random;
mod rights;
