//! Renders the Helm chart with `helm`, and checks the objects with `strict` (`tests/process/kubernetes`).

use serde_json::Value;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};

/// The name and the namespace of the release.
pub const NAME: &str = "quorate";
pub const NAMESPACE: &str = "default";

pub fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

/// Returns the folder with `helm` and the other tools, or `None` if `cargo xtask peers` could not build them because
/// Go is missing.
pub fn tools() -> Option<PathBuf> {
    testkit::installed::peer("kubernetes/schemas")?.parent().map(Path::to_owned)
}

/// Runs `helm` in the folder of the chart.
pub fn helm(tools: &Path, args: &[&str]) -> Output {
    let mut helm = Command::new(tools.join("helm"));
    // Without these variables, helm would read the user's settings and look for a cluster.
    let home = tools.join("home");
    helm.args(args).env_clear().env("HOME", &home).env("KUBECONFIG", home.join("none"));
    helm.current_dir(root().join("packaging/kubernetes")).output().expect("helm starts")
}

/// Returns the manifests of the release with these values (`name=value`).
///
/// # Panics
/// If the chart rejects the values.
pub fn render(tools: &Path, values: &[&str], flags: &[&str]) -> String {
    let mut args = vec!["template", NAME, "quorate", "--namespace", NAMESPACE];
    args.extend(flags);
    args.extend(values.iter().flat_map(|value| ["--set", value]));
    let rendered = helm(tools, &args);
    let errors = String::from_utf8_lossy(&rendered.stderr);
    assert!(rendered.status.success(), "{values:?}: {errors}");
    String::from_utf8(rendered.stdout).expect("the manifests are UTF-8")
}

/// Checks that the newest release of Kubernetes knows all fields, and returns the objects.
///
/// # Panics
/// If a field or a kind is unknown, or a value has the wrong type.
pub fn objects(tools: &Path, manifests: &str) -> Vec<Value> {
    let checked = pipe(Command::new(tools.join("strict")), manifests);
    let errors = String::from_utf8_lossy(&checked.stderr);
    assert!(checked.status.success(), "{errors}\n{manifests}");
    let lines = String::from_utf8(checked.stdout).expect("JSON is UTF-8");
    lines.lines().map(|line| serde_json::from_str(line).expect("each line is JSON")).collect()
}

fn pipe(mut command: Command, input: &str) -> Output {
    let command = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().expect("the program starts");
    let mut stdin = child.stdin.take().expect("stdin is a pipe");
    std::thread::scope(|scope| {
        scope
            .spawn(move || stdin.write_all(input.as_bytes()).expect("the program reads all input"));
        child.wait_with_output().expect("the program exits")
    })
}

/// Returns the object of this kind with this name.
///
/// # Panics
/// If there is none.
pub fn object<'a>(objects: &'a [Value], kind: &str, name: &str) -> &'a Value {
    let is_match = |object: &&Value| object["kind"] == kind && object["metadata"]["name"] == name;
    let found = objects.iter().find(is_match);
    found.unwrap_or_else(|| panic!("there is no {kind} {name}"))
}
