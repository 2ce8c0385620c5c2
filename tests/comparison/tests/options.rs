//! Checks the command line of the comparison.

use std::process::Command;

#[test]
fn other_programs_and_partial_runs_are_not_published() {
    for option in ["put", "--pairs=1", "--ours=a", "--theirs=a", "--load-generator=a"] {
        let mut command = Command::new(env!("CARGO_BIN_EXE_quorate-comparison"));
        // The invalid duration prevents a measurement if the option is accepted.
        command.args(["--beside=etcd", "--publish", "--seconds=0", option]);
        let output = command.output().unwrap();
        let errors = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && errors.contains("cannot be used with"), "{errors}");
    }
}
