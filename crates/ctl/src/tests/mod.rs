//! Tests of the parts of `crates/cli` that need a table of commands, with the table of `quoratectl`.

mod completion;
mod connect;
mod help;
mod parse;
