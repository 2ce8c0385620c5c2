//! Samples the processor time and the memory of the members, also across their restarts, and the free disk space.

use parking_lot::Mutex;
use quorate_process::{Server, Usage};
use rustix::process::Pid;
use std::sync::Arc;
use std::time::Duration;

const PERIOD: Duration = Duration::from_millis(100);

/// The test stops if the disk has less free space than this.
const FREE_BYTES_MIN: u64 = 15_000_000_000;

#[derive(Clone, Default)]
pub struct Meter(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    /// Each process with its processor time so far.
    processes: Vec<(Pid, Duration)>,
    reading: Reading,
}

/// The costs since the previous reading.
#[derive(Default)]
pub struct Reading {
    /// The sum of all members.
    pub cpu: Duration,
    /// The peak of the member that uses most.
    pub anonymous_mib: u64,
}

impl Meter {
    pub fn add(&self, member: &Server) {
        self.0.lock().processes.push((member.pid(), Duration::ZERO));
    }

    pub fn read(&self) -> Reading {
        self.sample();
        std::mem::take(&mut self.0.lock().reading)
    }

    /// Takes samples until the disk is too full.
    pub async fn run(&self) {
        while free_bytes() >= FREE_BYTES_MIN {
            self.sample();
            tokio::time::sleep(PERIOD).await;
        }
    }

    fn sample(&self) {
        let State { processes, reading } = &mut *self.0.lock();
        processes.retain_mut(|(pid, cpu)| {
            let Some(usage) = Usage::of(*pid) else { return false };
            reading.cpu += usage.cpu - std::mem::replace(cpu, usage.cpu);
            reading.anonymous_mib = reading.anonymous_mib.max(usage.anonymous_mib);
            true
        });
    }
}

fn free_bytes() -> u64 {
    let disk = rustix::fs::statvfs(std::env::temp_dir()).expect("the temporary folder exists");
    disk.f_bavail * disk.f_frsize
}
