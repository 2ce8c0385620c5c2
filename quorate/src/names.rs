//! Runs the equivalent of etcdctl or etcdutl if this executable is called by the name of that tool, for example after
//! `ln -s quorate etcdctl`.

use ctl::{Program, QUORATECTL};
use std::path::Path;
use std::process::ExitCode;
use utl::QUORATEUTL;

const PROGRAMS: [Program; 2] = [QUORATECTL, QUORATEUTL];

/// Runs a tool if the file name in `argv[0]` is `quoratectl`, `etcdctl`, `quorateutl` or `etcdutl`. Returns `None` for
/// any other name.
pub fn run() -> Option<ExitCode> {
    let argv0 = std::env::args_os().next()?;
    let file_name = Path::new(&argv0).file_name()?.to_str()?;
    let program =
        PROGRAMS.iter().find(|program| [program.name, program.etcd_name].contains(&file_name))?;
    Some(program.main_with(Some(utl::run_for_ctl)))
}
