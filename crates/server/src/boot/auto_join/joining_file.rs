//! The file `member.joining`: the cluster from which a member that lists only itself has requested its admission.
//!
//! An admission first removes the member's old entry. If it is then interrupted, the cluster neither lists this member nor
//! connects to it. Without the file, the member would take that for a first start, and found an empty cluster.
//!
//! The first line has the cluster's id, and each further line a peer URL of one of its members.

use crate::Fatal;
use crate::data_dir::{Dirs, replace_file};
use crate::membership::callers::Caller;

/// Returns the saved cluster. A damaged file yields one that never replies, so it still prevents a new cluster.
pub(crate) fn read(dirs: &Dirs) -> Result<Option<Caller>, Fatal> {
    let path = dirs.joining();
    let bytes = match dirs.history_fs.read(&path) {
        Err(error) if error.is_not_found() => return Ok(None),
        bytes => bytes.map_err(Fatal::disk(&path))?,
    };
    let text = String::from_utf8_lossy(&bytes);
    let mut lines = text.lines();
    let cluster_id = lines.next().and_then(member::parse_id).unwrap_or_default();
    Ok(Some(Caller { cluster_id, urls: lines.map(str::to_owned).collect() }))
}

pub(super) fn write(dirs: &Dirs, cluster: &Caller) -> Result<(), Fatal> {
    let path = dirs.joining();
    let data_dir = path.parent().expect("the file is in the data directory");
    dirs.history_fs.create_dir_all(data_dir).map_err(Fatal::disk(data_dir))?;
    let text = format!("{}\n{}\n", member::format_id(cluster.cluster_id), cluster.urls.join("\n"));
    replace_file(&*dirs.history_fs, &path, text.as_bytes())?;
    dirs.history_fs.sync_dir(data_dir).map_err(Fatal::disk(data_dir))
}

pub(crate) fn remove(dirs: &Dirs) -> Result<(), Fatal> {
    dirs.history_fs.remove(&dirs.joining()).map_err(Fatal::disk(&dirs.joining()))
}
