//! Renders the Helm chart with `helm`, and checks the objects with `strict` (`tests/process/kubernetes`).

use serde_json::Value;
use std::fs;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use tempfile::TempDir;

/// The name and the namespace of the release.
pub const NAME: &str = "quorate";
pub const NAMESPACE: &str = "default";

const LOOKUP: &str = r#"{{ define "quorate.lookup" }}
{{ dig (index . 2) (last .) dict (first .).Values.global | toJson }}{{ end }}"#;

/// A copy of the chart that reads the cluster's objects from the value `global`, by their kinds and names.
pub struct CopiedChart {
    pub tools: PathBuf,
    folder: TempDir,
}

impl CopiedChart {
    pub fn new() -> Option<Self> {
        let (tools, folder) = (tools()?, tempfile::tempdir().expect("a folder can be created"));
        let chart = root().join("packaging/kubernetes/quorate");
        let copied = Command::new("cp").arg("-rL").arg(chart).arg(folder.path()).status();
        assert!(copied.expect("cp starts").success());
        fs::write(folder.path().join("quorate/templates/_lookup.tpl"), LOOKUP)
            .expect("the file can be written");
        Some(Self { tools, folder })
    }

    /// Returns the objects of a release, or Helm's errors. `cluster` has the value `global` as JSON.
    pub fn render(
        &self,
        release: &str,
        cluster: &str,
        flags: &[&str],
    ) -> Result<Vec<Value>, String> {
        let [chart, file] = ["quorate", "cluster.json"]
            .map(|name| self.folder.path().join(name).display().to_string());
        fs::write(&file, cluster).expect("the file can be written");
        let command =
            ["template", release, &chart, "--api-versions=apps/v1/StatefulSet", "-f", &file];
        let output = helm(&self.tools, &[&command, flags].concat());
        if !output.status.success() {
            return Err(String::from_utf8_lossy(&output.stderr).into_owned());
        }
        Ok(objects(&self.tools, &String::from_utf8_lossy(&output.stdout)))
    }
}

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
