//! The settings as text, keyed by flag, before `check.rs` converts them to values.
//!
//! `parse.rs` and `file.rs` first collect the settings in [`CollectedSettings`]. [`RawSettings::apply`] then replaces
//! flags of earlier versions with the present ones, adds notes for the log about settings without effect, and rejects
//! flags that request a removed feature.

use super::error::FlagError;
use super::gates::Gates;
use super::ignored::IgnoredSetting;
use super::kind::Kind;
use super::note::Note;
use super::old_flags::{OLD_VALUES, Successor};
use super::table::{Effect, Flag};
use super::{normalize, secrets};
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;

/// A map from each flag that was set to its value as text. Numbers are decimal, and booleans are `true` or `false`.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct RawSettings {
    values: BTreeMap<Flag, String>,
    file: Option<FileSettings>,
    pub(super) notes: Vec<Note>,
    /// The protective settings that were given, but not applied.
    pub(super) ignored: Vec<IgnoredSetting>,
    /// Whether any source sets `enable-v2`.
    pub(super) enables_v2: bool,
    /// The paths of another machine that count as existing.
    pub(super) assumed_paths: Vec<PathBuf>,
}

impl fmt::Debug for RawSettings {
    /// Hides secrets.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let values = self.values.keys().map(|flag| (flag.name(), self.redacted(*flag)));
        f.debug_map().entries(values).finish()
    }
}

/// Settings that only a configuration file can have.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct FileSettings {
    /// The path of the file.
    pub(super) path: String,
    /// The allowed common names of client certificates. No flag sets them.
    pub(super) client_allowed_cns: Vec<String>,
    /// The lists in the file, keyed by flag. Unlike on the command line, their items can contain commas, as in the
    /// common name `Doe, Jane`.
    pub(super) lists: BTreeMap<Flag, Vec<String>>,
}

impl RawSettings {
    /// Returns the value of a flag, or its default.
    #[must_use]
    pub fn get(&self, flag: Flag) -> &str {
        self.values.get(&flag).map_or(flag.row().default, String::as_str)
    }

    /// Returns the value of a flag for the log, with its secrets hidden. A default is public, and is not hidden.
    #[must_use]
    pub fn redacted(&self, flag: Flag) -> Cow<'_, str> {
        match self.get(flag) {
            default if default == flag.row().default => default.into(),
            value => secrets::redact(flag.name(), value),
        }
    }

    /// Returns the non-empty items of a flag whose value is a list.
    pub(super) fn list(&self, flag: Flag) -> Vec<String> {
        self.items(flag).into_iter().filter(|item| !item.is_empty()).collect()
    }

    /// Returns the names that a flag allows in certificates. Empty names are omitted unless there are no others,
    /// because an empty list would allow all certificates.
    pub(super) fn allowed_names(&self, flag: Flag) -> Vec<String> {
        let names = self.list(flag);
        if names.is_empty() { self.items(flag) } else { names }
    }

    /// Returns all items of a flag whose value is a list. An empty value has no items.
    fn items(&self, flag: Flag) -> Vec<String> {
        let in_file = self.file.as_ref().and_then(|file| file.lists.get(&flag));
        match (in_file, self.get(flag)) {
            (Some(items), _) => items.clone(),
            (None, "") => Vec::new(),
            (None, value) => value.split(',').map(str::to_owned).collect(),
        }
    }

    /// Returns true if a boolean flag is on.
    #[must_use]
    pub fn is_on(&self, flag: Flag) -> bool {
        self.get(flag) == "true"
    }

    /// Returns true if the flag was set, even if to its default.
    #[must_use]
    pub fn has(&self, flag: Flag) -> bool {
        self.values.contains_key(&flag)
    }

    /// Returns the path of the configuration file, if the settings come from one. Some checks are less strict for a
    /// file.
    #[must_use]
    pub fn file(&self) -> Option<&str> {
        self.file.as_ref().map(|file| &*file.path)
    }

    /// Returns the notes about the settings for the log.
    #[must_use]
    pub fn notes(&self) -> &[Note] {
        &self.notes
    }

    /// Adds the settings of `other`, which take precedence. The container image combines several sources in this way.
    pub fn merge(&mut self, other: Self) {
        if let Some(file) = &mut self.file {
            file.lists.retain(|flag, _| !other.has(*flag));
        }
        self.values.extend(other.values);
        self.notes.extend(other.notes);
        self.ignored.extend(other.ignored);
        self.enables_v2 |= other.enables_v2;
        self.file = other.file.or(self.file.take());
    }

    /// Returns the allowed common names of client certificates. The list is empty unless a configuration file sets it.
    pub(super) fn client_allowed_cns(&self) -> Vec<String> {
        self.file.as_ref().map(|file| file.client_allowed_cns.clone()).unwrap_or_default()
    }

    pub(super) fn from_file(
        collected: CollectedSettings,
        file: FileSettings,
    ) -> Result<Self, FlagError> {
        let raw = Self { file: Some(file), ..Self::default() };
        raw.apply(collected)
    }

    /// Stores the collected settings, and migrates them to the present version: replaces flags of earlier versions,
    /// adds notes about settings without effect, and rejects flags that request a removed feature.
    pub(super) fn apply(
        mut self,
        CollectedSettings { flags, old_flags, notes, ignored, enables_v2 }: CollectedSettings,
    ) -> Result<Self, FlagError> {
        self.values = flags;
        self.notes = notes;
        self.ignored = ignored;
        self.enables_v2 = old_flags.get("enable-v2").map_or(enables_v2, |value| value == "true");
        for (name, value) in old_flags {
            let setting = format!("--{name}");
            let replacement = match Successor::find(name).map(|(_, successor)| successor) {
                Some(Successor::Renamed(flag)) => {
                    // If both flags are set, the present one takes precedence.
                    self.values.entry(flag).or_insert(value);
                    format!("--{}", flag.name())
                }
                Some(Successor::Gate(gate)) => {
                    // The gates from `--feature-gates` come last, so they take precedence.
                    let gates = format!("{gate}={value},{}", self.get(Flag::FeatureGates));
                    self.values.insert(Flag::FeatureGates, gates.trim_end_matches(',').to_owned());
                    format!("--feature-gates={gate}={value}")
                }
                Some(Successor::Ignored(default, why)) if value != default => {
                    self.notes.push(Note::no_effect(setting, why));
                    continue;
                }
                Some(Successor::Rejected(default, fix)) if value != default => {
                    return Err(FlagError::Refused { name, value, fix });
                }
                _ => continue,
            };
            let reason = format!("use {replacement}");
            // Manual (settings): The flag still works.
            // Remedy: Use the new name, which the line contains.
            self.notes.push(Note { message: "flag has been renamed", setting, reason });
        }
        // A value that only earlier versions supported is replaced by the flag's default.
        for (flag, old_value, why) in OLD_VALUES {
            if self.values.get(flag).is_some_and(|value| value == old_value) {
                self.values.remove(flag);
                self.notes.push(Note::no_effect(format!("--{flag}={old_value}"), why));
            }
        }
        for (flag, value) in &self.values {
            let name = flag.name();
            // The server ignores some flags, and behaves as if they had a fixed value. Add a note for any other value.
            if let Effect::Ignored(fixed_value, why) = flag.row().effect
                && value != fixed_value
            {
                self.notes.push(Note::no_effect(format!("--{name}"), why));
            }
        }
        // Add a note for each feature gate whose value has no effect. `check.rs` reports invalid gates later.
        for (gate, why) in
            Gates::parse(self.get(Flag::FeatureGates)).iter().flat_map(Gates::ignored)
        {
            self.notes.push(Note::no_effect(format!("--feature-gates={gate}"), why));
        }
        Ok(self)
    }
}

/// The settings from the command line and the environment, or from a file, before [`RawSettings::apply`].
#[derive(Default)]
pub(super) struct CollectedSettings {
    pub(super) flags: BTreeMap<Flag, String>,
    /// Flags that only earlier versions have.
    pub(super) old_flags: BTreeMap<&'static str, String>,
    /// Notes about these settings, for the log.
    pub(super) notes: Vec<Note>,
    /// The protective settings under misplaced keys of a file.
    pub(super) ignored: Vec<IgnoredSetting>,
    /// Whether a variable or a file sets `enable-v2`. They do not add removed flags to `old_flags`.
    pub(super) enables_v2: bool,
}

/// A flag of the present version or of an earlier one.
#[derive(Clone, Copy)]
pub(super) enum AnyFlag {
    Flag(Flag),
    /// The name of a flag of an earlier version, and its present meaning.
    Old(&'static str, Successor),
}

impl AnyFlag {
    pub(super) fn find(name: &str) -> Option<Self> {
        let old = || Successor::find(name).map(|(name, successor)| Self::Old(name, successor));
        Flag::find(name).map(Self::Flag).or_else(old)
    }

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Flag(flag) => flag.name(),
            Self::Old(name, _) => name,
        }
    }

    /// Returns the type of the flag's value, and the flag's default.
    pub(super) fn kind(self) -> (Kind, &'static str) {
        match self {
            Self::Flag(flag) | Self::Old(_, Successor::Renamed(flag)) => {
                (flag.row().kind, flag.row().default)
            }
            Self::Old(_, Successor::Gate(_)) => (Kind::Switch, "false"),
            Self::Old(_, Successor::Ignored(default, _) | Successor::Rejected(default, _)) => {
                (if default == "false" { Kind::Switch } else { Kind::Text }, default)
            }
        }
    }
}

impl CollectedSettings {
    /// Parses and stores a value. An error has the same text as in etcd, which uses Go's package `flag`.
    pub(super) fn parse(&mut self, flag: AnyFlag, value: &str) -> Result<(), String> {
        let (kind, default) = flag.kind();
        let parsed = match flag {
            AnyFlag::Flag(Flag::Name) => normalize::name(value).to_owned(),
            _ => kind
                .parse(default, value)
                .or_else(|error| kind.parse_with_unit(flag.name(), value).ok_or(error))?,
        };
        if kind == Kind::Path {
            self.notes.extend(normalize::note_path(flag.name(), value, &parsed));
        }
        self.insert(flag, parsed);
        Ok(())
    }

    /// Stores a parsed value. If a flag is set several times, the last value is used.
    pub(super) fn insert(&mut self, flag: AnyFlag, value: String) {
        match flag {
            AnyFlag::Flag(flag) => self.flags.insert(flag, value),
            AnyFlag::Old(name, _) => self.old_flags.insert(name, value),
        };
    }
}
