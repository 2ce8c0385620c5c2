//! The system calls for files that only Linux has. `os.rs` has a fallback for each.

use nix::fcntl::{FallocateFlags, FcntlArg, fallocate, fcntl};
use nix::{Result, libc};
use rustix::fs::{Advice, fadvise};
use rustix::io::{Errno, ReadWriteFlags, preadv2};
use std::fs::File;
use std::io::IoSliceMut;
use std::num::NonZeroU64;

/// Reserves disk space for the first `len` bytes.
pub(super) fn allocate(file: &File, len: libc::off_t) -> Result<()> {
    fallocate(file, FallocateFlags::empty(), 0, len)
}

pub(super) fn is_cached(file: &File, offset: u64) -> bool {
    let read = preadv2(file, &mut [IoSliceMut::new(&mut [0])], offset, ReadWriteFlags::NOWAIT);
    read != Err(Errno::AGAIN)
}

pub(super) fn prefetch(file: &File, offset: u64, len: u64) {
    // The advice only saves time.
    let _ = fadvise(file, offset, NonZeroU64::new(len), Advice::WillNeed);
}

pub(super) fn evict(file: &File) {
    // The advice only saves memory.
    let _ = fadvise(file, 0, None, Advice::DontNeed);
}

/// Acquires an open file description lock for the whole file, without waiting.
pub(super) fn lock(file: &File) -> Result<()> {
    set_lock(file, libc::F_WRLCK)
}

pub(super) fn unlock(file: &File) -> Result<()> {
    set_lock(file, libc::F_UNLCK)
}

fn set_lock(file: &File, kind: libc::c_int) -> Result<()> {
    let whole_file = libc::flock {
        l_type: to_short(kind),
        l_whence: to_short(libc::SEEK_SET),
        l_start: 0,
        // A length of 0 extends the lock to the end of the file, however far it grows.
        l_len: 0,
        l_pid: 0,
    };
    fcntl(file, FcntlArg::F_OFD_SETLK(&whole_file)).map(drop)
}

/// Converts a constant of `libc` to the type of the field in the lock request, which is smaller.
fn to_short(constant: libc::c_int) -> libc::c_short {
    constant.try_into().expect("constants of lock requests are small")
}
