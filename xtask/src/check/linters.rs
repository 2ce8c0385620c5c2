//! Lints all shell, Python and Go files that git does not ignore, except for those in `exempt.txt`.

use crate::installed::Installed;
use crate::{root, shell};
use anyhow::{Context as _, Result, ensure};
use std::collections::BTreeSet;
use std::fs::File;
use std::io::{BufRead as _, BufReader};
use std::path::{Path, PathBuf};

#[derive(Debug, Clone, Copy, PartialEq)]
enum Language {
    Shell,
    Python,
    Go,
}

/// Runs ShellCheck.
pub fn shell_scripts(linters: &Installed) -> Result<()> {
    for file in files(Language::Shell)? {
        let mut shellcheck = linters.command("shellcheck", &["--external-sources"]);
        shellcheck.arg(file);
        shell::run(shellcheck)?;
    }
    Ok(())
}

/// Runs Ruff and mypy. Each file has its own run, because mypy rejects two scripts with the same name.
pub fn python(linters: &Installed) -> Result<()> {
    for file in files(Language::Python)? {
        let ruff = linters.command("ruff", &["check", "--no-cache"]);
        let mut mypy = linters.command("mypy", &["--strict", "--cache-dir=target/mypy"]);
        // Imported files can be exempt, and only the tests install libraries.
        mypy.args(["--follow-imports=silent", "--ignore-missing-imports"]);
        for mut linter in [ruff, mypy] {
            linter.arg(&file);
            shell::run(linter)?;
        }
    }
    Ok(())
}

/// Runs gofmt and `go vet`.
pub fn go() -> Result<()> {
    let files = files(Language::Go)?;
    if files.is_empty() {
        return Ok(());
    }
    let tools = Installed::prepare("go")?;
    let mut gofmt = tools.command("gofmt", &["-l"]);
    gofmt.args(&files);
    let unformatted = shell::read(gofmt)?;
    ensure!(unformatted.is_empty(), "format these files with `gofmt -w`:\n{unformatted}");
    for package in BTreeSet::from_iter(files.iter().filter_map(|file| file.parent())) {
        // The tests build with the same settings, so that the libraries are compiled once.
        let mut vet = tools.command("go", &["vet", "-trimpath", "."]);
        vet.env("CGO_ENABLED", "0").current_dir(root().join(package));
        let output = vet.output().context("starting `go vet`")?;
        let errors = String::from_utf8_lossy(&output.stderr);
        ensure!(
            output.status.success() || has_only_exempt_findings(package, &errors),
            "`go vet` failed in {}:\n{errors}",
            package.display()
        );
    }
    Ok(())
}

/// Returns true if `go vet`, which checks whole packages, has failed only because of exempt files.
fn has_only_exempt_findings(package: &Path, errors: &str) -> bool {
    let is_finding = |line: &&str| !line.starts_with('#') && !line.starts_with("go: downloading");
    let mut findings = errors.lines().filter(is_finding).peekable();
    findings.peek().is_some()
        && findings.all(|line| {
            line.split_once(':').is_some_and(|(file, _)| is_exempt(&package.join(file)))
        })
}

fn is_exempt(file: &Path) -> bool {
    include_str!("exempt.txt").lines().any(|line| Path::new(line) == file)
}

/// Returns the files to lint, relative to the root.
fn files(wanted: Language) -> Result<Vec<PathBuf>> {
    let list = ["ls-files", "-z", "--cached", "--others", "--exclude-standard"];
    let mut files = Vec::new();
    for file in shell::read(shell::command("git", &list))?.split('\0').map(Path::new) {
        let path = root().join(file);
        // Git also lists deleted files.
        if path.is_file() && !is_exempt(file) {
            let mut first_line = Vec::new();
            BufReader::new(File::open(path)?).read_until(b'\n', &mut first_line)?;
            if language(file, &String::from_utf8_lossy(&first_line)) == Some(wanted) {
                files.push(file.to_owned());
            }
        }
    }
    Ok(files)
}

fn language(file: &Path, first_line: &str) -> Option<Language> {
    let extension = file.extension().and_then(|extension| extension.to_str());
    let interpreter = first_line.strip_prefix("#!").filter(|rest| !rest.starts_with('['));
    let words = interpreter.unwrap_or_default().split_whitespace();
    let programs = words.filter_map(|word| word.rsplit('/').next());
    extension.into_iter().chain(programs).find_map(|name| match name {
        "sh" | "bash" | "dash" | "ksh" => Some(Language::Shell),
        "go" => Some(Language::Go),
        _ => (name == "py" || name.starts_with("python")).then_some(Language::Python),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_extension_or_the_interpreter_determines_the_language() {
        for (file, first_line, expected) in [
            ("a.sh", "", Some(Language::Shell)),
            (".ci/run", "#!/usr/bin/env bash\n", Some(Language::Shell)),
            ("a", "#! /bin/sh -e\n", Some(Language::Shell)),
            ("a.py", "", Some(Language::Python)),
            ("a", "#!/usr/bin/python3.11\n", Some(Language::Python)),
            ("a.go", "package a\n", Some(Language::Go)),
            ("a.md", "# bash\n", None),
            ("a", "#!/usr/local/bin/quorate-container\n", None),
        ] {
            assert_eq!(language(Path::new(file), first_line), expected, "{file} {first_line}");
        }
    }

    #[test]
    fn go_vet_may_fail_only_for_exempt_files() {
        let passes = |errors| has_only_exempt_findings(Path::new("tests/interop/go"), errors);
        assert!(passes("# etcd\n./main.go:1:1: a\ntimeout.go:1:1: b\n"));
        assert!(!passes("main.go:1:1: a\nnew.go:1:1: b\n"));
        assert!(!passes("vet: ./main.go:1:1: undefined: a\n"));
        assert!(!passes(""));
    }

    /// Otherwise a new file could inherit the exemption of a deleted one.
    #[test]
    fn exempt_files_exist() {
        for file in include_str!("exempt.txt").lines().filter(|line| !line.starts_with('#')) {
            assert!(root().join(file).exists(), "remove {file} from xtask/src/check/exempt.txt");
        }
    }
}
