//! Checks the command line of the measurement.

use std::process::Command;

#[test]
fn scenes_are_selected_by_their_names() {
    let run =
        |args| Command::new(env!("CARGO_BIN_EXE_quorate-growth")).args(args).output().unwrap();
    assert_eq!(run(["--list", "move"]).stdout, b"move: 20000 and 200000 keys\n");
    let unknown = run(["--list", "moves"]);
    assert!(!unknown.status.success());
    assert!(String::from_utf8_lossy(&unknown.stderr).contains("moves is no scene"));
}
