//! Checks the names of members and hosts, which become names of folders, and words of commands.

use cli::Exit;
pub(crate) use doctor::folder::is_word;
pub(crate) use go::path_word;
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
