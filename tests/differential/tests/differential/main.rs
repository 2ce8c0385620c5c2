//! Tests of Quorate's responses, compared with those of etcd.

mod members;
mod random;
mod rights;

use process::{Options, Program};

/// Returns options with which `program` checks the permissions of a watch only at its start, as etcd does.
fn with_unchecked_watches(program: &Program, options: Options) -> Options {
    if program.is_quorate() { options.flag("--auth-recheck-watches=false") } else { options }
}
