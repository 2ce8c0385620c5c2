//! The program `quorateutl`. Its code is in the library `quorate_utl`, so that other programs can include the commands.

use std::process::ExitCode;

fn main() -> ExitCode {
    quorate_utl::QUORATEUTL.main()
}
