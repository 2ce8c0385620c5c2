//! Checks the names of members and hosts, which become names of folders, and words of commands.

use cli::Exit;
pub(crate) use doctor::folder::is_word;
use std::net::IpAddr;

pub(crate) fn check_host(host: &str) -> Result<(), Exit> {
    let is_valid = match host.parse::<IpAddr>() {
        Ok(address) => !address.is_unspecified(),
        Err(_) => {
            is_word(host.trim_start_matches("*."))
                && !host.chars().all(|c| c.is_ascii_digit() || c == '.')
        }
    };
    is_valid.then_some(()).ok_or_else(|| {
        Exit::bad_args(format!(
            "{host:?} must be a host name or an IP address, without a scheme or a port"
        ))
    })
}

/// Returns a path as an argument of a printed command. The result never looks like a flag.
pub(crate) fn path_word(path: &std::path::Path) -> String {
    let path = path.to_string_lossy();
    let start = if path.starts_with('-') { "./" } else { "" };
    go::shell_word(&format!("{start}{path}"))
}
