//! `snapshot restore`. `server::offline` does the work.

use crate::database::{error_exit, system_call_error};
use crate::log::{log, quoted};
use cli::{Call, Exit, path};
use member::InitialCluster;
use server::Layout;
use server::offline::{
    Progress, ProgressFilter, Restore, RestoredMember, clean_up_on_signals, default_bump,
    has_raised_revision, restore as restore_member, restore_margin,
};

/// Returns a callback that logs the progress of a long operation. [`ProgressFilter`] selects the
/// lines: at most one every two seconds, and one at the end of each step whose progress was logged before.
pub(crate) fn progress_logger(call: &mut Call) -> impl FnMut(Progress) + '_ {
    let mut filter = ProgressFilter::default();
    move |progress| {
        if filter.is_due(&progress) {
            let Progress { step, done, total } = progress;
            let mib = |bytes: u64| (bytes >> 20).to_string();
            log(call, "info", step, &[("done-mib", mib(done)), ("total-mib", mib(total))]);
        }
    }
}

pub(crate) fn restore(call: &mut Call) -> Result<(), Exit> {
    let [snapshot] = &call.args[..] else {
        return Err(Exit::bad_args("snapshot restore requires exactly one argument"));
    };
    let snapshot = path(snapshot);
    if let Some(warning) = skipped_restore_warning(call) {
        log(call, "warn", &warning, &[]);
        return Ok(());
    }
    let opened = std::fs::metadata(&snapshot).and_then(|metadata| match metadata.is_file() {
        true => std::fs::File::open(&snapshot).map(drop),
        // Opening a named pipe would block until a writer opens it.
        false => Ok(()),
    });
    opened.map_err(|error| system_call_error("open", &snapshot, &error))?;
    let bump = match chosen_bump(call) {
        Some(bump) if (bump > 0) != call.switch("mark-compacted") => {
            // Compat: etcd's text. It misnames `--bump-revision`, and is the same whichever of the two flags is missing.
            return Err(Exit::bad_args("--mark-compacted required if --revision-bump > 0"));
        }
        Some(bump) => bump,
        // Compat: the result must equal etcd's, because a script can restore some hosts with etcd's own tool.
        None if cli::command::is_etcd_program(call.program) => 0,
        None => default_bump(&snapshot),
    };
    let name = call.text("name").to_owned();
    let cluster = call.text("initial-cluster").to_owned();
    let urls = call.text("initial-advertise-peer-urls").to_owned();
    let data_dir = data_dir(call);
    let wal_dir = match call.text("wal-dir") {
        "" => None,
        dir => Some(dir.to_owned()),
    };
    let paths =
        [
            ("path", quoted(snapshot.to_string_lossy())),
            (
                "wal-dir",
                quoted(wal_dir.clone().unwrap_or_else(|| {
                    Layout::new(data_dir.as_ref(), None).wal.display().to_string()
                })),
            ),
            ("data-dir", quoted(&data_dir)),
        ];
    log(call, "info", "restoring snapshot", &paths);
    clean_up_on_signals().map_err(|error| error_exit(&error))?;
    let request = Restore {
        snapshot: &snapshot,
        data_dir: data_dir.into(),
        wal_dir: wal_dir.map(Into::into),
        name,
        initial_cluster: &cluster,
        initial_cluster_token: call.text("initial-cluster-token").to_owned(),
        initial_advertise_peer_urls: &urls,
        skip_hash_check: call.switch("skip-hash-check"),
        bump_revision: bump,
        keeps_revision: keeps_revision(call),
    };
    let restored = restore_member(&request, &mut progress_logger(call));
    let RestoredMember { member_id, revision, .. } =
        restored.map_err(|error| error_exit(&error))?;
    for (name, urls) in members(&cluster) {
        let fields = [("added-peer-name", quoted(name)), ("added-peer-peer-urls", quoted(urls))];
        log(call, "info", "added member", &fields);
    }
    let is_unchanged = bump == 0 && !has_raised_revision(&snapshot);
    if let Some(warning) = revision_warning(call, revision, is_unchanged) {
        log(call, "warn", warning, &[]);
    }
    let results = [("local-member-id", quoted(member_id)), ("revision", revision.to_string())];
    log(call, "info", "restored snapshot", &[&paths[..], &results].concat());
    Ok(())
}

/// Returns the value of `--bump-revision`, or `None` if neither it nor `--mark-compacted` is set.
#[must_use]
pub fn chosen_bump(call: &Call) -> Option<u64> {
    (call.is_set("bump-revision") || call.is_set("mark-compacted"))
        .then(|| call.number("bump-revision").cast_unsigned())
}

fn data_dir(call: &Call) -> String {
    match call.text("data-dir") {
        "" => format!("{}.etcd", call.text("name")),
        dir => dir.to_owned(),
    }
}

/// Returns the warning to print if `--skip-if-exists` applies. An interrupted restore leaves no `member` directory.
#[must_use]
pub fn skipped_restore_warning(call: &Call) -> Option<String> {
    let dir = data_dir(call);
    let exists = Layout::new(dir.as_ref(), None).snap.exists();
    (call.switch("skip-if-exists") && exists)
        .then(|| format!("nothing was restored, because {dir} already has a member's data"))
}

/// Returns true if `--bump-revision 0` asks for the revision of the file, also after the start.
#[must_use]
pub fn keeps_revision(call: &Call) -> bool {
    call.is_set("bump-revision") && chosen_bump(call) == Some(0)
}

/// Returns the warning of a restore after which revisions can repeat. `revision` is that of the restored directory, and
/// `is_unchanged` is true if it was also the cluster's.
#[must_use]
pub fn revision_warning(call: &Call, revision: i64, is_unchanged: bool) -> Option<&'static str> {
    if keeps_revision(call) && is_unchanged {
        return Some(
            "clients that resume a watch from before the restore can miss changes: restart them, or restore without \
             --bump-revision 0",
        );
    }

    let has_small_margin = chosen_bump(call).is_none() && restore_margin(revision) == 1;
    (is_unchanged || has_small_margin).then_some(
        "Quorate raises the revision when it starts on this directory, but etcd does not, so its watchers can miss \
         changes: for etcd, restore with --mark-compacted, and a --bump-revision that passes all revisions that clients \
         have seen (docs/backups.md)",
    )
}

/// Returns the name and the peer URLs of each member in a valid `--initial-cluster`.
fn members(initial_cluster: &str) -> Vec<(String, String)> {
    let cluster = InitialCluster::parse(initial_cluster).unwrap_or_default();
    cluster.urls.into_iter().map(|(name, urls)| (name, urls.join(","))).collect()
}

#[cfg(test)]
mod tests {
    use super::members;

    #[test]
    fn each_member_is_listed_once() {
        let expected = [("a", "http://h:1,http://h:3"), ("b", "http://h:2")]
            .map(|(name, urls)| (name.to_owned(), urls.to_owned()));
        assert_eq!(members("a=http://h:1,b=http://h:2,a=http://h:3,"), expected);
    }
}
