//! [`Spool`]: keeps values in a temporary file, so that a command can sort more of them than fit into the memory.

use crate::Exit;
use std::io::{self, Read as _, Seek as _, SeekFrom, Write as _};
use tempfile::SpooledTempFile;

/// Smaller amounts need no file.
const MEMORY_BYTES_MAX: usize = 16 << 20;

pub(super) struct Spool {
    file: SpooledTempFile,
    end: u64,
}

#[derive(Clone, Copy)]
pub(super) struct Position {
    offset: u64,
    length: usize,
}

impl Default for Spool {
    fn default() -> Self {
        Self { file: SpooledTempFile::new(MEMORY_BYTES_MAX), end: 0 }
    }
}

impl Spool {
    /// All values must be added before the first is read.
    pub(super) fn add(&mut self, value: &[u8]) -> Result<Position, Exit> {
        self.file.write_all(value).map_err(file_error)?;
        let position = Position { offset: self.end, length: value.len() };
        self.end += value.len() as u64;
        Ok(position)
    }

    pub(super) fn read(&mut self, Position { offset, length }: Position) -> Result<Vec<u8>, Exit> {
        let mut value = vec![0; length];
        self.file
            .seek(SeekFrom::Start(offset))
            .and_then(|_| self.file.read_exact(&mut value))
            .map_err(file_error)?;
        Ok(value)
    }
}

fn file_error(error: io::Error) -> Exit {
    Exit::error(format!(
        "set TMPDIR to a folder with space for the values: {}",
        go::io_error_text(&error)
    ))
}
