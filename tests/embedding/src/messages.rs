//! Messages with all of their fields in commit ba121e15.

use quorate::client::pb::{UndoRequest, UndoResponse};

pub fn run() {
    let (key, range_end) = Default::default();
    let request = UndoRequest { key, range_end, revision: 0, dry_run: false, unchanged_since: 0 };
    let response = UndoResponse { header: None, changes: Vec::new(), puts: 0, deletes: 0 };
    assert_eq!((request, response), Default::default());
}
