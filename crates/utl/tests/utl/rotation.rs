//! The steps that replace a cluster's key, in every order.
#![allow(clippy::unwrap_used, reason = "a test may end with a panic")]

use net::ClusterKey;
use std::fs;
use std::process::Command;

/// Returns the file after a step, or the error.
fn run(step: &str, before: &str) -> Result<String, String> {
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, before).unwrap();
    let mut command = Command::new(env!("CARGO_BIN_EXE_quorateutl"));
    let output =
        command.arg("cluster-key").args(step.split(' ')).arg(file.path()).output().unwrap();
    let after = fs::read_to_string(&file).unwrap();
    assert!(output.status.success() || after == before, "{step} fails, but changes the file");
    output.status.success().then_some(after).ok_or(String::from_utf8(output.stderr).unwrap())
}

fn ids(file: &str) -> Vec<String> {
    ClusterKey::parse(file.as_bytes()).unwrap().generations()
}

#[test]
fn each_step_can_be_repeated_and_a_wrong_one_names_the_next() {
    let old = ClusterKey::new().unwrap().to_pem();
    let added = run("add", &old).unwrap();
    let switched = run("switch", &added).unwrap();
    let finished = run("finish", &switched).unwrap();
    assert_eq!([ids(&old), ids(&finished)].concat(), ids(&added));
    assert_eq!([ids(&finished), ids(&old)].concat(), ids(&switched));
    assert_eq!(run("add", &added).unwrap(), added);
    assert!(run("add", &switched).unwrap_err().contains("cluster-key finish"));
    for (before, next, results) in [
        (&old, "add", [None, None, None, Some(&old)]),
        (&added, "switch", [Some(&switched), Some(&added), None, Some(&old)]),
        (&switched, "finish", [Some(&switched), Some(&added), Some(&finished), None]),
        (&finished, "add", [None, None, Some(&finished), None]),
    ] {
        for (step, expected) in
            ["switch", "switch --back", "finish", "abandon"].into_iter().zip(results)
        {
            let result = run(step, before);
            assert_eq!(result.as_ref().ok(), expected, "{step} instead of {next}");
            assert!(
                result
                    .err()
                    .is_none_or(|error| error.contains(&format!("with `cluster-key {next}`")))
            );
        }
    }
    assert!(
        run("finish", &run("add", &finished).unwrap()).is_err(),
        "the second rotation has its own new key"
    );
}

#[test]
fn the_operator_names_the_new_generation_of_a_file_without_a_reliable_comment() {
    let new_key = || ClusterKey::new().unwrap().to_pem();
    let added = run("add", &new_key()).unwrap();
    assert!(run(&format!("finish --keep {}", ids(&added)[0]), &added).is_err());
    let joined = run("finish", &run("switch", &added).unwrap()).unwrap() + &new_key();
    for file in [added.replace("# Newest", "#"), joined] {
        let new = &ids(&file)[1];
        for step in ["add", "switch", "finish", "abandon"] {
            assert!(run(step, &file).unwrap_err().contains("--keep <id>"), "{step}");
        }
        assert!(
            run(&format!("finish --keep {new}"), &file).is_err(),
            "the members do not sign with it yet"
        );
        let switched = run(&format!("switch --keep {new}"), &file).unwrap();
        assert_eq!(ids(&run("finish", &switched).unwrap()), [new.as_str()]);
    }
}
