//! Scripted tests: files with commands and the expected output of each.
//!
//! ```text
//! # a comment
//! command argument key=value key=(value, value)
//! input, any number of lines
//! ----
//! expected output, up to an empty line (or, between two pairs of `----`, with empty lines)
//! ```
//!
//! This is the format of the `datadriven` package, which etcd-io/raft uses. With `QUORATE_REWRITE=1` in the
//! environment, a run replaces the expected output in the file by the actual output. Review the difference before you
//! commit it.

use std::fmt::Write;
use std::path::{Path, PathBuf};

/// A command with its expected output.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Block {
    /// The line of the command in its file, starting at 1.
    pub line: usize,
    /// The command.
    pub command: String,
    /// The arguments, in order.
    pub arguments: Vec<Argument>,
    /// The lines between the command and `----`.
    pub input: String,
    /// The expected output. It ends with a newline unless it is empty.
    pub expected: String,
    /// The lines of the file that contain the expected output, starting at 0.
    output_lines: std::ops::Range<usize>,
    /// The expected output is between two pairs of `----`, because it contains an empty line.
    has_double_separators: bool,
}

/// An argument: a key with any number of values.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Argument {
    /// The text before `=`, or the whole argument if it contains no `=`.
    pub key: String,
    /// The values after `=`.
    pub values: Vec<String>,
}

impl Block {
    /// Returns the argument `key`, if the command has it.
    pub fn argument(&self, key: &str) -> Option<&Argument> {
        self.arguments.iter().find(|argument| argument.key == key)
    }

    /// Returns the arguments without values, parsed as numbers.
    ///
    /// # Errors
    /// If an argument is not a number. The error contains the argument.
    pub fn numbers(&self) -> Result<Vec<u64>, String> {
        let bare = self.arguments.iter().filter(|argument| argument.values.is_empty());
        let parse = |argument: &Argument| {
            argument.key.parse().map_err(|_| format!("{:?} is not a number", argument.key))
        };
        bare.map(parse).collect()
    }
}

/// An error of a script: an invalid file, or a command with unexpected output.
#[derive(Debug, thiserror::Error)]
pub enum ScriptError {
    /// The file cannot be read or written.
    #[error("{}: {source}", path.display())]
    File {
        /// The file.
        path: PathBuf,
        /// The cause.
        source: std::io::Error,
    },
    /// The syntax is invalid.
    #[error("{}:{line}: {reason}", path.display())]
    Syntax {
        /// The file.
        path: PathBuf,
        /// The line, starting at 1.
        line: usize,
        /// The error.
        reason: &'static str,
    },
    /// The command panicked. The panic hook has already printed the message.
    #[error("{}:{line}: {command} panicked: {reason}", path.display())]
    Panic {
        /// The file.
        path: PathBuf,
        /// The line of the command, starting at 1.
        line: usize,
        /// The command.
        command: String,
        /// The panic message.
        reason: String,
    },
    /// The output differs from the expected output.
    #[error("{}:{line}: {command}\nexpected:\n{expected}\nfound:\n{output}", path.display())]
    Output {
        /// The file.
        path: PathBuf,
        /// The line of the command, starting at 1.
        line: usize,
        /// The command.
        command: String,
        /// The expected output.
        expected: String,
        /// The actual output.
        output: String,
    },
}

/// What a run does with the output of each command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    /// Compares each output with the expected one.
    Compare,
    /// Replaces the expected outputs in the file by the actual ones.
    Rewrite,
}

impl Mode {
    /// Returns [`Mode::Rewrite`] if `QUORATE_REWRITE` is 1. Use it only for scripts of this repository.
    pub fn from_env() -> Self {
        let rewrite = std::env::var_os("QUORATE_REWRITE").is_some_and(|value| value == "1");
        if rewrite { Self::Rewrite } else { Self::Compare }
    }
}

/// Runs the script at `path` and returns the number of blocks. Calls `run` for each block and compares its result with
/// the expected output, after applying `normalize` to both.
///
/// # Errors
/// At the first block that panics or whose output differs, or if the file is not a valid script.
pub fn run_file(
    path: &Path,
    mode: Mode,
    normalize: impl Fn(&str) -> String,
    mut run: impl FnMut(&Block) -> String,
) -> Result<usize, ScriptError> {
    let file_error = |source| ScriptError::File { path: path.to_owned(), source };
    let text = std::fs::read_to_string(path).map_err(file_error)?;
    let blocks = parse(path, &text)?;
    let must_rewrite = mode == Mode::Rewrite;
    let mut outputs = Vec::new();
    for block in &blocks {
        let mut output = run_block(path, block, &mut run)?;
        if !output.is_empty() && !output.ends_with('\n') {
            output.push('\n');
        }
        if !must_rewrite && normalize(&output) != normalize(&block.expected) {
            return Err(ScriptError::Output {
                path: path.to_owned(),
                line: block.line,
                command: block.command.clone(),
                expected: normalize(&block.expected),
                output: normalize(&output),
            });
        }
        outputs.push(output);
    }
    if must_rewrite {
        std::fs::write(path, rewrite(&text, &blocks, &outputs)).map_err(file_error)?;
    }
    Ok(blocks.len())
}

/// Runs a block. A panic becomes an error with the file and line of the block, because the panic message does not
/// show which block failed.
fn run_block(
    path: &Path,
    block: &Block,
    run: &mut impl FnMut(&Block) -> String,
) -> Result<String, ScriptError> {
    // Unwind safety: the script stops after a panic, so inconsistent state is never used.
    let result = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| run(block)));
    result.map_err(|payload| {
        let text = payload.downcast_ref::<String>().map(String::as_str);
        let reason = text.or_else(|| payload.downcast_ref::<&str>().copied());
        ScriptError::Panic {
            path: path.to_owned(),
            line: block.line,
            command: block.command.clone(),
            reason: reason.unwrap_or("the message is not text").to_owned(),
        }
    })
}

/// Returns all scripts (`*.txt`) below `folder`, sorted by path.
///
/// # Panics
/// If a directory cannot be read, because missing scripts would otherwise count as passed.
pub fn files_below(folder: &Path) -> Vec<PathBuf> {
    let mut files = Vec::new();
    let entries = std::fs::read_dir(folder).and_then(Iterator::collect::<std::io::Result<Vec<_>>>);
    let entries = entries.unwrap_or_else(|e| panic!("cannot read {}: {e}", folder.display()));
    for path in entries.into_iter().map(|entry| entry.path()) {
        if path.is_dir() {
            files.extend(files_below(&path));
        } else if path.extension().is_some_and(|extension| extension == "txt") {
            files.push(path);
        }
    }
    files.sort();
    files
}

/// Parses the blocks of a script.
///
/// # Errors
/// If the syntax is invalid. The error contains the line.
pub fn parse(path: &Path, text: &str) -> Result<Vec<Block>, ScriptError> {
    let lines: Vec<&str> = text.lines().collect();
    let error =
        |line, reason| ScriptError::Syntax { path: path.to_owned(), line: line + 1, reason };
    let mut blocks = Vec::new();
    let mut position = 0;
    while position < lines.len() {
        let directive = lines[position].trim();
        if directive.is_empty() || directive.starts_with('#') {
            position += 1;
            continue;
        }
        let start = position;
        let (command, arguments) =
            parse_directive(directive).ok_or_else(|| error(start, "unclosed parenthesis"))?;
        position += 1;
        let input_start = position;
        while lines.get(position).is_some_and(|line| *line != SEPARATOR) {
            position += 1;
        }
        if position == lines.len() {
            return Err(error(start, "no ---- after the command"));
        }
        let input = lines[input_start..position].join("\n");
        position += 1;
        let has_double_separators = lines.get(position) == Some(&SEPARATOR);
        if has_double_separators {
            position += 1;
        }
        let output_start = position;
        while lines.get(position).is_some_and(|line| {
            if has_double_separators { *line != SEPARATOR } else { !line.is_empty() }
        }) {
            position += 1;
        }
        let output_lines = output_start..position;
        let expected: String =
            lines[output_lines.clone()].iter().map(|line| format!("{line}\n")).collect();
        if has_double_separators {
            if lines.get(position..position + 2) != Some(&[SEPARATOR, SEPARATOR]) {
                return Err(error(start, "output after a pair of ---- must end with another pair"));
            }
            position += 2;
        }
        let line = start + 1;
        blocks.push(Block {
            line,
            command,
            arguments,
            input,
            expected,
            output_lines,
            has_double_separators,
        });
    }
    Ok(blocks)
}

const SEPARATOR: &str = "----";

/// Splits a line into the command and its arguments. Returns `None` if a parenthesis is not closed.
fn parse_directive(text: &str) -> Option<(String, Vec<Argument>)> {
    let (command, mut rest) = text.split_once(char::is_whitespace).unwrap_or((text, ""));
    let mut arguments = Vec::new();
    while !rest.trim_start().is_empty() {
        rest = rest.trim_start();
        let end = rest.find(|c: char| c == '=' || c.is_whitespace()).unwrap_or(rest.len());
        let key = rest[..end].to_owned();
        rest = &rest[end..];
        let mut values = Vec::new();
        if let Some(value) = rest.strip_prefix('=') {
            if let Some(list) = value.strip_prefix('(') {
                let close = list.find(')')?;
                values = list[..close].split(',').map(|value| value.trim().to_owned()).collect();
                rest = &list[close + 1..];
            } else {
                let end = value.find(char::is_whitespace).unwrap_or(value.len());
                values.push(value[..end].to_owned());
                rest = &value[end..];
            }
        }
        arguments.push(Argument { key, values });
    }
    Some((command.to_owned(), arguments))
}

/// Returns the text of a script with these outputs instead of the expected ones.
fn rewrite(text: &str, blocks: &[Block], outputs: &[String]) -> String {
    let lines: Vec<&str> = text.lines().collect();
    let mut new = String::new();
    let mut position = 0;
    for (block, output) in blocks.iter().zip(outputs) {
        for line in &lines[position..block.output_lines.start] {
            writeln!(new, "{line}").expect("writing to a string succeeds");
        }
        // An empty line would terminate the output, unless the output is enclosed in two pairs of `----`.
        let needs_separators = !block.has_double_separators && output.lines().any(str::is_empty);
        let (before, after) = if needs_separators { ("----\n", "----\n----\n") } else { ("", "") };
        new.push_str(&format!("{before}{output}{after}"));
        position = block.output_lines.end;
    }
    for line in &lines[position..] {
        writeln!(new, "{line}").expect("writing to a string succeeds");
    }
    new
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "\
# two blocks
first 1 flag key=value list=(1, _,3)
input
----
out
put

second
----
----
with

gap
----
----
";

    #[test]
    fn blocks_have_arguments_input_and_output() {
        let blocks = parse(Path::new("script"), TEXT).expect("the script is valid");
        assert_eq!(blocks.len(), 2);
        assert_eq!(blocks[0].line, 2);
        assert_eq!(blocks[0].arguments[3].values, ["1", "_", "3"]);
        assert_eq!(
            blocks[0].argument("key").expect("the command has this argument").values,
            ["value"]
        );
        assert_eq!((&*blocks[0].input, &*blocks[0].expected), ("input", "out\nput\n"));
        assert_eq!(blocks[1].expected, "with\n\ngap\n");
        let same: Vec<String> = blocks.iter().map(|block| block.expected.clone()).collect();
        assert_eq!(rewrite(TEXT, &blocks, &same), TEXT);
        let other = ["new\n".to_owned(), "gap\n".to_owned()];
        let other = rewrite(TEXT, &blocks, &other);
        let reparsed = parse(Path::new("script"), &other).expect("the script is valid");
        assert_eq!((&*reparsed[0].expected, &*reparsed[1].expected), ("new\n", "gap\n"));
    }

    #[test]
    fn new_output_with_an_empty_line_is_enclosed_in_separators() {
        let blocks = parse(Path::new("script"), TEXT).expect("the script is valid");
        let gaps = ["a\n\nb\n".to_owned(), "c\n\n".to_owned()];
        let reparsed = rewrite(TEXT, &blocks, &gaps);
        let reparsed = parse(Path::new("script"), &reparsed).expect("the script is valid");
        assert_eq!((&*reparsed[0].expected, &*reparsed[1].expected), ("a\n\nb\n", "c\n\n"));
    }

    #[test]
    fn errors_contain_the_file_and_line() {
        let folder = std::env::temp_dir().join(format!("script-{}", std::process::id()));
        std::fs::create_dir_all(&folder).expect("the directory can be created");
        let path = folder.join("one.txt");
        std::fs::write(&path, TEXT).expect("the file can be written");
        let run = |run: fn(&Block) -> String| run_file(&path, Mode::Compare, str::to_owned, run);
        let differs = run(|_| "other".to_owned()).expect_err("the output differs").to_string();
        let panics = run(|block| panic!("no {}", block.command))
            .expect_err("the command panics")
            .to_string();
        let passes = run(|block| block.expected.clone()).expect("the output is the expected one");
        std::fs::remove_dir_all(&folder).expect("the directory exists");
        assert!(differs.contains("one.txt:2: first\n"), "{differs}");
        assert!(panics.ends_with("one.txt:2: first panicked: no first"), "{panics}");
        assert_eq!(passes, 2);
    }

    #[test]
    fn syntax_errors_contain_the_line() {
        for (text, line) in [
            ("# c\ncmd a=(1\n----\n", ":2:"),
            ("cmd\ninput\n", ":1:"),
            ("cmd\n----\n----\nout\n\n----\nmore\n", ":1:"),
        ] {
            let error =
                parse(Path::new("script"), text).expect_err("the script is invalid").to_string();
            assert!(error.contains(line), "{error}");
        }
    }
}
