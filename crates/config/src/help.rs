//! Generates the text of `--help`: one line for each flag, in etcd's groups and order.

use super::gates::Gates;
use super::table::{Effect, FLAGS, Flag};
use std::fmt::Write as _;

const USAGE: &str = "\
Usage:
  quorate [flags]             Start a server.
  quorate --config-file FILE  Start it with the settings of a YAML or JSON file.
  quorate demo                Run three members, and break them on command.
  quorate check [flags]       Report whether a member of etcd can move in.
  quorate export DIR NEW-DIR  Make a data directory for etcd from that of a
                              stopped server.
  quorate restore SNAPSHOT    Make a data directory for a new cluster from a
                              snapshot file.
  quorate backup COMMAND      List or verify a continuous backup, or create a
                              key for it.
  quorate files FOLDER        Write manual pages, completions and a
                              configuration file.
  quorate gateway start       Forward connections to the members of a cluster.
  quorate grpc-proxy start    Forward calls; clients share connections and
                              watches.
  quorate version             Print the version, as --version does.
  quorate help COMMAND        Print the help of a command.

The flags are those of etcd 3.7; those of etcd 3.4 to 3.6 work as well. Each can
also be set as a variable: --data-dir is ETCD_DATA_DIR. A configuration file
replaces flags and variables. Durations are written like 100ms, 5s or 1h30m.
Defaults are in brackets.

The manual starts at share/doc/quorate/README.md in the installation, which is
/usr for the Debian package. Messages cite its page tls.md as docs/tls.md.
";

/// Maximum length in bytes of a default that the help shows. A longer default is omitted, to keep the line short.
const DEFAULT_LEN_MAX: usize = 40;

/// Returns the text of `--help`.
#[must_use]
pub fn help() -> String {
    let mut text = USAGE.to_owned();
    for flags in FLAGS.chunk_by(|one, next| one.row().group == next.row().group) {
        let width = flags.iter().map(|flag| flag.name().len()).max().unwrap_or_default();
        let group = flags.first().map_or("", |flag| flag.row().group);
        // Writing to a string cannot fail, here and below.
        let _ = write!(text, "\n{group}:\n");
        for flag in flags {
            let _ = writeln!(text, "  --{:width$}  {}", flag.name(), flag_help(*flag));
            if *flag == Flag::FeatureGates {
                for gate in Gates::help() {
                    let _ = writeln!(text, "    {:width$}  {gate}", "");
                }
            }
        }
    }
    text
}

/// Returns the description of a flag, followed by its default in brackets, and by a note if the flag has no effect.
pub(super) fn flag_help(flag: Flag) -> String {
    let row = flag.row();
    let default = match row.default {
        "" => String::new(),
        long if long.len() > DEFAULT_LEN_MAX => String::new(),
        default => format!(" [{default}]"),
    };
    let effect = match row.effect {
        Effect::Applied => "",
        Effect::Ignored(..) => " (no effect)",
    };
    format!("{}{default}{effect}", row.help)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_help_lists_each_flag_and_limits_the_line_width() {
        let help = help();
        for flag in FLAGS {
            assert!(help.contains(&format!("  --{} ", flag.name())), "{}", flag.name());
        }
        for line in help.lines() {
            assert!(line.chars().count() <= 100, "{line}");
        }
        assert!(USAGE.lines().all(|line| line.chars().count() <= 80), "a line exceeds 80 columns");
    }
}
