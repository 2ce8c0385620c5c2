//! The stream in which a member sends its store.

use apply::stream::Head;
use std::path::Path;
use std::sync::Arc;
use vfs::MemFs;

/// Imports the input with a correct checksum. An accepted stream must leave a store that opens.
pub(crate) fn run(input: &[u8]) {
    let stream = [input, &crc32c::crc32c(input).to_le_bytes()].concat();
    let (mut rest, disk) = (&stream[..], MemFs::new());
    let open =
        || backend::open(Arc::new(disk.clone()), Path::new("/store"), backend::Options::default());
    if let Ok(head) = Head::read(&mut rest)
        && head.import(&mut rest, open().expect("the disk is empty")).is_ok()
    {
        assert_eq!(open().expect("the store was accepted").store.consistent_index(), head.index);
    }
}
