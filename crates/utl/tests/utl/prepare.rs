//! The folder of `prepare`, without members.
#![allow(clippy::unwrap_used, reason = "a test may end with a panic")]

use std::process::Command;
use tempfile::TempDir;

/// A folder `c` with three members, and its copy `before`.
struct Folder(TempDir);

impl Folder {
    fn new() -> Self {
        let folder = Self(tempfile::tempdir().unwrap());
        folder
            .run("prepare a=10.0.0.1 B=db.test 3=fd00:: --backup-to /backup; cp -r c before")
            .unwrap();
        folder
    }

    fn run(&self, script: &str) -> Result<String, String> {
        let script = format!("exec 2>&1; prepare() {{ \"$0\" prepare c \"$@\"; }}; {script}");
        let output = Command::new("bash")
            .args(["-ec", &script, env!("CARGO_BIN_EXE_quorateutl")])
            .current_dir(&self.0)
            .output()
            .unwrap();
        let text = String::from_utf8(output.stdout).unwrap();
        if output.status.success() { Ok(text) } else { Err(text) }
    }

    fn prints(&self, script: &str, expected: &str) {
        let text = self.run(script).unwrap();
        assert!(text.contains(expected), "{text}");
    }
}

#[test]
fn changes_reach_their_hosts_and_any_one_host_rebuilds_the_folder() {
    let folder = Folder::new();
    folder.prints(
        "echo 'B/leader-priority: 5' >>c/cluster.yml; prepare",
        "B has changed in leader-priority",
    );
    let more = r"# mine\nleader-priority: 1\nlog-outputs:\n- stderr\na/data-dir: /mnt/x\nrecovery: recovery-1\n";
    folder.prints(&format!("rm -r c/?; printf '{more}' >>c/cluster.yml; prepare --tls-extra-names lb.test; mv c lost; cat lost/cluster.yml"), "# mine");
    for host in ["a", "B", "3"] {
        folder
            .prints(&format!("rm -rf c; mkdir c; cp -r lost/{host} c; prepare"), "complete again");
        let compare = "for file in {a,B,3}/{quorate.yml,cluster.pem,root-password} admin/token; do diff <(grep '^[^#]' c/$file | sort) <(grep '^[^#]' lost/$file | sort); done";
        folder.run(compare).unwrap();
    }
}

#[test]
fn an_unusual_path_that_the_hosts_already_have_stays_valid() {
    let folder = Folder::new();
    folder
        .run(r#"mkdir 'disk #1'; prepare --backup-to "$PWD/disk #1/a"; rmdir 'disk #1'"#)
        .unwrap();
    folder
        .prints("echo 'leader-priority: 5' >>c/cluster.yml; prepare", "changed in leader-priority");
}

#[test]
fn an_invalid_file_changes_no_host() {
    let folder = Folder::new();
    for (line, expected) in [
        ("quota-backend-byte: 1", "did you mean quota-backend-bytes"),
        ("cert-file: x", "indented below client-transport-security"),
        ("max-txn-ops: many", "max-txn-ops of type uint: write a whole number"),
        ("3/backup-interval: 1h", "from 10ms to 1m"),
        ("backup-to: gs://x", "must be a folder or s3"),
        ("backup-to: ${BACKUPS}/store", "variable that was not expanded"),
        ("config-dir: /etc/${NAME}", "variable that was not expanded"),
        ("a/audit-log: \"/log/audit # all\"", "starts no comment"),
        ("log-level: loud", "loud"),
        ("max-txn-ops:5", "line "),
        ("name: x", "must differ"),
        ("force-new-cluster: true", "only on the host"),
        ("members: a", "like m1="),
        ("quota-backend-bytes: 8", "is in bytes"),
        ("a/max-request-bytes: 10", "is in bytes"),
        ("max-txn-ops: 0", "at least 1"),
        ("grpc-keepalive-timeout: 20", "add a unit"),
        ("b/leader-priority: 1", "no member b"),
        ("a/data-dir: /mnt/a", "add --data-moved"),
        ("wal-dir: /mnt/wal", "add --data-moved"),
    ] {
        let error = folder
            .run(&format!("(cat before/cluster.yml; echo '{line}') >c/cluster.yml; prepare"))
            .unwrap_err();
        assert!(error.contains(expected), "{line}: {error}");
        folder.run("diff -r -x cluster.yml before c").unwrap();
    }
    assert!(
        folder
            .run("rm c/admin/cluster.pem; prepare")
            .unwrap_err()
            .contains("cluster.pem is missing")
    );
}

#[test]
fn the_cluster_file_can_have_plain_numbers_and_lists() {
    let lines = "auto-compaction-retention: 1\nmembers:\n- a=10.0.0.1\n- B=db.test\n- \"3=fd00::\"";
    Folder::new().prints(
        &format!("echo '{lines}' >>c/cluster.yml; prepare; cat c/B/quorate.yml"),
        "auto-compaction-retention: 1\n",
    );
}

#[test]
fn a_misspelled_key_is_rejected_in_each_file_also_with_a_list_of_members() {
    for edit in [
        "echo $key: 1 >>c/cluster.yml",
        "echo $key: 1 >>c/a/quorate.yml",
        "echo $key: 1 >>c/a/quorate.yml; rm c/cluster.yml",
    ] {
        // A member itself rejects a misspelled protection.
        for (key, expected) in
            [("max-txn-op", "unknown key max-txn-op"), ("backup-too", "backup-too has no effect")]
        {
            let script = format!("key={key}; {edit}; prepare a=10.0.0.1 B=db.test 3=fd00::");
            let error = Folder::new().run(&script).unwrap_err();
            assert!(error.contains(expected), "{edit}: {error}");
        }
    }
}

#[test]
fn data_can_be_moved_and_a_member_with_its_own_settings_removed() {
    let folder = Folder::new();
    folder.prints("echo a/data-dir: /mnt/a >>c/cluster.yml; prepare --data-moved", "move the data");
    folder.prints("prepare B=db.test 3=fd00::; rm -r c/a; prepare", "no member a");
}

#[test]
fn no_edit_is_dropped() {
    let folder = Folder::new();
    folder.prints(
        r"(printf '\xef\xbb\xbf'; sed 's/$/\r/' before/cluster.yml) >c/cluster.yml; prepare",
        "No host has changed",
    );
    let error = folder
        .run("echo export OWN=1 >>c/admin/env; echo max-txn-ops: 9 >>c/a/quorate.yml; prepare")
        .unwrap_err();
    assert!(error.contains("differs in max-txn-ops"), "{error}");
    folder.prints("prepare a=10.0.0.1 B=db.test d=10.0.0.4 --data-dir /other", "stays as it is");
    folder.run("grep max-txn c/a/*.yml; grep OWN c/admin/env; grep /backup c/d/*.yml; grep /other/d c/d/*.yml; grep /var/lib c/B/*.yml").unwrap();
}

#[test]
fn a_folder_without_the_cluster_file_keeps_the_edits_of_its_hosts() {
    let folder = Folder::new();
    folder.run("rm c/cluster.yml; sed -i '1d; /stay-rem/d; /wait-for/d; /^auto-compaction/d; $a max-txn-ops: 9' c/*/*.yml; echo leader-priority: 1 >>c/a/quorate.yml").unwrap();
    let printed = folder.run("prepare a=10.0.0.1 B=db.test d=10.0.0.4").unwrap();
    assert!(
        printed.contains("a has changed in initial-cluster, stay-removed, wait-for-restore.\n"),
        "{printed}"
    );
    assert_eq!(
        folder
            .run("grep -E '^(max-txn|leader-|auto-comp)' c/[ad]/*.yml | cut -d : -f 1,2")
            .unwrap(),
        "c/a/quorate.yml:max-txn-ops\nc/a/quorate.yml:leader-priority\nc/d/quorate.yml:max-txn-ops\n"
    );
}

#[test]
fn a_new_cluster_creates_the_key_of_its_backup_and_never_replaces_it() {
    let folder = Folder::new();
    folder
        .prints("prepare --backup-key-file key; grep -f c/a/backup.pub key", "# public key: age1");
    folder.prints(
        "cp key saved; prepare --backup-key-file key; cmp key saved",
        "No host has changed",
    );
    let error = folder.run("prepare --backup-key-file mistyped").unwrap_err();
    assert!(error.contains("the backup has another key"), "{error}");
    folder.run("test ! -e mistyped; ! grep -r AGE-SECRET c").unwrap();
    // The folder is lost, and the key is not.
    folder.run("mv c lost; prepare a=10.0.0.1 --backup-to /b --backup-key-file key; cmp {c,lost}/a/backup.pub").unwrap();
}

#[test]
fn an_old_cluster_file_does_not_undo_a_recovery() {
    let folder = Folder::new();
    folder.prints(
        "rm -r c/?; echo recovery: r >>c/cluster.yml; prepare; touch c/a/r.db; prepare",
        "belong to a recovery",
    );
    assert!(folder.run("cp before/cluster.yml c; prepare").unwrap_err().contains("other data"));
    folder.prints("rm c/cluster.yml; prepare; cat c/cluster.yml", "recovery: \"r\"");
}

#[test]
fn a_backup_loses_its_encryption_only_on_request() {
    let folder = Folder::new();
    folder
        .run("echo age1h03qyvc5uz83zuvfemfv7jssd0gpnhwcgxw6aj2n80u8qv4euvjsl2hx4r >key.pub; prepare --backup-public-key-file key.pub; cp -r c encrypted")
        .unwrap();
    let error = folder.run("cp before/cluster.yml c; prepare").unwrap_err();
    assert!(error.contains("--unencrypted-backup"), "{error}");
    folder.run("diff -r -x cluster.yml encrypted c").unwrap();
    folder.prints("prepare --unencrypted-backup", "a has changed in backup-public-key-file");
    folder.prints("prepare", "No host has changed");
}

#[test]
fn printed_paths_are_words_of_a_shell() {
    let folder = Folder::new();
    folder.prints("\"$0\" prepare -- '-a b' a=10.0.0.1", "deploy './-a b'");
    folder.prints(
        "\"$0\" cluster-key proxy c/admin/cluster.pem proxy.test --out 'a b'",
        "--cacert='a b/ca.crt' ",
    );
}
