//! Sends log lines to systemd's journal with their priorities, so that `journalctl -p warning` lists the
//! problems.
//!
//! Source: the native protocol on <https://systemd.io/JOURNAL_NATIVE_PROTOCOL>; etcd
//! `client/pkg/logutil/zap_journal.go` for the fields.

use super::Severity;
use std::io;
use std::os::unix::net::UnixDatagram;
use std::path::Path;

/// The socket of `systemd-journald`.
pub(super) const SOCKET: &str = "/run/systemd/journal/socket";

/// Sends a line to the journal that listens on `socket`. `caller` is the position in the source code that logged the
/// line, such as `server/start.rs:9`. Its folder becomes the field `PACKAGE`.
///
/// # Errors
/// If there is no journal, or if the line is too large for its socket.
pub(super) fn send(socket: &Path, level: Severity, caller: &str, line: &str) -> io::Result<()> {
    let entry = entry(level, caller, line.trim_end_matches('\n'));
    UnixDatagram::unbound()?.send_to(&entry, socket).map(drop)
}

fn entry(level: Severity, caller: &str, message: &str) -> Vec<u8> {
    let program = std::env::args_os().next().unwrap_or_default();
    let program = Path::new(&program).file_name().unwrap_or_default().to_string_lossy();
    let package = caller.rsplit_once('/').map_or(".", |(folder, _)| folder);
    let mut entry = Vec::new();
    for (name, value) in [
        ("PRIORITY", priority(level)),
        ("PACKAGE", package),
        ("SYSLOG_IDENTIFIER", &program),
        ("MESSAGE", message),
    ] {
        entry.extend(name.as_bytes());
        // A value that contains line breaks is sent with its length before it.
        if value.contains('\n') {
            entry.push(b'\n');
            entry.extend((value.len() as u64).to_le_bytes());
        } else {
            entry.push(b'=');
        }
        entry.extend(value.as_bytes());
        entry.push(b'\n');
    }
    entry
}

/// Returns the syslog priority of a level.
fn priority(level: Severity) -> &'static str {
    match level {
        Severity::Debug => "7",
        Severity::Info => "6",
        Severity::Warn => "4",
        Severity::Error => "3",
        Severity::Dpanic | Severity::Panic | Severity::Fatal => "2",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_has_a_priority() {
        let entry = entry(Severity::Warn, "server/tasks.rs:9", "a\nb");
        let text = String::from_utf8_lossy(&entry);
        assert!(text.starts_with("PRIORITY=4\nPACKAGE=server\nSYSLOG_IDENTIFIER="), "{text}");
        // The message has a line break, so its length, 3, precedes it as a little-endian `u64`.
        assert!(entry.ends_with(b"\nMESSAGE\n\x03\0\0\0\0\0\0\0a\nb\n"), "{text}");
        let levels = [Severity::Debug, Severity::Info, Severity::Error, Severity::Fatal];
        assert_eq!(levels.map(priority), ["7", "6", "3", "2"]);
    }
}
