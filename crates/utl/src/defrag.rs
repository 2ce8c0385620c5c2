//! `defrag`: writes the database of a stopped member again, without unused space.

use crate::database::{
    Access, check_exists, error_exit, etcd_database_path, is_quorate_dir, open_file,
    retry_while_locked, with_remedy,
};
use crate::log::{log, quoted};
use crate::restore::progress_logger;
use cli::{Call, Exit, path};
use server::offline::clean_up_on_signals;
use std::path::Path;

pub(crate) fn defrag(call: &mut Call) -> Result<(), Exit> {
    let data_dir = call.text("data-dir").to_owned();
    let done = rewrite(call, &data_dir);
    let add_context = |exit: Exit| {
        exit.map_text(|why| format!("Failed to defragment etcd data[{data_dir}] ({why})"))
    };
    done.map_err(add_context)
}

/// Defragments the store in a data directory of Quorate, or the database file in a data directory of etcd.
fn rewrite(call: &mut Call, data_dir: &str) -> Result<(), Exit> {
    let data_dir = path(data_dir.as_bytes());
    if is_quorate_dir(&data_dir) {
        let timeout = call.duration("timeout");
        let mut log_progress = progress_logger(call);
        // If a server has locked the directory, retry until it releases the lock or `timeout` expires.
        let sizes = retry_while_locked(timeout, || {
            server::offline::defragment(&data_dir, &mut log_progress)
        });
        drop(log_progress);
        let (before, after) = sizes.map_err(|error| error_exit(&error))?;
        log_finished(call, &data_dir, before, after);
        return Ok(());
    }
    let db = etcd_database_path(&data_dir);
    check_exists(&db)?;
    clean_up_on_signals().map_err(|error| error_exit(&error))?;
    let mut reader =
        open_file(call, &db, Access::Replace).map_err(|error| with_remedy(&db, error))?;
    let before = std::fs::metadata(&db).map_or(0, |metadata| metadata.len());
    let used = reader.used_bytes();
    let written =
        server::offline::replace_database(&db, &mut reader, used, &mut progress_logger(call));
    written.map_err(|error| error_exit(&error))?;
    let after = std::fs::metadata(&db).map_or(0, |metadata| metadata.len());
    log_finished(call, &db, before, after);
    Ok(())
}

/// Logs the result. `before` and `after` are the sizes of the database in bytes.
fn log_finished(call: &mut Call, path: &Path, before: u64, after: u64) {
    let fields = [
        ("path", quoted(path.to_string_lossy())),
        ("current-db-size-bytes-diff", (i128::from(after) - i128::from(before)).to_string()),
        ("current-db-size-bytes", after.to_string()),
    ];
    log(call, "info", "finished defragmenting directory", &fields);
}
