//! System calls of the program for memory, signals, and its exit.

use anyhow::{Context as _, Result};
use nix::sys::mman::{MlockAllFlags, mlockall};
use std::ops::RangeInclusive;
use std::os::unix::process::CommandExt as _;
use std::process::{Command, ExitCode};
use std::sync::Arc;
use tokio::signal::unix::SignalKind;

/// Ignores signals that would terminate the process by default. Tools send some of them to request the rotation of
/// logs, and the kernel sends others at the limits of CPU time or file size. Compat: Go programs such as etcd ignore
/// these signals too. Rust's runtime already ignores SIGPIPE.
pub fn ignore_signals() {
    use signal_hook::consts::{
        SIGALRM, SIGIO, SIGPROF, SIGUSR1, SIGUSR2, SIGVTALRM, SIGXCPU, SIGXFSZ,
    };
    let named = [SIGALRM, SIGIO, SIGPROF, SIGUSR1, SIGUSR2, SIGVTALRM, SIGXCPU, SIGXFSZ];
    let linux_only = REAL_TIME.chain([SIGPWR]).filter(|_| cfg!(target_os = "linux"));
    for signal in named.into_iter().chain(linux_only) {
        // The handler only sets a flag that is never read. Registering fails only for a signal that the system does not
        // have.
        let _ = signal_hook::flag::register(signal, Arc::default());
    }
}

/// The number of the signal SIGPWR (power failure) on Linux. `signal-hook` has no constant for it.
const SIGPWR: i32 = 30;

/// The real-time signals that the C library does not use itself.
const REAL_TIME: RangeInclusive<i32> = 34..=64;

/// The name under which the program only tries to change its priority.
const PRIORITY_TRIAL: &str = "quorate-priority-trial";

/// Returns true if a child process survives a change of its priority. No call shows what a filter would do.
pub fn priority_trial_succeeds() -> bool {
    let child = Command::new("/proc/self/exe").arg0(PRIORITY_TRIAL).status();
    child.is_ok_and(|status| status.success())
}

/// Returns `None` unless this process is that child.
pub fn run_priority_trial() -> Option<ExitCode> {
    std::env::args_os().next().filter(|name| name == PRIORITY_TRIAL)?;
    // If this fails, a killed child can leave a core dump.
    #[cfg(target_os = "linux")]
    let _ = nix::sys::prctl::set_dumpable(false);
    server::try_priorities();
    Some(ExitCode::SUCCESS)
}

/// Turns off transparent huge pages. Each thread touches small parts of many of them, which would multiply the memory.
pub fn use_small_pages() {
    // If this fails, the setting of the host applies.
    #[cfg(target_os = "linux")]
    let _ = nix::sys::prctl::set_thp_disable(true);
}

/// Linux's `MCL_ONFAULT`. Without it, the address space that the allocator and the stacks only reserve would become resident.
const LOCK_WHEN_USED: MlockAllFlags = MlockAllFlags::from_bits_retain(4);

/// Locks all present and future memory, so that it is never swapped out.
pub fn lock_memory() -> Result<()> {
    anyhow::ensure!(cfg!(target_os = "linux"), "--memory-mlock needs Linux: omit the flag");
    let all = MlockAllFlags::MCL_CURRENT | MlockAllFlags::MCL_FUTURE;
    mlockall(all | LOCK_WHEN_USED).or_else(|_| mlockall(all)).context(
        "--memory-mlock: cannot lock the memory; the process needs CAP_IPC_LOCK or a higher limit \
         of locked memory",
    )
}

/// Terminates the process as if it had no handler for the signal, so that its parent sees the signal in the exit
/// status. If the process has PID 1, as in a container, the function returns instead, because the kernel does not apply
/// default actions to that process.
pub fn exit_with_signal(signal: SignalKind) {
    // The build that collects a profile for the compiler writes it only at a normal exit.
    if std::process::id() != 1 && option_env!("QUORATE_TRAINING").is_none() {
        // This returns only if the system does not have the signal.
        let _ = signal_hook::low_level::emulate_default_handler(signal.as_raw_value());
    }
}
