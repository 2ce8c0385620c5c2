//! The parts that all command lines share: `quoratectl`, `quorateutl`, the proxies, and the sub-commands of `quorate`.
//! Each of them has its own table of commands, and runs it with [`Program`].
//!
//! [`parse`] finds the command and its arguments, [`connect`] reads the environment variables and creates a client, and
//! [`output`] has the formats of responses. Tests that need a whole table are in `crates/ctl/src/tests`.

pub mod command;
pub mod completion;
pub mod connect;
mod discovery;
pub mod exit;
pub mod flag;
pub mod help;
pub mod io;
pub mod new_files;
pub mod output;
pub mod parse;
mod program;
mod size;
pub mod stop;
mod terminal;
pub mod typography;

pub use command::{Call, Command, path};
pub use discovery::discover;
pub use exit::Exit;
pub use flag::{Flag, Kind};
pub use io::Io;
pub use program::{CommandLine, Program, block_on};
pub use size::size;
