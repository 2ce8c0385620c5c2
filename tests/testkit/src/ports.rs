//! Assigns ports to servers that tests start, stop and restart.
//!
//! The ports are below the range from which Linux chooses the local ports of outgoing connections. An outgoing
//! connection could otherwise take the port of a server that has not started yet or is restarting.
//!
//! For the same reason, test programs that run at the same time use different blocks of ports. A process reserves a
//! block with a UDP socket on its first port, which the system releases even if the process is killed.

use std::collections::VecDeque;
use std::net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::ops::Range;
use std::sync::{LazyLock, Mutex, PoisonError};

const PORTS: Range<u16> = 10_000..32_768;
const BLOCK_PORTS: u16 = 64;
const BLOCKS: u16 = (PORTS.end - PORTS.start) / BLOCK_PORTS;

/// Maximum number of blocks that a process reserves. It then releases the oldest one, whose tests have usually ended.
const RESERVED_BLOCKS_MAX: usize = 32;

/// Distance between the first blocks of two processes with consecutive ids. With the golden ratio of the number of
/// blocks, processes with similar ids start far apart.
const STRIDE: u64 = 219;

/// Ports in the data directories of `tests/released` and `tests/interop/data`. They stay free for the members of these
/// directories, which must use their previous ports.
const PORTS_IN_DATA: [u16; 17] = [
    23_762, 24_646, 25_038, 26_942, 27_746, 29_229, 29_640, 29_641, 29_642, 29_644, 29_651, 29_652,
    29_653, 29_661, 29_662, 29_663, 31_818,
];

/// Returns an unused loopback address. This process returns the same address again only after all other ports.
///
/// # Panics
/// If all ports are in use.
#[must_use]
pub fn free_address() -> SocketAddr {
    static ALLOCATOR: LazyLock<Mutex<Allocator>> =
        LazyLock::new(|| Mutex::new(Allocator::new(std::process::id())));
    ALLOCATOR.lock().unwrap_or_else(PoisonError::into_inner).free_address()
}

/// The ports of one process.
struct Allocator {
    next_block: u16,
    /// The remaining ports of the newest block.
    ports: Range<u16>,
    /// The sockets that reserve the blocks, oldest first.
    reservations: VecDeque<UdpSocket>,
}

impl Allocator {
    fn new(process_id: u32) -> Self {
        let first_block = u64::from(process_id) * STRIDE % u64::from(BLOCKS);
        let next_block = u16::try_from(first_block).expect("it is below the number of blocks");
        Self { next_block, ports: 0..0, reservations: VecDeque::new() }
    }

    fn free_address(&mut self) -> SocketAddr {
        let is_free = |port: &u16| {
            !PORTS_IN_DATA.contains(port) && TcpListener::bind(loopback(*port)).is_ok()
        };
        for _ in 0..=BLOCKS {
            if let Some(port) = self.ports.find(is_free) {
                return loopback(port);
            }
            self.reserve_next_block();
        }
        panic!("all ports in {PORTS:?} are in use: stop the servers of earlier tests");
    }

    /// Reserves the next block, or skips it if another process has reserved it.
    fn reserve_next_block(&mut self) {
        let first = PORTS.start + self.next_block * BLOCK_PORTS;
        self.next_block = (self.next_block + 1) % BLOCKS;
        let Ok(reservation) = UdpSocket::bind(loopback(first)) else { return };
        if self.reservations.len() == RESERVED_BLOCKS_MAX {
            self.reservations.pop_front();
        }
        self.reservations.push_back(reservation);
        self.ports = first + 1..first + BLOCK_PORTS;
    }
}

fn loopback(port: u16) -> SocketAddr {
    (Ipv4Addr::LOCALHOST, port).into()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn addresses_are_unique() {
        let all: BTreeSet<_> = (0..100).map(|_| free_address()).collect();
        assert_eq!(all.len(), 100);
        assert!(all.iter().all(|address| PORTS.contains(&address.port())));
    }

    #[test]
    fn the_ports_of_released_data_stay_free() {
        let formats = std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../released"));
        let files = formats.unwrap().map(|format| format.unwrap().path().join("expected.json"));
        let text: String = files.flat_map(std::fs::read_to_string).collect();
        let urls = text.split('"').filter_map(|word| word.strip_prefix("http://127.0.0.1:"));
        let mut ports: Vec<u16> = urls.map(|port| port.parse().unwrap()).collect();
        assert!(!ports.is_empty());
        ports.retain(|port| PORTS.contains(port) && !PORTS_IN_DATA.contains(port));
        assert!(ports.is_empty(), "add {ports:?} to PORTS_IN_DATA");
    }

    #[test]
    fn processes_that_start_at_the_same_block_get_different_addresses() {
        let mut allocators = [Allocator::new(7), Allocator::new(7)];
        let addresses = (0..400).map(|turn| allocators[turn % 2].free_address());
        assert_eq!(addresses.collect::<BTreeSet<_>>().len(), 400);
    }

    #[test]
    fn a_process_releases_its_oldest_blocks() {
        let mut allocator = Allocator::new(8);
        (0..BLOCKS).for_each(|_| allocator.reserve_next_block());
        assert_eq!(allocator.reservations.len(), RESERVED_BLOCKS_MAX);
    }
}
