//! A copy of the sources with many mutants, and the tests that are built from it.
//!
//! If the compiler finds an error in the code of a mutant, the mutant is removed, until there are no errors. Unchanged
//! files are not written again, so that cargo compiles less.

use super::listing::{Genre, Mutant};
use super::program::Programs;
use super::results::{Outcome, Results};
use super::{CRATES, switch};
use crate::{root, shell};
use anyhow::{Context, Result, ensure};
use serde_json::Value;
use std::collections::{BTreeSet, HashMap, HashSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Instant;

/// The copy of the sources.
pub struct Tree {
    sources: PathBuf,
    /// Cargo's target directory for the copy.
    target: PathBuf,
    /// Files with mutants, and the positions of these mutants.
    switched: HashMap<String, switch::Switched>,
    /// Planted mistakes that do not compile in a copy of the whole function, but may in a copy of the innermost block.
    /// They are saved in a file, because finding them takes a build.
    narrow: HashSet<u64>,
    narrow_file: PathBuf,
}

/// Some tests start programs with an empty environment. In the copy, these programs receive the variables that select
/// mutants, by this replacement.
const ENV_CLEAR: &str = ".env_clear()";
const ENV_CLEAR_REPLACEMENT: &str = ".env_clear().envs(std::env::vars_os().filter(|(name, _)| name.to_string_lossy().starts_with(\"QUORATE_MUTANT\")))";

impl Tree {
    /// Updates the copy below `home` to the state of the working tree.
    pub fn copy(home: &Path) -> Result<Self> {
        let (sources, target) = (home.join("tree"), home.join("built"));
        let listed = ["ls-files", "--cached", "--others", "--exclude-standard", "-z"];
        let listed = shell::read(shell::command("git", &listed))?;
        let files: HashSet<&str> = listed.split('\0').filter(|file| !file.is_empty()).collect();
        let list_file = home.join("files");
        let previous_files = fs::read_to_string(&list_file).unwrap_or_default();
        for removed in
            previous_files.split('\0').filter(|file| !file.is_empty() && !files.contains(file))
        {
            drop(fs::remove_file(sources.join(removed)));
        }
        // Cargo finds these settings in the parent folders of the copy.
        let is_copied = |file: &&&str| !is_mutable(file) && !file.starts_with(".cargo/");
        for file in files.iter().filter(is_copied) {
            // Reading fails if the file was deleted, but the deletion is not committed yet.
            let Ok(mut text) = fs::read(root().join(file)) else { continue };
            if *file == "Cargo.toml" {
                // Lints do not apply to generated code.
                text = String::from_utf8(text)?.replace("\"deny\"", "\"allow\"").into_bytes();
            } else if file.starts_with("tests/") && file.ends_with(".rs") {
                text =
                    String::from_utf8(text)?.replace(ENV_CLEAR, ENV_CLEAR_REPLACEMENT).into_bytes();
            }
            write(&sources.join(file), &text)?;
            // Tests run scripts, such as their substitute for ssh.
            fs::set_permissions(sources.join(file), root().join(file).metadata()?.permissions())?;
        }
        fs::write(&list_file, &listed)?;
        let peers = sources.join("target/peers");
        if !peers.is_symlink() {
            fs::create_dir_all(sources.join("target"))?;
            std::os::unix::fs::symlink(root().join("target/peers"), &peers)?;
        }
        share_libraries(&target.join("debug"))?;
        let narrow_file = home.join("narrow");
        let narrow = fs::read_to_string(&narrow_file).unwrap_or_default();
        let narrow = narrow.lines().filter_map(|number| number.parse().ok()).collect();
        Ok(Self { sources, target, switched: HashMap::new(), narrow, narrow_file })
    }

    /// Builds the tests of `packages` with all `mutants` that compile, and saves the others in `results` as unviable.
    pub fn build(
        &mut self,
        packages: &[String],
        mutants: &[&Mutant],
        results: &mut Results,
    ) -> Result<Programs> {
        let listed = ["ls-files", "--cached", "--others", "--exclude-standard", "crates"];
        for file in shell::read(shell::command("git", &listed))?.lines() {
            if is_mutable(file) {
                self.write_switched(file, mutants, results)?;
            }
        }
        // Unlike `--test=*`, this skips tests that need a feature.
        let mut arguments = vec!["--tests".to_owned(), runner::SAME_FEATURES.to_owned()];
        arguments.extend(packages.iter().map(|package| format!("--package={package}")));
        // `--keep-going` finds the errors in several crates at once.
        let build = ["build", "--profile=test", "--keep-going"];
        loop {
            let started = Instant::now();
            let (messages, has_succeeded) = self.cargo(&build, &arguments)?;
            println!("compiled: {} s", started.elapsed().as_secs());
            if has_succeeded {
                return Ok(Programs::from_messages(&messages));
            }
            self.skip_invalid(&self.mutants_with_errors(&messages)?, mutants, results)?;
        }
    }

    /// Removes mutants that do not compile. A planted mistake is first tried in a copy of the innermost block.
    fn skip_invalid(
        &mut self,
        with_errors: &HashMap<u64, String>,
        mutants: &[&Mutant],
        results: &mut Results,
    ) -> Result<()> {
        println!("{} mutants do not compile", with_errors.len());
        let mut files = BTreeSet::new();
        for mutant in mutants {
            let Some(reason) = with_errors.get(&mutant.number) else { continue };
            if mutant.genre != Genre::Planted || !self.narrow.insert(mutant.number) {
                results.record(mutant, Outcome::Unviable, reason)?;
            }
            files.insert(&mutant.file);
        }
        let narrow: Vec<String> = self.narrow.iter().map(u64::to_string).collect();
        fs::write(&self.narrow_file, narrow.join("\n"))?;
        files.into_iter().try_for_each(|file| self.write_switched(file, mutants, results))
    }

    /// Writes a file of the copy with its mutants.
    fn write_switched(
        &mut self,
        file: &str,
        mutants: &[&Mutant],
        results: &mut Results,
    ) -> Result<()> {
        // Reading fails if the file was deleted, but the deletion is not committed yet.
        let Ok(text) = fs::read_to_string(root().join(file)) else { return Ok(()) };
        let viable = |mutant: &&&Mutant| {
            mutant.file == file && results.outcome(mutant) != Some(Outcome::Unviable)
        };
        let mutants: Vec<&Mutant> = mutants.iter().filter(viable).copied().collect();
        let is_root = file.ends_with("src/lib.rs");
        let switched = switch::switch(&text, &mutants, &self.narrow, is_root)
            .with_context(|| format!("parsing {file}"))?;
        let switched_numbers: HashSet<u64> =
            switched.positions.iter().map(|position| position.number).collect();
        for constant in mutants.iter().filter(|mutant| !switched_numbers.contains(&mutant.number)) {
            results.record(constant, Outcome::Unviable, "the compiler evaluates the code")?;
        }
        write(&self.sources.join(file), switched.text.as_bytes())?;
        self.switched.insert(file.to_owned(), switched);
        Ok(())
    }

    /// Returns the mutants whose code has a compiler error, with the error.
    fn mutants_with_errors(&self, messages: &[Value]) -> Result<HashMap<u64, String>> {
        let mut with_errors = HashMap::new();
        let mut others = String::new();
        for message in messages.iter().map(|message| &message["message"]) {
            let has_position = message["spans"].as_array().is_some_and(|spans| !spans.is_empty());
            if message["level"] != "error" || !has_position {
                continue;
            }
            let found = self.causes(message);
            if found.is_empty() {
                others += message["rendered"].as_str().unwrap_or_default();
            }
            let error = message["message"].as_str().unwrap_or_default().replace(['\n', '\t'], " ");
            with_errors.extend(found.into_iter().map(|number| (number, error.clone())));
        }
        ensure!(!with_errors.is_empty(), "errors outside of the code of mutants:\n{others}");
        Ok(with_errors)
    }

    /// Returns the mutants that can cause an error: the one whose own code contains a position of the error, or else
    /// all mutants of the innermost expression around such a position.
    fn causes(&self, message: &Value) -> Vec<u64> {
        let mut spans: Vec<&Value> = message["spans"].as_array().into_iter().flatten().collect();
        spans.sort_by_key(|span| span["is_primary"] != true);
        let mut positions = Vec::new();
        for mut span in spans {
            loop {
                let number = |name: &str| span[name].as_u64().and_then(|n| usize::try_from(n).ok());
                let file = span["file_name"].as_str().and_then(|file| self.switched.get(file));
                if let (Some(file), Some(start), Some(end)) =
                    (file, number("byte_start"), number("byte_end"))
                {
                    positions.push((file, start, end));
                }
                // For code in a macro, continue with the position of the call.
                match &span["expansion"]["span"] {
                    Value::Null => break,
                    outer => span = outer,
                }
            }
        }
        for (file, start, end) in &positions {
            let enclosing =
                file.positions.iter().filter(|p| p.code.start <= *start && *end <= p.code.end);
            if let Some(position) = enclosing.min_by_key(|position| position.code.len()) {
                return vec![position.number];
            }
        }
        for (file, start, end) in &positions {
            let overlaps = |p: &&switch::Position| p.around.start < *end && *start < p.around.end;
            let shortest =
                file.positions.iter().filter(overlaps).map(|position| position.around.len()).min();
            let innermost = file.positions.iter().filter(overlaps);
            let innermost = innermost.filter(|position| Some(position.around.len()) == shortest);
            let innermost: Vec<u64> = innermost.map(|position| position.number).collect();
            if !innermost.is_empty() {
                return innermost;
            }
        }
        Vec::new()
    }

    /// Runs cargo in the copy. Returns its messages, and whether it succeeded.
    fn cargo(&self, command: &[&str], arguments: &[String]) -> Result<(Vec<Value>, bool)> {
        let mut cargo = Command::new(std::env::var("CARGO").unwrap_or_else(|_| "cargo".into()));
        cargo.args(command).args(arguments).args(["--quiet", "--message-format=json"]);
        cargo.current_dir(&self.sources);
        cargo.env("CARGO_TARGET_DIR", &self.target);
        let output = cargo.output().context("running cargo")?;
        let text = String::from_utf8(output.stdout)?;
        let messages: Vec<Value> =
            text.lines().filter_map(|line| serde_json::from_str(line).ok()).collect();
        let has_errors = messages.iter().any(|message| message["message"]["level"] == "error");
        let errors = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success() || has_errors, "{} failed: {errors}", shell::show(&cargo));
        Ok((messages, output.status.success()))
    }
}

/// Returns true for the sources of a crate that can have mutants.
fn is_mutable(file: &str) -> bool {
    let mut parts = file.split('/');
    parts.next() == Some("crates")
        && parts.next().is_some_and(|krate| CRATES.contains(&krate))
        && parts.next() == Some("src")
        && file.ends_with(".rs")
}

/// Links the external libraries that cargo has compiled for the working tree, so that only Quorate's crates are built
/// again.
fn share_libraries(copy_target: &Path) -> Result<()> {
    let original = root().join("target/debug");
    if copy_target.exists() || !original.exists() {
        return Ok(());
    }
    // Files that cargo overwrites in place are copied, the others linked. The fingerprints, which mark a build as
    // complete, come last.
    for (folder, cp_option, suffixes) in [
        ("deps", "-al", &[".rlib", ".rmeta", ".so"][..]),
        ("deps", "-a", &[".d"]),
        ("build", "-a", &[""]),
        (".fingerprint", "-a", &[""]),
    ] {
        let into = copy_target.join(folder);
        fs::create_dir_all(&into)?;
        let mut names = Vec::new();
        for entry in fs::read_dir(original.join(folder))? {
            let name = entry?.file_name().to_string_lossy().into_owned();
            let is_workspace_crate = name.contains("quorate") || name.contains("xtask");
            if !is_workspace_crate && suffixes.iter().any(|suffix| name.ends_with(suffix)) {
                names.push(name);
            }
        }
        for chunk in names.chunks(1000) {
            let mut cp = Command::new("cp");
            cp.arg(cp_option).args(chunk).arg(&into).current_dir(original.join(folder));
            ensure!(cp.status()?.success(), "copying libraries to {} failed", into.display());
        }
    }
    Ok(())
}

/// Writes a file unless it has the same content already.
fn write(path: &Path, text: &[u8]) -> Result<()> {
    if fs::read(path).is_ok_and(|existing| existing == text) {
        return Ok(());
    }
    if let Some(folder) = path.parent() {
        fs::create_dir_all(folder)?;
    }
    fs::write(path, text).with_context(|| format!("writing {}", path.display()))
}
