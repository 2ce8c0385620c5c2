//! Runs the equivalent of etcdctl or etcdutl if this executable is called by the name of that tool, for example after
//! `ln -s quorate etcdctl`.

use ctl::{Program, QUORATECTL};
use std::path::Path;
use std::process::ExitCode;
use utl::QUORATEUTL;

const PROGRAMS: [Program; 2] = [QUORATECTL, QUORATEUTL];

/// Runs the tool that the file name in `argv[0]` names, by Quorate's or etcd's name for it. Returns `None` for any
/// other name.
pub fn run() -> Option<ExitCode> {
    let called = std::env::args_os().next()?;
    let called = Path::new(&called).file_name()?.to_str()?;
    let program =
        PROGRAMS.iter().find(|program| [program.name, program.etcd_name].contains(&called))?;
    Some(program.main())
}
