//! The settings of a run, from flags and files of flags.

use crate::faults::Kind;
use anyhow::{Context as _, Result, bail};
use clap::Parser;
use process::{Program, subject};
use std::path::PathBuf;

/// Puts a cluster under load, causes faults, and checks everything that its clients received
///
/// Without --endpoints, the tester starts its own members in temporary folders, and causes the faults in --faults.
/// @FILE reads flags from a file with one flag per line. Each run writes such a file, which repeats the run.
#[derive(Debug, Clone, Parser)]
#[command(
    name = "quorate-tester",
    after_help = "The exit status is 0 if no guarantee was violated, 1 after a violation, and 2 if the run failed.\n\n\
                  Tools: `quorate-tester bridge` breaks connections between two programs, `quorate-tester dump-metrics` \
                  lists the metrics of a server. Each tool has its own --help."
)]
pub struct Settings {
    /// Program of the members: `quorate` for the server in this repository, a release of etcd that `cargo xtask peers`
    /// has installed (`etcd-3.7.5`), or a path. If the flag is given several times, the members use the programs in
    /// turn, and the fault `upgrade` replaces the program of a member by the next program in this list
    #[arg(long = "program", default_value = QUORATE)]
    pub programs: Vec<String>,
    /// Number of members
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..=9))]
    pub members: u8,
    /// Additional flag for each member, as in --member-flag=--snapshot-count=100
    #[arg(long = "member-flag", allow_hyphen_values = true)]
    pub member_flags: Vec<String>,
    /// Existing members to put under load, without faults. All keys with the prefix `tester/` are deleted first
    #[arg(long, value_delimiter = ',', conflicts_with_all = ["programs", "members", "faults"])]
    pub endpoints: Vec<String>,
    /// Duration of the load in seconds
    #[arg(long, default_value_t = 30)]
    pub seconds: u64,
    /// Seed for requests and faults
    #[arg(long, default_value_t = 1)]
    pub seed: u64,
    /// Faults to cause, one after the other; `all` or `none`. The run takes longer than --seconds if necessary to cause
    /// each fault that is listed by its name
    #[arg(long, value_delimiter = ',', default_value = "all")]
    pub faults: Vec<String>,
    /// Number of clients that send requests at the same time
    #[arg(long, default_value_t = 8)]
    pub clients: usize,
    /// Number of watchers, in addition to a watcher that receives all events
    #[arg(long, default_value_t = 6)]
    pub watchers: usize,
    /// Number of keys. With fewer keys, the requests of clients affect each other more often
    #[arg(long, default_value_t = 20)]
    pub keys: usize,
    /// Total number of requests of all clients per second
    #[arg(long, default_value_t = 400)]
    pub rate: u64,
    /// Number of revisions that compactions keep. A low number tests watches that start near a compaction, but a
    /// watcher that is disconnected for longer then misses events, which the report lists as a violation
    #[arg(long, default_value_t = 5000)]
    pub keep: u32,
    /// Folder for the report
    #[arg(long, default_value = "target/tester")]
    pub report: PathBuf,
    /// For tests: a run on a new cluster continues after `seconds` until this number of requests has succeeded, but
    /// for three more minutes at most.
    #[arg(skip)]
    pub succeeded_min: usize,
    /// For tests: each listed fault is caused in the leader and in any member, no member may exit by itself, and no
    /// request may fail after the faults.
    #[arg(skip)]
    pub is_strict: bool,
}

/// The name of the program in this repository.
pub(crate) const QUORATE: &str = "quorate";

/// The maximum depth of files that include other files.
const DEPTH_MAX: usize = 4;

impl Settings {
    /// Returns the settings of this program's command line.
    ///
    /// # Errors
    /// If a flag is invalid, or a file of flags cannot be read.
    pub fn from_args() -> Result<Settings> {
        let args = expand(std::env::args().collect(), 0)?;
        // For invalid flags and `--help`, this prints a text and exits.
        let settings = Settings::parse_from(args);
        settings.check()?;
        Ok(settings)
    }

    /// Returns the settings for some flags.
    ///
    /// # Errors
    /// If a flag is invalid.
    pub fn parse_flags(flags: &[&str]) -> Result<Settings> {
        let args = std::iter::once("quorate-tester").chain(flags.iter().copied());
        let settings = Settings::try_parse_from(expand(args.map(str::to_owned).collect(), 0)?)?;
        settings.check()?;
        Ok(settings)
    }

    fn check(&self) -> Result<()> {
        self.kinds()?;
        for (flag, number) in
            [("--clients", self.clients), ("--keys", self.keys), ("--rate", self.rate.try_into()?)]
        {
            if number == 0 {
                bail!("{flag} must be above 0");
            }
        }
        // The program in this repository is built later.
        let other_programs = self.programs.iter().filter(|name| *name != QUORATE);
        if self.endpoints.is_empty() {
            other_programs.map(program).collect::<Result<Vec<_>>>()?;
        }
        Ok(())
    }

    /// Returns the faults to cause.
    pub(crate) fn kinds(&self) -> Result<Vec<Kind>> {
        let has_several_programs = self.programs.len() > 1;
        let mut kinds = Vec::new();
        for name in self.faults.iter().map(|name| name.trim()) {
            match name {
                "none" => {}
                "all" => kinds.extend(Kind::ALL.into_iter().filter(|kind| {
                    kind.is_possible(self.members, has_several_programs)
                        && kind.is_default(self.seconds)
                })),
                name => {
                    let all = || Kind::ALL.map(Kind::name).join(", ");
                    let kind = Kind::ALL.into_iter().find(|kind| kind.name() == name);
                    let kind = kind.with_context(|| {
                        format!("--faults: unknown fault {name:?}; the faults are {}", all())
                    })?;
                    if !kind.is_possible(self.members, has_several_programs) {
                        bail!("--faults: {name} requires {}", kind.requirement());
                    }
                    kinds.push(kind);
                }
            }
        }
        Ok(if self.endpoints.is_empty() { kinds } else { Vec::new() })
    }

    /// Returns true if a fault was requested by its name.
    pub(crate) fn names(&self, kind: Kind) -> bool {
        self.faults.iter().any(|name| name.trim() == kind.name())
    }

    /// Returns the programs of the members.
    pub(crate) fn programs(&self) -> Result<Vec<Program>> {
        self.programs.iter().map(program).collect()
    }

    /// Returns the flags that repeat this run, one per line.
    pub(crate) fn to_file(&self) -> String {
        let mut lines = Vec::new();
        if self.endpoints.is_empty() {
            lines.extend(self.programs.iter().map(|name| format!("--program={name}")));
            lines.push(format!("--members={}", self.members));
            lines.extend(self.member_flags.iter().map(|flag| format!("--member-flag={flag}")));
            lines.push(format!("--faults={}", self.faults.join(",")));
        } else {
            lines.push(format!("--endpoints={}", self.endpoints.join(",")));
        }
        let numbers = [
            ("seconds", self.seconds),
            ("seed", self.seed),
            ("clients", self.clients as u64),
            ("watchers", self.watchers as u64),
            ("keys", self.keys as u64),
            ("rate", self.rate),
            ("keep", self.keep.into()),
        ];
        lines.extend(numbers.map(|(name, number)| format!("--{name}={number}")));
        lines.join("\n") + "\n"
    }
}

/// Finds a program by its name or path.
pub(crate) fn program(name: &String) -> Result<Program> {
    match name.strip_prefix("etcd-") {
        _ if name == QUORATE => Ok(subject()),
        Some(version) if !name.contains('/') => {
            // `Program::etcd` would report a skipped test, but this is an error of the user.
            let path = format!("{}/../../target/peers/{name}/etcd", env!("CARGO_MANIFEST_DIR"));
            let path = std::fs::canonicalize(path).with_context(|| {
                format!("--program {name}: this release is not installed; `cargo xtask peers` installs some releases")
            })?;
            Ok(Program { path, name: format!("etcd {version}") })
        }
        _ => {
            let path = PathBuf::from(name);
            let path = path.canonicalize().with_context(|| format!("--program {name}"))?;
            Ok(Program { path, name: name.clone() })
        }
    }
}

/// Replaces each `@FILE` by the flags in the file. Empty lines and lines that start with `#` are ignored.
fn expand(args: Vec<String>, depth: usize) -> Result<Vec<String>> {
    let mut all = Vec::new();
    for arg in args {
        let Some(path) = arg.strip_prefix('@') else {
            all.push(arg);
            continue;
        };
        if depth == DEPTH_MAX {
            bail!("{path}: the files include each other");
        }
        let text = std::fs::read_to_string(path).with_context(|| path.to_owned())?;
        let lines = text.trim_start_matches('\u{feff}').lines().map(str::trim);
        let lines = lines.filter(|line| !line.is_empty() && !line.starts_with('#'));
        all.extend(expand(lines.map(str::to_owned).collect(), depth + 1)?);
    }
    Ok(all)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_can_be_repeated_from_its_file() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("run.txt");
        let flags =
            ["--members=1", "--member-flag=--max-wals=1", "--faults=kill,pause", "--seed=7"];
        let settings = Settings::parse_flags(&flags).unwrap();
        let text =
            format!("\u{feff}# as before\r\n\r\n{}", settings.to_file().replace('\n', "\r\n"));
        std::fs::write(&file, text).unwrap();
        let repeated = Settings::parse_flags(&[&format!("@{}", file.display())]).unwrap();
        assert_eq!(repeated.to_file(), settings.to_file());
    }

    #[test]
    fn invalid_settings_are_rejected() {
        let error = |flags: &[&str]| Settings::parse_flags(flags).unwrap_err().to_string();
        assert!(
            error(&["--faults=burn"]).contains("unknown fault \"burn\"; the faults are kill, ")
        );
        assert_eq!(
            error(&["--members=1", "--faults=cut"]),
            "--faults: cut requires several members"
        );
        assert_eq!(error(&["--faults=upgrade"]), "--faults: upgrade requires several programs");
        assert!(error(&["--program=etcd-9.9.9"]).contains("cargo xtask peers"));
        assert_eq!(error(&["--keys=0"]), "--keys must be above 0");
    }
}
