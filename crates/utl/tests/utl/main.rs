//! Tests of `quorateutl` as a process.

mod files;
mod output;
mod prepare;
mod rotation;
