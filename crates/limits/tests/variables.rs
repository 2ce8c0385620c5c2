//! Tests the variable of the environment that changes limits.

#![cfg(debug_assertions)]

quorate_limits::limit! {
    /// An amount.
    const AMOUNT_MAX: usize = 4096, random_min 2;
}

/// Each process reads the variable once, so the test starts itself again with it.
#[test]
fn variables_change_the_limits_of_a_process() {
    const EXPECTED: &str = "EXPECTED_AMOUNT_MAX";
    if let Ok(expected) = std::env::var(EXPECTED) {
        assert_eq!(AMOUNT_MAX.get().to_string(), expected);
        return;
    }
    let program = std::env::current_exe().expect("it has a path");
    let run = |value: &str, expected: &str| {
        let mut command = std::process::Command::new(&program);
        command.args(["--exact", "variables_change_the_limits_of_a_process"]);
        command.env("QUORATE_LIMITS", value);
        command.env(EXPECTED, expected).output().expect("it starts")
    };
    let output = run("AMOUNT_MAX=7", "7");
    assert!(output.status.success(), "{output:?}");
    let output = run("AMOUNT_MAX=many", "4096");
    assert!(!output.status.success());
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(text.contains("QUORATE_LIMITS: \"AMOUNT_MAX=many\" is neither"), "{text}");
}
