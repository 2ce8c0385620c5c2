//! `migrate`: changes the storage version of an etcd data directory.
//!
//! The *storage version* is the etcd version for which the directory is prepared. Since etcd 3.6, the key
//! `storageVersion` in the bucket `meta` of the database contains it. `migrate` rewrites the database with the key set
//! to the target version, or without the key if the target is 3.5.
//!
//! Source: etcd `etcdutl/etcdutl/migrate_command.go`, `server/storage/schema/schema.go`.

use crate::database::{
    Access, check_exists, database_error, error_exit, etcd_database_path, is_quorate_dir,
    open_file, with_remedy,
};
use crate::log::{log, quoted};
use crate::restore::progress_logger;
use bolt::{ItemCallback, Reader, Source};
use cli::{Call, Exit, path};
use server::Layout;
use server::offline::{Version, clean_up_on_signals, first_release};
use std::collections::BTreeMap;
use std::fs::File;
use std::path::Path;
use vfs::OsFs;

const VERSION_KEY: &[u8] = b"storageVersion";
const V3_5: Version = Version { major: 3, minor: 5, patch: 0 };
const V3_6: Version = Version { major: 3, minor: 6, patch: 0 };
const NEWEST: Version = member::SERVER_VERSION;

pub(crate) fn migrate(call: &mut Call) -> Result<(), Exit> {
    let target = parse_target(call.text("target-version")).map_err(Exit::bad_args)?;
    let data_dir = path(call.text("data-dir").as_bytes());
    if is_quorate_dir(&data_dir) {
        let text = "this is a data directory of quorate, which all versions of quorate can use. To create \
                    one for etcd, run `quorate export --to-version`";
        return Err(Exit::error(text));
    }
    let db = etcd_database_path(&data_dir);
    check_exists(&db)?;
    let mut reader =
        open_file(call, &db, Access::Replace).map_err(|error| with_remedy(&db, error))?;
    let current = stored_version(&mut reader);
    let current = current.map_err(|error| with_remedy(&db, database_error(&db, &error)))?;
    let Some(current) = current else {
        // Compat: etcdutl's text. Despite "and older", this error means that the directory is older than 3.5.
        log(
            call,
            "error",
            "failed to detect storage version. Please make sure you are using data dir from etcd v3.5 \
             and older",
            &[],
        );
        return Err(Exit::error("missing term information"));
    };
    if current == target {
        let version = quoted(major_minor_text(target));
        log(call, "info", "storage version up-to-date", &[("storage-version", version)]);
        return Ok(());
    }
    let is_forced = match check(&data_dir, current, target) {
        Ok(()) => false,
        Err(exit) if !call.switch("force") => return Err(exit),
        Err(exit) => {
            let fields = [("error", quoted(exit.text))];
            log(call, "info", "normal migrate failed, trying with force", &fields);
            true
        }
    };
    clean_up_on_signals().map_err(|error| error_exit(&error))?;
    let used_bytes = reader.used_bytes();
    let mut source = WithVersion { reader, version: (target >= V3_6).then_some(target) };
    let written =
        server::offline::replace_database(&db, &mut source, used_bytes, &mut progress_logger(call));
    written.map_err(|error| error_exit(&error))?;
    let forced_fields = [("storage-version", quoted(major_minor_text(target)))];
    match is_forced {
        false => {
            let fields = [("new-storage-version", quoted(target.to_string()))];
            log(call, "info", "updated storage version", &fields);
        }
        true if target < V3_6 => log(call, "warn", "forcefully cleared storage version", &[]),
        true => log(call, "warn", "forcefully set storage version", &forced_fields),
    }
    Ok(())
}

fn major_minor_text(version: Version) -> String {
    format!("{}.{}", version.major, version.minor)
}

/// Parses a version such as `3.6`.
fn parse_target(word: &str) -> Result<Version, String> {
    let (major, minor) = match word.split_once('.') {
        Some((major, minor)) if !minor.contains('.') => (major, minor),
        _ => {
            let word = go::quote(word);
            return Err(format!("wrong target version format, expected \"X.Y\", got {word}"));
        }
    };
    let number = |part: &str| {
        let number = go::parse_uint(part, 10);
        number.map_err(|why| {
            // Compat: etcdutl parses a signed number, and its error contains the function's name.
            let why = go::error_text(&why).replace("ParseUint", "ParseInt");
            format!("failed to parse target version: {why}")
        })
    };
    let target = Version { major: number(major)?, minor: number(minor)?, patch: 0 };
    if target < V3_5 {
        let target = major_minor_text(target);
        return Err(format!("target version \"{target}\" not supported. Minimal \"3.5\""));
    }
    Ok(target)
}

/// Returns the storage version of a database, or `None` if the database has neither a version nor a term, as before
/// etcd 3.5.
fn stored_version(reader: &mut Reader<File>) -> bolt::Result<Option<Version>> {
    // etcd 3.5 stores the term, but no version.
    let (mut version, mut has_term) = (None, false);
    reader.visit(b"meta", &mut |key, value| {
        has_term |= key == b"term" && value.iter().any(|byte| *byte != 0);
        if key == VERSION_KEY {
            version = Version::parse(&String::from_utf8_lossy(value)).ok();
        }
        Ok(())
    })?;
    Ok(version.or(has_term.then_some(V3_5)).map(Version::major_minor))
}

/// Checks that the data can be migrated to `target`. The major version must stay the same, and `target` must not be
/// newer than `NEWEST`. For a downgrade, `target` must know all fields of the log entries after the last snapshot.
fn check(data_dir: &Path, current: Version, target: Version) -> Result<(), Exit> {
    let wal_dir = Layout::new(data_dir, None).wal;
    let wal_error =
        |error: wal::Error| error_exit(&error).map_text(|why| format!("failed to read wal: {why}"));
    let last_snapshot = wal::valid_snapshot_entries(&OsFs, &wal_dir).map_err(wal_error)?.pop();
    let contents = wal::internal::read_all(&OsFs, &wal_dir, &last_snapshot.unwrap_or_default())
        .map_err(wal_error)?;
    if current.major != target.major {
        let why = "changing major storage version is not supported";
        return Err(Exit::error(format!("cannot create migration plan: {why}")));
    }
    if target > NEWEST {
        let next = Version { minor: NEWEST.minor + 1, ..NEWEST.major_minor() };
        let why = format!("version \"{next}\" is not supported");
        return Err(Exit::error(format!("cannot create migration plan: {why}")));
    }
    // Each entry requires the first release of etcd that knows all its fields.
    let min_etcd_version = contents.entries.iter().filter_map(first_release).max();
    if let Some(needed) = min_etcd_version.filter(|needed| target < current && target < *needed) {
        return Err(Exit::error(format!(
            "cannot downgrade storage, WAL contains newer entries, as the target version ({target}) is \
             lower than the version ({needed}) detected from WAL logs"
        )));
    }
    Ok(())
}

/// A source for the rewritten database. It yields the content of `reader`, with the storage version replaced.
struct WithVersion {
    reader: Reader<File>,
    /// The new storage version, or `None` to remove the key.
    version: Option<Version>,
}

impl Source for WithVersion {
    fn buckets(&mut self) -> bolt::Result<Vec<Vec<u8>>> {
        Source::buckets(&mut self.reader)
    }

    fn visit(&mut self, bucket: &[u8], emit: &mut ItemCallback<'_>) -> bolt::Result<()> {
        if bucket != b"meta" {
            return self.reader.visit(bucket, emit);
        }
        let mut items = BTreeMap::new();
        self.reader.visit(bucket, &mut |key, value| {
            items.insert(key.to_vec(), value.to_vec());
            Ok(())
        })?;
        match self.version {
            Some(version) => items.insert(VERSION_KEY.to_vec(), version.to_string().into_bytes()),
            None => items.remove(VERSION_KEY),
        };
        items.iter().try_for_each(|(key, value)| emit(key, value))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_are_parsed_like_in_etcdutl() {
        assert_eq!(parse_target("3.6"), Ok(V3_6));
        let error_of = |word| parse_target(word).expect_err("the version is rejected");
        assert_eq!(error_of("3"), r#"wrong target version format, expected "X.Y", got "3""#);
        assert_eq!(
            error_of("3.6.0"),
            r#"wrong target version format, expected "X.Y", got "3.6.0""#
        );
        let want =
            r#"failed to parse target version: strconv.ParseInt: parsing "a": invalid syntax"#;
        assert_eq!(error_of("3.a"), want);
        assert_eq!(error_of("3.4"), r#"target version "3.4" not supported. Minimal "3.5""#);
    }
}
