//! Continuous backups on the command line: `quorate backup`, and the flags that select a state.

use crate::commands::times::{time_flag, time_text};
use crate::progress::Progress;
use crate::{Call, Command, Exit, Flag, path, size};
use backup::{
    Catalog, Error, Goal, Patient, PrivateKey, ProgressCallback, Replayed, Request, RunningCluster,
    Summary, Target, Timeline,
};
use cli::stop::Stop;
use std::io::Write as _;
use std::os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use tempfile::TempDir;

/// The flag that names a backup.
pub const FROM: Flag = Flag::text("from", "continuous backup: a folder or s3://bucket/prefix");
/// The flag that selects one of its timelines.
pub const TIMELINE: Flag = Flag::text("timeline", "history to use, if the backup has several");
/// The flag that names its key.
pub const PRIVATE_KEY_FILE: Flag = Flag::text("private-key-file", "key of an encrypted backup");

/// The folder of the store, within the directory of [`Selection::replay_temporarily`].
pub const TEMPORARY_STORE: &str = "store";

/// The commands that need only a backup, and no cluster.
pub static BACKUP: Command = Command::group(
    "backup",
    "Lists and checks continuous backups",
    &[
        &Command::leaf(list, "list", "<backup>", "Prints the times and revisions that can be restored")
            .examples(&["backup list s3://backups/prod # the value of the members' --backup-to"])
            .takes_one_argument(),
        &Command::leaf(verify, "verify", "<backup>", "Names all damaged, unreadable, missing and foreign objects")
            .details("It reads the whole backup, and needs no key. The exit code is 1 if it finds a problem.")
            .takes_one_argument(),
        &Command::leaf(keygen, "keygen", "<private-key-file>", "Creates a private key, and prints its public key")
            .examples(&["backup keygen backup.key # the members need only the output"])
            .takes_one_argument(),
    ],
);

fn failed(error: Error) -> Exit {
    Exit::from_error(&error)
}

fn warn(text: &str) {
    // An error cannot be reported without stderr.
    let _ = writeln!(std::io::stderr(), "Warning: {}", crate::key_text::message_text(text));
}

fn open_argument(call: &Call) -> Result<Arc<dyn Target>, Exit> {
    backup::open(&String::from_utf8_lossy(&call.args[0]), warn).map_err(failed)
}

fn list(call: &mut Call) -> Result<(), Exit> {
    let target = open_argument(call)?;
    match describe(&*target, &Catalog::read(&*target).map_err(failed)?) {
        text if text.is_empty() => Err(Exit::error("there is no backup at this location")),
        text => call.io.print(text),
    }
}

fn describe(target: &dyn Target, catalog: &Catalog) -> String {
    let gap = |from, to, reason: &str| {
        format!("  gap         {}  to  {}  {reason}\n", time_text(from), time_text(to))
    };
    let (mut text, mut covered_to) = (String::new(), None);
    let mut timelines = catalog.timelines();
    // Two running clusters would otherwise change places with each sign of life.
    timelines.sort_by_key(|timeline| timeline.end.time);
    for timeline in timelines {
        text += &format!("timeline {:016x}, in the folder {}\n", timeline.id, timeline.folder());
        text += &match Summary::read(target, &timeline) {
            Ok(summary) => format!("  cluster     {summary}\n"),
            Err(error) => format!("  cluster     unknown: {error}\n"),
        };
        let spans = timeline.spans();
        for (number, span) in spans.iter().enumerate() {
            let (start, end) = (span.start, span.end);
            let reason = if number == 0 { "between timelines" } else { "expired or missing" };
            text.extend(
                covered_to
                    .filter(|time| *time < start.time)
                    .map(|time| gap(time, start.time, reason)),
            );
            text += &format!(
                "  restorable  {}  to  {}  revisions {} to {}\n",
                time_text(start.time),
                time_text(end.time),
                start.revision,
                end.revision
            );
            text.extend(
                span.time_gaps().map(|times| gap(times.start - 1, times.end, "only by revision")),
            );
            covered_to = Some(end.time);
        }
        if spans.last().is_none_or(|span| span.end.index < timeline.end.index) {
            text += &gap(covered_to.unwrap_or(0), timeline.end.time, "a base or a part is missing");
        }
    }
    text
}

fn verify(call: &mut Call) -> Result<(), Exit> {
    let target = Patient::new(open_argument(call)?, warn);
    let (catalog, problems) = backup::verify(&target, &mut terminal_progress()).map_err(failed)?;
    if problems.is_empty() {
        return call.io.print(format!(
            "{}All objects are intact ({}).\n",
            describe(&target, &catalog),
            size(catalog.total_bytes().cast_signed())
        ));
    }
    call.io.print(problems.join("\n") + "\n")?;
    Err(Exit::error(
        "the backup has problems. `list` shows the states that remain, once damaged objects are moved away. A running cluster uploads a base if it needs one",
    ))
}

/// Starts the line of a private key's file that has the public key.
pub const PUBLIC_KEY_LINE: &str = "# public key: ";

/// Returns a new public key, and the content of the file with its private key.
pub fn new_key_file() -> Result<(String, String), Exit> {
    let (public, private, fingerprint) = backup::generate_keys().map_err(failed)?;
    let content = format!("{PUBLIC_KEY_LINE}{public}\n# fingerprint: {fingerprint}\n{private}\n");
    Ok((public, content))
}

fn keygen(call: &mut Call) -> Result<(), Exit> {
    let ((public, content), path) = (new_key_file()?, path(&call.args[0]));
    let file = std::fs::OpenOptions::new().write(true).create_new(true).mode(0o600).open(&path);
    file.and_then(|mut file| {
        file.write_all(content.as_bytes()).and_then(|()| vfs::sync_file(&file))
    })
    .map_err(|error| {
        Exit::error(format!("cannot create {}: {}", path.display(), go::io_error_text(&error)))
    })?;
    call.io.print(public + "\n")
}

/// Returns a callback that shows on a terminal how much of a backup is read.
pub fn terminal_progress() -> impl FnMut(u64, u64) {
    let mut line = Progress::new();
    move |done, total| {
        line.show(|| format!("reading the backup: {} of {} MiB", done >> 20, total >> 20))
    }
}

/// A state in a backup.
#[derive(Clone)]
pub struct Selection {
    target: Arc<dyn Target>,
    keys: Arc<[PrivateKey]>,
    /// The running cluster to which the state must belong, unless `timeline` is set.
    pub(crate) cluster: Option<RunningCluster>,
    /// The moment of the state.
    pub goal: Goal,
    /// The id of its timeline, if the user has chosen one.
    pub timeline: Option<u64>,
}

impl Selection {
    /// Returns `None` without `--from`. `time` and `revision` are names of flags.
    pub fn from_flags(call: &Call, time: &str, revision: &str) -> Result<Option<Self>, Exit> {
        let Some(location) = call.optional_text(FROM.name)? else {
            return reject_flags(call, &[TIMELINE.name, PRIVATE_KEY_FILE.name], "requires --from")
                .map(|()| None);
        };
        Self::new(call, location, Self::goal(call, time, revision)?).map(Some)
    }

    /// Reads the flags with the names `time` and `revision`.
    pub fn goal(call: &Call, time: &str, revision: &str) -> Result<Goal, Exit> {
        Ok(if call.is_set(time) {
            reject_flags(call, &[revision], &format!("cannot be combined with --{time}"))?;
            Goal::Time(time_flag(call, time)?.timestamp_millis())
        } else if call.is_set(revision) {
            Goal::Revision(call.number(revision))
        } else {
            Goal::Newest
        })
    }

    /// Reads `--timeline` and `--private-key-file`.
    pub fn new(call: &Call, location: &str, goal: Goal) -> Result<Self, Exit> {
        let target = backup::open(location, warn)
            .map_err(|error| Exit::bad_flag_value(format!("--from: {error}")))?;
        let timeline = call
            .optional_text(TIMELINE.name)?
            .map(|id| u64::from_str_radix(id.trim_end_matches(','), 16))
            .transpose();
        let keys = call
            .optional_text(PRIVATE_KEY_FILE.name)?
            .map(|path| PrivateKey::read(path.as_ref()))
            .transpose();
        Ok(Self {
            target: Arc::new(Patient::new(target, warn)),
            keys: keys.map_err(failed)?.unwrap_or_default().into(),
            cluster: None,
            goal,
            timeline: timeline.map_err(|_| {
                Exit::bad_flag_value("--timeline must be an id from `quorate backup list`")
            })?,
        })
    }

    fn request(&self) -> Request<'_> {
        let Self { target, keys, cluster, goal, timeline } = self;
        Request { target: &**target, goal: *goal, timeline: *timeline, cluster: *cluster, keys }
    }

    /// Returns the [`backup::owner`] of each timeline that can be read.
    pub fn owners(&self) -> Result<Vec<String>, Exit> {
        // A bucket has a runtime of its own.
        tokio::task::block_in_place(|| {
            let timelines = Catalog::read(&*self.target).map_err(failed)?.timelines();
            let summaries =
                timelines.iter().flat_map(|timeline| Summary::read(&*self.target, timeline));
            Ok(summaries.map(|summary| summary.owner().to_owned()).collect())
        })
    }

    /// See [`backup::locate`].
    pub(crate) fn locate(&self) -> Result<Timeline, Error> {
        backup::locate(&self.request())
    }

    /// If the backup does not have the state, the error lists the states that it has.
    pub(crate) fn explain(&self, error: Error) -> Exit {
        let text = match error {
            Error::NoState(text) => text,
            Error::AfterEnd { timeline, end } => format!(
                "the requested state is after the last one of the backup, and changes may be missing. The newest \
                 point is revision {} of {}, in the timeline {timeline:016x}",
                end.revision,
                time_text(end.time)
            ),
            error => return failed(error),
        };
        let states = describe(&*self.target, &Catalog::read(&*self.target).unwrap_or_default());
        Exit::error(format!("{text}\n{states}").trim_end())
    }

    /// Builds the state in `dir`.
    pub fn replay(
        &self,
        dir: &Path,
        progress: &mut ProgressCallback<'_>,
    ) -> Result<Replayed, Exit> {
        let replayed = backup::replay(&self.request(), &(Arc::new(vfs::OsFs) as _), dir, progress);
        replayed.map_err(|error| self.explain(error))
    }

    /// Builds the state in a directory that is removed with the result, or by a signal. It has the decrypted data.
    pub async fn replay_temporarily(
        self,
        mut progress: impl FnMut(u64, u64) + Send + 'static,
    ) -> Result<(Replayed, TempDir), Exit> {
        static DIRECTORY: Mutex<Option<PathBuf>> = Mutex::new(None);
        let directory = || DIRECTORY.lock().unwrap_or_else(PoisonError::into_inner);
        Stop::clean_up_before_end(move || drop(directory().as_ref().map(std::fs::remove_dir_all)));
        let dir = tempfile::Builder::new()
            .prefix("quorate-")
            .permissions(std::fs::Permissions::from_mode(0o700))
            .tempdir();
        let dir = dir.map_err(|error| {
            Exit::error(format!("set TMPDIR to a folder with space for the store: {error}"))
        })?;
        *directory() = Some(dir.path().to_owned());
        let replay = tokio::task::spawn_blocking(move || {
            Ok((self.replay(&dir.path().join(TEMPORARY_STORE), &mut progress)?, dir))
        });
        replay.await.map_err(|error| Exit::from_error(&error))?
    }
}

/// Rejects a call that has one of `flags`.
///
/// # Errors
/// The name of the flag, followed by `reason`.
pub fn reject_flags(call: &Call, flags: &[&str], reason: &str) -> Result<(), Exit> {
    flags
        .iter()
        .find(|flag| call.is_set(flag))
        .map_or(Ok(()), |flag| Err(Exit::bad_args(format!("--{flag} {reason}"))))
}

/// Describes a state of a backup for the user.
#[must_use]
pub fn describe_state(replayed: &Replayed) -> String {
    let Replayed { position, cluster_id, .. } = replayed;
    let cluster =
        if *cluster_id == 0 { String::new() } else { format!(" (cluster {cluster_id:x})") };
    format!("revision {} of {}{cluster}", position.revision, time_text(position.time))
}
