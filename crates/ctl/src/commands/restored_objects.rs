//! Warnings about restored objects that Kubernetes would delete again, or may be unable to decrypt.

use super::key_note::KeyNote;
use crate::io::Io;
use crate::key_text::key_text;
use crate::values::{encryption_key, is_terminating};
use std::collections::BTreeMap;

#[derive(Debug, Default)]
pub(super) struct RestoredObjects {
    terminating: KeyNote,
    /// The name of each encryption key, and the key of its first object.
    encrypted: BTreeMap<String, String>,
}

impl RestoredObjects {
    /// Returns true if [`add`](Self::add) would add a warning for this value.
    pub(super) fn would_add(&self, value: &[u8]) -> bool {
        encryption_key(value)
            .map_or_else(|| is_terminating(value), |name| !self.encrypted.contains_key(&name))
    }

    pub(super) fn add(&mut self, key: &[u8], value: &[u8]) {
        if let Some(name) = encryption_key(value) {
            self.encrypted.entry(name).or_insert_with(|| key_text(key));
        } else if is_terminating(value) {
            self.terminating.add(key);
        }
    }

    pub(super) fn print(&self, io: &mut Io) {
        self.terminating.print(
            io,
            "Kubernetes will delete these objects again, because they have a deletionTimestamp. Restore an earlier revision",
        );
        for (name, example) in &self.encrypted {
            io.print_error(&format!(
                "Warning: objects such as {example} are encrypted with the key {name}. Check that the API servers still have \
                 this key in their EncryptionConfiguration: without it, every list of such objects fails"
            ));
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::testing::TestServer;
    use api::quoratepb::{KeyEntry, UndoResponse};
    use fake_server::Outcome;

    const RETIRED: &str = "k8s:enc:aescbc:v1:retired:...";

    /// Returns the names of the encryption keys in the warnings of a command.
    fn warnings(test_server: &TestServer, line: &str, input: &str) -> Vec<String> {
        let result = test_server.run(&Vec::from_iter(line.split(' ')), input);
        assert_eq!(result.code, 0, "{line}: {result:?}");
        let name =
            |line: &str| Some(line.split_once("with the key ")?.1.split_once(". ")?.0.to_owned());
        result.errors.lines().map(|line| name(line).unwrap_or_else(|| line.to_owned())).collect()
    }

    #[test]
    fn each_encryption_key_of_a_restore_is_named_once() {
        let test_server = TestServer::start();
        let server = &test_server.server;
        let kms = "k8s:enc:kms:v2:vault:\x0a\x01x\x12\x02v7";
        for (key, value) in
            [("a", RETIRED), ("b", RETIRED), ("c", kms), ("d", "k8s:enc:aesgcm:v1:kept:")]
        {
            server.put(key, value);
        }
        let export = test_server.succeed(&["export"], "");
        for key in ["a", "b", "c"] {
            server.put(key, "k8s:enc:aescbc:v1:present:...");
        }
        let names = [r#""retired" of aescbc"#, r#""v7" of the KMS "vault""#];
        // The response lists only the first of three changes.
        let changes = vec![KeyEntry { key: "a".into(), ..KeyEntry::default() }];
        let response = UndoResponse { changes, puts: 3, ..UndoResponse::default() };
        for flags in ["", " --dry-run"] {
            server.queue_outcome("Undo", Outcome::message(&response));
            let line = format!("undo  --prefix --revision=5{flags}");
            assert_eq!(warnings(&test_server, &line, ""), names, "{line}");
        }
        assert_eq!(warnings(&test_server, "import --skip-equal --dry-run", &export), names);
        assert_eq!(warnings(&test_server, "revert a", ""), names[..1]);
        assert_eq!(warnings(&test_server, "import", &export).len(), 3);
    }

    #[test]
    fn an_object_that_is_encrypted_for_its_name_keeps_that_name() {
        for (provider, is_bound) in [("aescbc:v1", false), ("aesgcm:v1", true), ("kms:v2", true)] {
            let test_server = TestServer::start();
            test_server.server.put("/one/a", "plain");
            test_server.server.put("/one/b", &format!("k8s:enc:{provider}:key:..."));
            let export = test_server.succeed(&["export"], "");
            let import = |prefix| {
                test_server.run(&["import", "--prefix=/one/", "--dest-prefix", prefix], &export)
            };
            assert_eq!(import("/one/").code, 0, "{provider}");
            let renamed = import("/two/");
            assert_eq!(renamed.errors.contains("line 2: Kubernetes has"), is_bound, "{renamed:?}");
            let copies = test_server.succeed(&["get", "/two/", "--prefix"], "");
            assert_eq!(copies.is_empty(), is_bound, "{provider}");
        }
    }

    #[test]
    fn an_undo_reports_that_it_could_not_check_the_objects() {
        let test_server = TestServer::start();
        let changes = vec![KeyEntry { key: "a".into(), ..KeyEntry::default() }];
        let response = UndoResponse { changes, puts: 1, ..UndoResponse::default() };
        test_server.server.queue_outcome("Undo", Outcome::message(&response));
        let notes = warnings(&test_server, "undo a --prefix --revision=5", "");
        assert!(notes[0].contains("could not check"), "{notes:?}");
    }
}
