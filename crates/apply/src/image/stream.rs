//! The *store stream*, in which members of Quorate send an image. Unlike a database of etcd, it is written in one pass,
//! and can be imported while it arrives.
//!
//! ```text
//! head   "QSTORE01" | index u64 | term u64 | estimated size u64                            (little endian)
//! item   lengths u8, u16, u32 | name of the bucket | key | value
//! end    three lengths of 0 | CRC-32C of all bytes before it
//! ```
//! One checksum is enough, because nobody uses the new store before the end. A *compressed* stream is one LZ4 frame with
//! this content.

use super::{IMPORT_REPORT_BYTES, Image, commit_import, import_item, seal, write_and_sync};
use backend::Opened;
use bolt::Source as _;
use bytes::{Buf as _, BufMut as _};
use crc32c::{Crc32cReader, Crc32cWriter};
use lz4_flex::frame::{BlockSize, FrameDecoder, FrameEncoder, FrameInfo};
use std::io::{self, Read, Write};

/// The first bytes of a stream. A database of etcd starts with eight zeros.
const MAGIC: [u8; 8] = *b"QSTORE01";
const LZ4_MAGIC: [u8; 4] = [0x04, 0x22, 0x4d, 0x18];

const HEAD_BYTES: usize = 32;
const LENGTHS_BYTES: usize = 7;

limits::limit! {
    /// Bytes of a store stream that the receiver writes and syncs at once. Other syncs on the disk wait for them.
    const STREAM_SYNC_BYTES: u64 = 4 << 20, random_min 1;
}

/// Writes an image as a stream. The receiver uses `estimated_bytes` for its progress and its free space.
///
/// # Errors
/// If the store cannot be read, or `out` fails.
pub fn write(image: &mut Image, estimated_bytes: u64, out: impl Write) -> io::Result<()> {
    let mut out = Crc32cWriter::new(out);
    let numbers = [image.index, image.term, estimated_bytes].map(u64::to_le_bytes);
    out.write_all(&[&MAGIC, numbers.as_flattened()].concat())?;
    for bucket in image.buckets().map_err(io::Error::other)? {
        let visited = image.visit(&bucket, &mut |key, value| {
            write_item(&mut out, &bucket, key, value).map_err(bolt::Error::source)
        });
        visited.map_err(io::Error::other)?;
    }
    out.write_all(&[0; LENGTHS_BYTES])?;
    out.write_all(&out.crc32c().to_le_bytes())
}

/// Like [`write()`], but compressed.
///
/// # Errors
/// The same as [`write()`].
pub fn write_compressed(
    image: &mut Image,
    estimated_bytes: u64,
    out: impl Write,
) -> io::Result<()> {
    let mut out =
        FrameEncoder::with_frame_info(FrameInfo::new().block_size(BlockSize::Max256KB), out);
    write(image, estimated_bytes, &mut out)?;
    Ok(out.try_finish()?)
}

/// Returns whether `from` has a store stream, and all of its bytes, which are decompressed if necessary.
///
/// # Errors
/// If `from` fails.
pub fn recognize<'a>(from: &'a mut dyn Read) -> io::Result<(bool, Box<dyn Read + 'a>)> {
    let mut start = Vec::new();
    from.take(MAGIC.len() as u64).read_to_end(&mut start)?;
    let (is_plain, is_compressed) = (start == MAGIC, start.starts_with(&LZ4_MAGIC));
    let all = Read::chain(io::Cursor::new(start), from);
    Ok(if is_compressed {
        (true, Box::new(FrameDecoder::new(all)))
    } else {
        (is_plain, Box::new(all))
    })
}

fn write_item(out: &mut impl Write, bucket: &[u8], key: &[u8], value: &[u8]) -> io::Result<()> {
    let mut lengths = [0; LENGTHS_BYTES];
    let mut rest = &mut lengths[..];
    rest.put_u8(bucket.len().try_into().map_err(io::Error::other)?);
    rest.put_u16_le(key.len().try_into().map_err(io::Error::other)?);
    rest.put_u32_le(value.len().try_into().map_err(io::Error::other)?);
    [&lengths, bucket, key, value].into_iter().try_for_each(|part| out.write_all(part))
}

/// The start of a stream. Only the import checks its checksum.
#[derive(Debug, Clone, Copy)]
pub struct Head {
    /// The index of the last entry in the image.
    pub index: u64,
    term: u64,
    /// About the size of the new store.
    pub estimated_bytes: u64,
    crc: u32,
}

impl Head {
    /// Reads the start of a stream.
    ///
    /// # Errors
    /// If `from` fails, or has other content.
    pub fn read(from: &mut dyn Read) -> io::Result<Self> {
        let mut head = [0; HEAD_BYTES];
        from.read_exact(&mut head).map_err(explain_end)?;
        let mut numbers =
            head.strip_prefix(&MAGIC).ok_or_else(|| invalid("has an unknown format"))?;
        let [index, term, estimated_bytes] = [(); 3].map(|()| numbers.get_u64_le());
        Ok(Self { index, term, estimated_bytes, crc: crc32c::crc32c(&head) })
    }

    /// Fills an empty store with the rest of the stream, syncs it, and closes it.
    ///
    /// # Errors
    /// If `from` or the disk fails, or the stream is invalid. The store must then be discarded.
    pub fn import(self, from: &mut dyn Read, mut into: Opened) -> io::Result<()> {
        let mut from = Crc32cReader::new_with_seed(from, self.crc);
        self.copy_items(&mut from, &mut into).map_err(explain_end)?;
        let (expected, mut rest) = (from.crc32c().to_le_bytes(), Vec::new());
        from.take(expected.len() as u64 + 1).read_to_end(&mut rest)?;
        if rest != expected {
            return Err(invalid("does not end with its checksum"));
        }
        commit_import(&mut into.store, self.index, self.term);
        seal(&mut into).map_err(io::Error::other)
    }

    fn copy_items(&self, from: &mut impl Read, into: &mut Opened) -> io::Result<()> {
        let Opened { store, flusher, .. } = into;
        flusher.sync_on_request();
        let (mut buffer, mut received_bytes) = (Vec::new(), 0);
        while let Some([bucket, key, value]) = read_item(from, &mut buffer)? {
            import_item(store, bucket, key, value).map_err(io::Error::other)?;
            let before = received_bytes;
            received_bytes += buffer.len() as u64;
            let is_due = |interval: u64| before / interval < received_bytes / interval;
            if is_due(STREAM_SYNC_BYTES.get()) {
                store.commit(0, 0);
                write_and_sync(flusher).map_err(io::Error::other)?;
                store.reserve(usize::try_from(STREAM_SYNC_BYTES.get() * 9 / 8).unwrap_or_default());
            }
            if is_due(IMPORT_REPORT_BYTES.get()) {
                let total_bytes = self.estimated_bytes;
                tracing::info!(received_bytes, total_bytes, "receiving the store of a peer");
            }
        }
        Ok(())
    }
}

/// Returns the bucket, the key and the value of the next item, or `None` at the end.
fn read_item<'a>(
    from: &mut impl Read,
    buffer: &'a mut Vec<u8>,
) -> io::Result<Option<[&'a [u8]; 3]>> {
    let mut lengths = [0; LENGTHS_BYTES];
    from.read_exact(&mut lengths)?;
    let mut lengths = &lengths[..];
    let (bucket_bytes, key_bytes) =
        (usize::from(lengths.get_u8()), usize::from(lengths.get_u16_le()));
    let value_bytes = lengths.get_u32_le() as usize;
    if value_bytes > bolt::VALUE_BYTES_MAX {
        return Err(invalid("has a value of 2 GiB or more"));
    }
    let bytes = bucket_bytes + key_bytes + value_bytes;
    buffer.clear();
    // The buffer grows with the bytes that arrive, so a wrong length reserves no memory.
    if from.take(bytes as u64).read_to_end(buffer)? < bytes {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    let (bucket, rest) = buffer.split_at(bucket_bytes);
    let (key, value) = rest.split_at(key_bytes);
    Ok((bytes > 0).then_some([bucket, key, value]))
}

fn explain_end(error: io::Error) -> io::Error {
    if error.kind() == io::ErrorKind::UnexpectedEof { invalid("ends too early") } else { error }
}

fn invalid(reason: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("the received store {reason}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::StateMachine;
    use crate::testing::{SETTINGS, machine, open};
    use api::etcdserverpb::{InternalRaftRequest, LeaseGrantRequest, PutRequest};
    use std::sync::Arc;
    use vfs::{MemFs, Operation};

    /// Returns an image with a lease and values of these lengths, and its stream.
    fn example(lengths: &[usize]) -> (Image, Vec<u8>) {
        let mut machine = machine();
        let lease_grant = Some(LeaseGrantRequest { id: 7, ttl: 60 });
        machine.apply_request(&InternalRaftRequest { lease_grant, ..<_>::default() });
        for length in lengths {
            let value = vec![b'v'; *length].into();
            let put = Some(PutRequest { key: "key".into(), value, lease: 7, ..<_>::default() });
            machine.apply_request(&InternalRaftRequest { put, ..<_>::default() });
        }
        let (mut image, mut stream) = (Image { index: 90, term: 4, ..machine.image() }, Vec::new());
        write(&mut image, 0, &mut stream).unwrap();
        (image, stream)
    }

    fn import(mut stream: &[u8], disk: &Arc<MemFs>) -> io::Result<()> {
        let (_, mut plain) = recognize(&mut stream)?;
        Head::read(&mut plain)?.import(&mut plain, open(disk))
    }

    #[test]
    fn a_compressed_stream_gives_the_same_store_or_an_error() {
        let (mut original, plain) = example(&[5, 0, 300_000]);
        let (mut stream, hash) = (Vec::new(), original.hash().unwrap());
        write_compressed(&mut original, 0, &mut stream).unwrap();
        assert!(stream.len() < plain.len() / 10);
        let imported = |stream: &[u8]| {
            let disk = Arc::new(MemFs::new());
            import(stream, &disk).ok()?;
            StateMachine::restore(open(&disk), SETTINGS).unwrap().machine.image().hash().ok()
        };
        assert_eq!(imported(&stream), Some(hash));
        for at in (0..stream.len()).step_by(13) {
            let mut changed = stream.clone();
            changed[at] ^= 1 << (at % 8);
            let results = [imported(&changed), imported(&stream[..at])];
            assert!(results.into_iter().flatten().all(|found| found == hash), "byte {at}");
        }
    }

    #[test]
    fn an_imported_stream_survives_a_power_failure() {
        let (mut original, stream) = example(&[5, 0, 3000, 1, 700, 20, 4000, 1]);
        for seed in 0..30 {
            let (_limits, disk) = (limits::draw(seed), Arc::new(MemFs::new()));
            import(&stream, &disk).unwrap();
            let restored =
                StateMachine::restore(open(&Arc::new(disk.crash(seed))), SETTINGS).unwrap();
            let mut image = restored.machine.image();
            assert_eq!((image.index, image.term), (90, 4), "seed {seed}");
            assert_eq!(image.hash().unwrap(), original.hash().unwrap(), "seed {seed}");
        }
    }

    #[test]
    fn a_changed_shortened_or_extended_stream_is_rejected() {
        let (_, stream) = example(&[5, 0]);
        let is_rejected = |stream: &[u8]| import(stream, &Arc::new(MemFs::new())).is_err();
        for at in 0..stream.len() {
            let mut changed = stream.clone();
            changed[at] ^= 1 << (at % 8);
            assert!(is_rejected(&changed) && is_rejected(&stream[..at]), "byte {at}");
        }
        assert!(is_rejected(&[&stream[..], &[0]].concat()));
    }

    #[test]
    fn a_stream_is_written_once_and_while_it_arrives() {
        let _limit = STREAM_SYNC_BYTES.set(2000);
        let (_, stream) = example(&[1000; 100]);
        for bytes in [stream.len() / 2, stream.len()] {
            let disk = Arc::new(MemFs::new());
            disk.record();
            drop(import(&stream[..bytes], &disk));
            let writes =
                disk.recorded().into_iter().filter(|access| access.operation == Operation::Write);
            let written: usize = writes.map(|access| access.bytes).sum();
            assert!(written.abs_diff(bytes) < written / 4, "{written} for {bytes}");
        }
    }
}
