//! Gives every selection of tests the same features of libraries.
//!
//! Cargo derives features from the selected packages, so another selection would compile tokio and most of our crates
//! again. `./test` adds this package to every selection. It has no tests, so nothing is compiled for it.
