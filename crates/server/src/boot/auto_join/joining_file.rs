//! The file `member.joining`: the cluster to which a member without data belongs, although its flags list only itself. The
//! member has requested its admission there, or a member of that cluster has called it.
//!
//! That cluster can be silent at the next start: it is down, or an interrupted admission has removed the member's old entry.
//! Without the file, the member would take that for a first start, and found an empty cluster.
//!
//! The first line has the cluster's id, and each further line a peer URL of one of its members.

use crate::data_dir::{Dirs, replace_file};
use crate::error::Fatal;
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

pub(crate) fn write(dirs: &Dirs, cluster: &Caller) -> Result<(), Fatal> {
    let path = dirs.joining();
    let data_dir = path.parent().expect("the file is in the data directory");
    dirs.history_fs.create_dir_all(data_dir).map_err(Fatal::disk(data_dir))?;
    let text = format!("{}\n{}\n", member::format_id(cluster.cluster_id), cluster.urls.join("\n"));
    replace_file(&*dirs.history_fs, &path, text.as_bytes())?;
    dirs.history_fs.sync_dir(data_dir).map_err(Fatal::disk(data_dir))
}

/// Removes the file, if it exists.
pub(crate) fn remove(dirs: &Dirs) -> Result<(), Fatal> {
    let path = dirs.joining();
    if dirs.exists(&path)? {
        dirs.history_fs.remove(&path).map_err(Fatal::disk(&path))?;
    }
    Ok(())
}

/// Rejects the creation of a cluster if the file exists.
pub(crate) fn check_absent(dirs: &Dirs) -> Result<(), Fatal> {
    read(dirs)?.map_or(Ok(()), |cluster| Err(refusal(dirs, &cluster)))
}

/// Returns the error for a member that would found a cluster beside this one.
pub(crate) fn refusal(dirs: &Dirs, cluster: &Caller) -> Fatal {
    let reason = format!(
        "this member has no data, and would create an empty cluster, but the cluster {} at {} has a member with its peer \
         URL. If the data is on a disk that is not mounted, mount it. If the data is lost, start the member with \
         --initial-cluster-state=auto, so that it joins that cluster again; or use `etcdctl member remove` and `etcdctl \
         member add`, and start it with the flags that this prints. To create an empty cluster, stop the members of that \
         one, and delete {}",
        member::format_id(cluster.cluster_id),
        cluster.urls.join(", "),
        dirs.joining().display()
    );
    Fatal::Refused { field: "initial-cluster-state", reason }
}
