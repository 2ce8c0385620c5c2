//! Continuous backups on the command line: `quorate backup`, and the flags that select a state.

use crate::commands::times::{time_flag, time_text};
use crate::progress::Progress;
use crate::{Call, Command, Exit, Flag, path, size};
use backup::{Catalog, Error, Goal, PrivateKey, ProgressCallback, Replayed, Request, Target};
use cli::stop::Stop;
use std::io::Write as _;
use std::os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use tempfile::TempDir;

pub const FROM: Flag = Flag::text("from", "continuous backup: a folder or s3://bucket/prefix");
pub const TIMELINE: Flag = Flag::text("timeline", "history to use, if the backup has several");
pub const PRIVATE_KEY_FILE: Flag = Flag::text("private-key-file", "key of an encrypted backup");

pub static BACKUP: Command = Command::group(
    "backup",
    "Lists and checks continuous backups",
    &[
        &Command::leaf(list, "list", "<backup>", "Prints the times and revisions that can be restored")
            .examples(&["backup list s3://backups/prod # the value of the members' --backup-to"])
            .takes_one_argument(),
        &Command::leaf(verify, "verify", "<backup>", "Names all damaged, missing and foreign objects")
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

fn open_argument(call: &Call) -> Result<Arc<dyn Target>, Exit> {
    backup::open(&String::from_utf8_lossy(&call.args[0])).map_err(failed)
}

fn list(call: &mut Call) -> Result<(), Exit> {
    match describe(&Catalog::read(&*open_argument(call)?).map_err(failed)?) {
        text if text.is_empty() => Err(Exit::error("there is no backup at this location")),
        text => call.io.print(text),
    }
}

fn describe(catalog: &Catalog) -> String {
    let gap = |from, to, reason: &str| {
        format!("  gap         {}  to  {}  {reason}\n", time_text(from), time_text(to))
    };
    let (mut text, mut covered_to) = (String::new(), None);
    for timeline in catalog.timelines() {
        text += &format!("timeline {:016x}, in the folder {}\n", timeline.id, timeline.folder());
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
    let (catalog, problems) =
        backup::verify(&*open_argument(call)?, &mut terminal_progress()).map_err(failed)?;
    if problems.is_empty() {
        return call.io.print(format!(
            "{}All objects are intact ({}).\n",
            describe(&catalog),
            size(catalog.total_bytes().cast_signed())
        ));
    }
    call.io.print(problems.join("\n") + "\n")?;
    Err(Exit::error(
        "the backup has problems. Move damaged objects away: `list` then shows the remaining states, and the cluster uploads a base if it needs one",
    ))
}

fn keygen(call: &mut Call) -> Result<(), Exit> {
    let ((public, private), path) = (backup::generate_keys().map_err(failed)?, path(&call.args[0]));
    let file = std::fs::OpenOptions::new().write(true).create_new(true).mode(0o600).open(&path);
    file.and_then(|mut file| {
        writeln!(file, "# public key: {public}\n{private}").and_then(|()| file.sync_all())
    })
    .map_err(|error| {
        Exit::error(format!("cannot create {}: {}", path.display(), go::io_error_text(&error)))
    })?;
    call.io.print(public + "\n")
}

pub(crate) fn terminal_progress() -> impl FnMut(u64, u64) {
    let mut line = Progress::new();
    move |done, total| {
        line.show(|| format!("reading the backup: {} of {} MiB", done >> 20, total >> 20))
    }
}

/// A state in a backup.
pub struct Selection {
    target: Arc<dyn Target>,
    keys: Vec<PrivateKey>,
    pub goal: Goal,
    pub timeline: Option<u64>,
}

impl Selection {
    /// Returns `None` without `--from`. `time` and `revision` are names of flags.
    pub fn from_flags(call: &Call, time: &str, revision: &str) -> Result<Option<Self>, Exit> {
        let Some(location) = call.optional_text(FROM.name)? else {
            return reject_flags(call, &[TIMELINE.name, PRIVATE_KEY_FILE.name], "requires --from")
                .map(|()| None);
        };
        let goal = if call.is_set(time) {
            reject_flags(call, &[revision], &format!("cannot be combined with --{time}"))?;
            Goal::Time(time_flag(call, time)?.timestamp_millis())
        } else if call.is_set(revision) {
            Goal::Revision(call.number(revision))
        } else {
            Goal::Newest
        };
        let timeline = call
            .optional_text(TIMELINE.name)?
            .map(|id| u64::from_str_radix(id.trim_end_matches(','), 16))
            .transpose();
        let keys = call
            .optional_text(PRIVATE_KEY_FILE.name)?
            .map(|path| PrivateKey::read(path.as_ref()))
            .transpose();
        Ok(Some(Self {
            target: backup::open(location)
                .map_err(|error| Exit::bad_flag_value(format!("--from: {error}")))?,
            keys: keys.map_err(failed)?.unwrap_or_default(),
            goal,
            timeline: timeline.map_err(|_| {
                Exit::bad_flag_value("--timeline must be an id from `quorate backup list`")
            })?,
        }))
    }

    /// Builds the state in `dir`. If the backup does not have it, the error lists the states that it has.
    pub fn replay(
        &self,
        dir: &Path,
        progress: &mut ProgressCallback<'_>,
    ) -> Result<Replayed, Exit> {
        let request = Request {
            target: &*self.target,
            goal: self.goal,
            timeline: self.timeline,
            keys: &self.keys,
        };
        backup::replay(&request, &(Arc::new(vfs::OsFs) as _), dir, progress).map_err(|error| {
            match error {
                Error::NoState(text) => Exit::error(
                    format!(
                        "{text}\n{}",
                        describe(&Catalog::read(request.target).unwrap_or_default())
                    )
                    .trim_end(),
                ),
                error => failed(error),
            }
        })
    }

    /// Builds the state in a directory that is removed with the result, or by a signal. It has the decrypted data.
    pub async fn replay_temporarily(
        self,
        mut progress: impl FnMut(u64, u64) + Send + 'static,
    ) -> Result<(Replayed, TempDir), Exit> {
        static DIRECTORY: OnceLock<PathBuf> = OnceLock::new();
        Stop::clean_up_before_end(|| drop(DIRECTORY.get().map(std::fs::remove_dir_all)));
        let dir = tempfile::Builder::new()
            .prefix("quorate-")
            .permissions(std::fs::Permissions::from_mode(0o700))
            .tempdir();
        let dir = dir.map_err(|error| {
            Exit::error(format!("set TMPDIR to a folder with space for the store: {error}"))
        })?;
        DIRECTORY.get_or_init(|| dir.path().to_owned());
        let replay = tokio::task::spawn_blocking(move || {
            Ok((self.replay(&dir.path().join("store"), &mut progress)?, dir))
        });
        replay.await.map_err(|error| Exit::from_error(&error))?
    }
}

pub fn reject_flags(call: &Call, flags: &[&str], reason: &str) -> Result<(), Exit> {
    flags
        .iter()
        .find(|flag| call.is_set(flag))
        .map_or(Ok(()), |flag| Err(Exit::bad_args(format!("--{flag} {reason}"))))
}

#[must_use]
pub fn describe_state(replayed: &Replayed) -> String {
    format!("revision {} of {}", replayed.position.revision, time_text(replayed.position.time))
}
