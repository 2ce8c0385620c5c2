//! `completion`: prints a completion script for a shell. The script gets its suggestions by calling this program with
//! the hidden command `__complete`. [`complete`] returns commands, flags and values of flags. `print_keys` prints
//! keys, up to the next slash.

use crate::command::{Call, Command, ParsedCommand, Word, accepted_flags, exists_in};
use crate::exit::Exit;
use crate::parse::{find_command, parse_arguments, subcommands};
use client::{Client, prefix_end};
use std::collections::BTreeSet;
use std::time::Duration;

limits::limit! {
    /// Maximum number of keys that the completion of a shell suggests, and reads with one request. A longer list would
    /// not be readable.
    pub const COMPLETION_KEYS_MAX: i64 = 200, random_min 1;

    /// Time limit of all requests that read keys for a completion. Without it, an unreachable cluster would block
    /// the shell.
    pub const COMPLETION_TIMEOUT: Duration = Duration::from_secs(1), random_min Duration::from_millis(100);
}

/// The script for `bash`. Bash splits words at colons and equals signs too, and replaces only the text after the last of
/// them. For `--order=D`, `last` is the whole word, `$2` is `D`, and `kept` is `--order=`, which stays on the command
/// line. So the loop removes this prefix from each suggestion.
///
/// Bash inserts suggestions unchanged, so the script escapes them. `read` without `-r` removes such escapes from the
/// command line. A word with quotes is not completed, because backslashes have other meanings within quotes.
///
/// No space may follow a prefix of keys. Bash 3.2 of macOS lacks `compopt`, so it adds a space after no suggestion.
const BASH: &str = r#"# Completes PROGRAM in bash.
_PROGRAM() {
    local line="${COMP_LINE:0:COMP_POINT}" words last kept found
    COMPREPLY=()
    read -a words <<<"$line"
    last="${line##*[[:space:]]}"
    [[ -z "$last" ]] && words+=("")
    [[ "${last//\\?/}" == *[\"\']* ]] && return
    read kept <<<"${last%"$2"}"
    while IFS=$'\t' read -r found _; do
        found="${found#"$kept"}"
        [[ -n "$found" ]] && printf -v found %q "$found"
        COMPREPLY+=("$found")
    done < <("${words[0]/#\~\//$HOME/}" __complete "${words[@]:1}" 2>/dev/null)
    [[ "${COMPREPLY[0]}" == */ ]] && type compopt &>/dev/null && compopt -o nospace
}
if type compopt &>/dev/null; then
    complete -o default -F _PROGRAM PROGRAM
else
    complete -o default -o nospace -F _PROGRAM PROGRAM
fi
"#;

/// The script for `zsh`. `compadd` escapes the suggestions, and `(Q)` removes such escapes from the command line.
const ZSH: &str = r#"#compdef PROGRAM
# Completes PROGRAM in zsh.
_PROGRAM() {
    local -a found
    found=("${(@f)$("${words[1]/#\~\//$HOME/}" __complete "${(@Q)words[2,CURRENT]}" 2>/dev/null)}")
    found=("${(@)found%%$'\t'*}")
    found=(${found:#})
    (( $#found )) || { _files; return; }
    compadd -S '' -- ${(M)found:#*/}
    compadd -- ${found:#*/}
}
if [ "$funcstack[1]" = "_PROGRAM" ]; then _PROGRAM "$@"; else compdef _PROGRAM PROGRAM; fi
"#;

/// The script for `fish`, which escapes the suggestions itself.
const FISH: &str = r#"# Completes PROGRAM in fish.
complete -c PROGRAM -a '(set -l words (commandline -opc); PROGRAM __complete $words[2..] (commandline -ct) 2>/dev/null)'
"#;

/// The script for PowerShell, which inserts suggestions unchanged. So the script quotes those with special characters.
const POWERSHELL: &str = r#"# Completes PROGRAM in PowerShell.
Register-ArgumentCompleter -Native -CommandName PROGRAM -ScriptBlock {
    param($word, $line, $cursor)
    $words = @($line.CommandElements | Select-Object -Skip 1 | Where-Object {
        $_.Extent.StartOffset -lt $cursor
    } | ForEach-Object {
        if ($_ -is [System.Management.Automation.Language.StringConstantExpressionAst]) { $_.Value } else { "$_" }
    })
    # Before version 7.3, PowerShell drops an empty argument unless it is quoted.
    $isLegacy = -not $PSNativeCommandArgumentPassing -or $PSNativeCommandArgumentPassing -eq 'Legacy'
    if ($word -eq "") { $words += $(if ($isLegacy) { '""' } else { '' }) }
    & PROGRAM __complete @words 2>$null | ForEach-Object {
        $name, $about = $_ -split "`t", 2
        if (-not $about) { $about = $name }
        $text = $name
        if ($name -cmatch '[^A-Za-z0-9_/=:.-]') {
            $text = "'" + [System.Management.Automation.Language.CodeGeneration]::EscapeSingleQuotedStringContent($name) + "'"
        }
        [System.Management.Automation.CompletionResult]::new($text, $name, 'ParameterValue', $about)
    }
}
"#;

/// The command that prints completion scripts. Any program can include it in its table.
pub static COMPLETION: Command = Command::leaf(
    print_script,
    "completion",
    "<bash|zsh|fish|powershell>",
    "Prints a script that completes commands, flags and keys in a shell",
)
.takes_one_argument()
.choices(&["bash", "zsh", "fish", "powershell"])
.examples(&[
    "completion bash > /etc/bash_completion.d/PROGRAM # for all users of bash",
    "completion zsh > \"${fpath[1]}/_PROGRAM\" # for zsh",
    "completion fish > ~/.config/fish/completions/PROGRAM.fish # for fish",
]);

fn print_script(call: &mut Call) -> Result<(), Exit> {
    let script = match call.args.first().map(|shell| &shell[..]) {
        Some(b"zsh") => ZSH,
        Some(b"fish") => FISH,
        Some(b"powershell") => POWERSHELL,
        _ => BASH,
    };
    let script = script.replace("PROGRAM", call.program);
    call.io.print(script)
}

/// Returns the completions of the last word, one per line, each with a tab and its description.
pub fn complete(program: &str, root: &'static Command, words: &[Word]) -> Vec<String> {
    let Some((last, before)) = words.split_last() else { return Vec::new() };
    let Ok((path, rest)) = find_command(program, root, before) else { return Vec::new() };
    let last = String::from_utf8_lossy(last);
    if let Some(choices) = flag_values(&path, &rest, &last) {
        return choices;
    }
    if last.starts_with('-') {
        let flags = accepted_flags(&path)
            .filter(|flag| exists_in(program, flag))
            .map(|flag| (format!("--{}", flag.name), flag.about));
        return with_prefix(
            flags.chain([("--help".to_owned(), "prints the help page of the command")]),
            &last,
        );
    }
    let command = path.last().copied().unwrap_or(root);
    if !command.choices.is_empty() {
        let choices = command.choices.iter().map(|choice| ((*choice).to_owned(), ""));
        return with_prefix(choices, &last);
    }
    let children =
        subcommands(program, command).map(|command| (command.name.to_owned(), command.about));
    with_prefix(children, &last)
}

fn with_prefix<'a>(all: impl Iterator<Item = (String, &'a str)>, typed: &str) -> Vec<String> {
    let matching = all.filter(|(name, _)| name.starts_with(typed));
    matching
        .map(|(name, about)| if about.is_empty() { name } else { format!("{name}\t{about}") })
        .collect()
}

/// Returns the possible values if the last word is the value of a flag, as in `--order D` or `--order=D`.
fn flag_values(path: &[&'static Command], rest: &[Word], last: &str) -> Option<Vec<String>> {
    // `start` is the part of the last word before the value.
    let (name, typed, start) = match last.strip_prefix("--").and_then(|flag| flag.split_once('=')) {
        Some((name, typed)) => (name.to_owned(), typed, format!("--{name}=")),
        None => {
            let flag = rest.last().filter(|word| word.starts_with(b"-"))?;
            let name = String::from_utf8_lossy(flag).trim_start_matches('-').to_owned();
            (name, last, String::new())
        }
    };
    let is_short = |short: Option<char>| short.is_some_and(|short| name == short.to_string());
    let flag = accepted_flags(path).find(|flag| flag.name == name || is_short(flag.short))?;
    if flag.kind.stands_alone() {
        return None;
    }
    let matching = flag.choices.iter().filter(|choice| choice.starts_with(typed));
    Some(matching.map(|choice| format!("{start}{choice}")).collect())
}

/// Parses the command line that the user has entered so far, if its last word can be completed with keys. Returns
/// `None` otherwise.
pub fn command_with_key(
    program: &str,
    root: &'static Command,
    words: &[Word],
) -> Option<ParsedCommand> {
    let (last, before) = words.split_last()?;
    let (path, rest) = find_command(program, root, before).ok()?;
    let synopsis = path.last()?.synopsis;
    let is_prefix_flag = |flag: &crate::Flag| {
        flag.name.ends_with("prefix")
            && !flag.kind.stands_alone()
            && rest.last() == Some(&format!("--{}", flag.name).into_bytes())
    };
    if accepted_flags(&path).any(is_prefix_flag) {
        return parse_arguments(program, path, &rest[..rest.len() - 1]).ok()?;
    }
    let found = parse_arguments(program, path, &rest).ok()??;
    // `args` are the arguments before the last word. So their number is the position of that word in the synopsis.
    let argument = synopsis.split(' ').nth(found.args.len())?;
    let is_key =
        matches!(argument.trim_matches(['<', '>', '[', ']']), "key" | "range_end" | "prefix");
    let is_command = found.args_before_dash.is_some() && synopsis.contains("-- command");
    (is_key && !is_command && !last.starts_with(b"-")).then_some(found)
}

/// Prints the keys that start with the text `typed`, each up to its next slash. After an error or at the time limit,
/// prints the suggestions that were found until then.
pub(crate) async fn print_keys(call: &mut Call, typed: &[u8]) -> Result<(), Exit> {
    // A password prompt would appear within the command line, and the user's next keystrokes would be the password.
    call.can_prompt = false;
    let timeout = COMPLETION_TIMEOUT.get();
    let client = call.prepare_config()?.timeout(timeout).connect()?;
    let mut lines = BTreeSet::new();
    let result = tokio::time::timeout(timeout, find_keys(&client, typed, &mut lines)).await;
    if lines.is_empty() {
        return result.unwrap_or_else(|_| Err(Exit::error("context deadline exceeded")));
    }
    call.io.print(lines.into_iter().collect::<String>())
}

/// Adds a line for each suggestion to `lines`, up to `COMPLETION_KEYS_MAX`.
async fn find_keys(
    client: &Client,
    typed: &[u8],
    lines: &mut BTreeSet<String>,
) -> Result<(), Exit> {
    let limit = COMPLETION_KEYS_MAX.get();
    let lines_max = usize::try_from(limit).unwrap_or(usize::MAX);
    let (mut start, end) = (typed.to_vec(), prefix_end(typed));
    loop {
        let range = client.get(start.clone()).from_key().until(end.to_vec());
        let page = range.keys_only().serializable().limit(limit).await?;
        for kv in &page.kvs {
            let key = &kv.key[..];
            let slash = key.iter().skip(typed.len()).position(|byte| *byte == b'/');
            let folder = slash.map(|slash| &key[..=typed.len() + slash]);
            lines.extend(suggestion_line(folder.unwrap_or(key)));
            if lines.len() >= lines_max {
                return Ok(());
            }
            // The next request skips the other keys of a folder, because they result in the same suggestion.
            start = match folder {
                Some(folder) => prefix_end(folder).to_vec(),
                None => [key, &b"\0"[..]].concat(),
            };
        }
        if !page.more || page.kvs.is_empty() {
            return Ok(());
        }
    }
}

/// Returns the line that suggests `key`, or `None` if the key is unsafe on a command line. White space would split it
/// into several words, a terminal would interpret control characters, and a leading hyphen would make it a flag.
fn suggestion_line(key: &[u8]) -> Option<String> {
    let key = std::str::from_utf8(key).ok()?;
    let is_unsafe =
        key.starts_with('-') || key.contains(|c: char| c.is_whitespace() || c.is_control());
    (!is_unsafe).then(|| format!("{key}\n"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bash_receives_escaped_suggestions() {
        // The function `ctl` replaces the program. It prints the keys that start with its last argument.
        let program = r#"ctl() {
            for key in 'x;date' 'y$(date)' 'z:a&b'; do [[ "$key" == "$3"* ]] && echo "$key"; done
        }
        COMP_LINE="ctl get $1"
        COMP_POINT=${#COMP_LINE}
        _ctl ctl "$2"
        printf %s "${COMPREPLY[*]}""#;
        let script = BASH.replace("PROGRAM", "ctl") + program;
        // `replaced` is the end of `word` that bash replaces with the suggestion.
        for (word, replaced, want) in [
            ("x", "x", r"x\;date"),
            ("y", "y", r"y\$\(date\)"),
            (r"x\;d", r"x\;d", r"x\;date"),
            ("z:a", "a", r"a\&b"),
            ("'x", "x", ""),
        ] {
            let mut bash = std::process::Command::new("bash");
            let ended =
                bash.args(["-c", &script, "bash", word, replaced]).output().expect("bash runs");
            assert_eq!(String::from_utf8_lossy(&ended.stdout), want, "{word}: {ended:?}");
        }
    }

    #[test]
    fn bash_finds_a_program_in_the_home_directory() {
        let home = tempfile::tempdir().expect("a temporary directory can be created");
        std::os::unix::fs::symlink("/bin/echo", home.path().join("ctl"))
            .expect("the directory is writable");
        let complete =
            r#"COMP_LINE="~/ctl get" COMP_POINT=9; _ctl ctl get; printf %s "$COMPREPLY""#;
        let mut bash = std::process::Command::new("bash");
        bash.args(["-c", &(BASH.replace("PROGRAM", "ctl") + complete)]).env("HOME", home.path());
        let ended = bash.output().expect("bash runs");
        assert_eq!(String::from_utf8_lossy(&ended.stdout), r"__complete\ get", "{ended:?}");
    }
}
