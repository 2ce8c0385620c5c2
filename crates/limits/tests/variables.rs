//! Tests the variables of the environment that change limits.

#![cfg(debug_assertions)]

quorate_limits::limit! {
    /// An amount.
    const AMOUNT_MAX: usize = 4096, random_min 2;
}

/// Each process reads the variables once, so the test starts itself again with them.
#[test]
fn variables_change_the_limits_of_a_process() {
    const EXPECTED: &str = "EXPECTED_AMOUNT_MAX";
    if let Ok(expected) = std::env::var(EXPECTED) {
        assert_eq!(AMOUNT_MAX.get().to_string(), expected);
        let _limit = AMOUNT_MAX.set(9);
        return;
    }
    let program = std::env::current_exe().expect("it has a path");
    let file = std::env::temp_dir().join(format!("limits-{}", std::process::id()));
    let run = |variable: &str, value: &str, expected: &str| {
        let mut command = std::process::Command::new(&program);
        command.args(["--exact", "variables_change_the_limits_of_a_process"]);
        command.env_remove("QUORATE_LIMITS").env_remove("QUORATE_WRONG_LIMIT");
        command.env("QUORATE_LIMITS_SET_BY", &file).env(variable, value);
        command.env(EXPECTED, expected).output().expect("it starts")
    };
    for (variable, value, expected) in [
        ("QUORATE_LIMITS", "AMOUNT_MAX=7", "7"),
        ("QUORATE_WRONG_LIMIT", "AMOUNT_MAX+1", "4097"),
        ("QUORATE_WRONG_LIMIT", "AMOUNT_MAX-1", "4095"),
        ("QUORATE_WRONG_LIMIT", "OTHER_MAX+1", "4096"),
    ] {
        let output = run(variable, value, expected);
        assert!(output.status.success(), "{variable}={value}: {output:?}");
    }
    let output = run("QUORATE_LIMITS", "AMOUNT_MAX=many", "4096");
    assert!(!output.status.success());
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(text.contains("QUORATE_LIMITS: \"AMOUNT_MAX=many\" is neither"), "{text}");
    let lines = std::fs::read_to_string(&file).expect("each process has added a line");
    std::fs::remove_file(&file).expect("it exists");
    let start = format!("AMOUNT_MAX\t{}\t", program.display());
    assert_eq!(lines.lines().filter(|line| line.starts_with(&start)).count(), 4, "{lines}");
}
