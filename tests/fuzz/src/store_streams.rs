//! The stream in which a member sends its store.

use apply::stream::{Head, recognize};
use std::io::Read as _;
use std::path::Path;
use std::sync::Arc;
use vfs::MemFs;

/// Imports the input, decompressed if necessary, with a correct checksum. An accepted stream must leave a store that opens.
pub(crate) fn run(input: &[u8]) {
    let (mut input, mut stream) = (input, Vec::new());
    let (_, mut plain) = recognize(&mut input).expect("memory can be read");
    // After an error, the import gets the bytes before it.
    drop(plain.read_to_end(&mut stream));
    stream.extend(crc32c::crc32c(&stream).to_le_bytes());
    let (mut rest, disk) = (&stream[..], MemFs::new());
    let open =
        || backend::open(Arc::new(disk.clone()), Path::new("/store"), backend::Options::default());
    if let Ok(head) = Head::read(&mut rest)
        && head.import(&mut rest, open().expect("the disk is empty")).is_ok()
    {
        assert_eq!(open().expect("the store was accepted").store.consistent_index(), head.index);
    }
}
