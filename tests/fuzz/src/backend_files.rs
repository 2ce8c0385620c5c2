//! Fuzz target for segment files of the store: arbitrary bytes, or arbitrary records in frames with valid CRCs.
//!
//! If a store opens and can be read completely, it must also accept another revision. After a restart, it must contain
//! the same records, followed by the new one.

use crate::input::Input;
use backend::salvage::{Files, Piece};
use backend::{Error, Location, Opened, Options, Revision, RevisionKey, open};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use vfs::{Fs, MemFs, OpenMode};

const DIR: &str = "/backend";
const OPTIONS: Options =
    Options { segment_bytes: 2048, commit_part_bytes: 500, rewrite_percent: 50 };

pub(crate) fn run(data: &[u8]) {
    let mut input = Input::new(data);
    let fs = MemFs::new();
    fs.create_dir_all(Path::new(DIR)).expect("the directory can be created");
    let bytes = match input.byte() % 3 {
        0 => input.rest().to_vec(),
        1 => [&header(0)[..], input.rest()].concat(),
        _ => build(input),
    };
    let name = format!("{DIR}/00000000-00000000-00000000.seg");
    let file = fs.open(Path::new(&name), OpenMode::CreateNew).expect("the file is new");
    file.write_at(&bytes, 0).expect("the file can be written");
    salvage(&fs);
    let Ok(mut opened) = open_store(&fs) else { return };
    let Ok(before) = read_all(&mut opened) else { return };
    let last = opened.store.last_revision();
    let (index, term) = (opened.store.consistent_index(), opened.store.term());
    let (Some(main), Some(next)) = (last.main.checked_add(1), index.checked_add(1)) else { return };
    let location = opened.store.put(Revision { main, sub: 0 }, false, b"\x0a\x01k");
    opened.store.set(backend::Bucket::Meta, b"k", b"v");
    opened.store.commit(next, term);
    let buckets = opened.store.buckets().clone();
    opened.flusher.step(Duration::ZERO, u64::MAX).expect("the disk has no faults");
    opened.flusher.sync().expect("the disk has no faults");
    assert_eq!(opened.reader.get(location).expect("the new record exists").value(), b"\x0a\x01k");
    drop(opened);
    let mut reopened = open_store(&fs).expect("the store opens again");
    let after = read_all(&mut reopened).expect("all records can be read");
    assert_eq!(after[..before.len()], before[..]);
    assert_eq!(after.len(), before.len() + 1);
    assert_eq!((reopened.store.consistent_index(), reopened.store.buckets()), (next, &buckets));
}

/// Checks that each value that a salvage finds can be read.
fn salvage(fs: &MemFs) {
    let files = Files::open(fs, Path::new(DIR)).expect("the disk has no faults");
    for piece in files.read().flatten().flat_map(|(_, pieces)| pieces) {
        if let Piece::Version(version) = piece {
            version.value().expect("the record is intact");
        }
    }
}

fn open_store(fs: &MemFs) -> backend::Result<Opened> {
    open(Arc::new(fs.clone()), Path::new(DIR), OPTIONS)
}

/// Returns all records in order. Reads each twice: by its location and by a scan of the files.
fn read_all(opened: &mut Opened) -> backend::Result<Vec<(Vec<u8>, Vec<u8>)>> {
    let mut locations: Vec<(Revision, Location)> = Vec::new();
    while let Some(entry) = opened.restored.next()? {
        locations.push((entry.revision, entry.location));
    }
    for (revision, location) in locations {
        let record = opened.reader.get(location)?;
        let (found, _) = RevisionKey::parse(record.key()).expect("the key is a revision");
        assert_eq!(found, revision);
    }
    let mut records = Vec::new();
    opened.reader.pin().for_each(|key, value| {
        records.push((key.to_vec(), value.to_vec()));
        Ok::<_, Error>(())
    })?;
    Ok(records)
}

/// Returns the header of a segment file.
fn header(number: u32) -> Vec<u8> {
    let mut header = b"quorseg2".to_vec();
    header.extend_from_slice(&number.to_le_bytes());
    header.extend_from_slice(&number.to_le_bytes());
    header.extend_from_slice(&[0; 12]);
    let crc = crc32c::crc32c(&header);
    header.extend_from_slice(&crc.to_le_bytes());
    header
}

/// Builds a file with valid frames and CRCs but arbitrary content.
fn build(mut input: Input<'_>) -> Vec<u8> {
    let mut file = header(0);
    while !input.is_empty() && file.len() < 8192 {
        let kind = input.byte() % 4;
        let (durable_bytes, index, term) = (input.number(), input.number(), input.number());
        let mut body = Vec::new();
        let (mut records, mut crc) = (0_u32, 0);
        for _ in 0..input.byte() % 5 {
            let record = record(&mut input);
            // A record starts with its own CRC of four bytes. The frame's CRC covers only these bytes of it.
            crc = crc32c::crc32c_append(crc, &record[..4]);
            body.extend_from_slice(&record);
            records += 1;
        }
        let offset = file.len() as u64;
        let mut frame = b"QFRM".to_vec();
        frame.extend_from_slice(&[kind, 0, 0, 0]);
        frame.extend_from_slice(&u32::try_from(body.len()).unwrap_or_default().to_le_bytes());
        frame.extend_from_slice(&records.to_le_bytes());
        frame.extend_from_slice(&durable_bytes.to_le_bytes());
        let offset_crc = crc32c::crc32c_append(0, &offset.to_le_bytes());
        frame.extend_from_slice(&crc32c::crc32c_append(offset_crc, &frame).to_le_bytes());
        crc = crc32c::crc32c_append(crc, &frame);
        frame.extend_from_slice(&body);
        let mut mark = u64::from(index).to_le_bytes().to_vec();
        mark.extend_from_slice(&u64::from(term).to_le_bytes());
        crc = crc32c::crc32c_append(crc, &mark);
        file.extend_from_slice(&frame);
        file.extend_from_slice(&mark);
        file.extend_from_slice(&crc.to_le_bytes());
    }
    file
}

fn record(input: &mut Input<'_>) -> Vec<u8> {
    let kind = input.byte();
    let key = match input.byte() % 4 {
        0 => input.bytes(40).to_vec(),
        flags => {
            let revision = Revision { main: input.number().into(), sub: input.number().into() };
            RevisionKey::new(revision, flags == 1).as_bytes().to_vec()
        }
    };
    let value = input.bytes(200);
    let mut body = u32::try_from(value.len()).unwrap_or_default().to_le_bytes().to_vec();
    body.extend_from_slice(&u16::try_from(key.len()).unwrap_or_default().to_le_bytes());
    body.extend_from_slice(&[kind & 0x3f, 0]);
    body.extend_from_slice(&key);
    body.extend_from_slice(value);
    [&crc32c::crc32c(&body).to_le_bytes()[..], &body].concat()
}
