//! A member and its address.

use crate::names::{check_host, is_word};
use cli::Exit;
use doctor::folder::{ADMIN, CLUSTER_FILE};
use std::net::SocketAddr;

#[derive(Clone)]
pub(super) struct Host {
    pub name: String,
    /// A host name or an IP address.
    pub address: String,
}

impl Host {
    pub(super) fn parse_all(words: &str) -> Result<Vec<Self>, Exit> {
        let mut hosts = Vec::<Self>::new();
        for word in
            words.split(|c: char| c == ',' || c.is_whitespace()).filter(|word| !word.is_empty())
        {
            let (name, address) = word.split_once('=').filter(|(name, address)| is_word(name) && ![ADMIN, CLUSTER_FILE].contains(name) && !address.contains('*')).ok_or_else(|| {
                Exit::bad_args(format!("{word:?} must be like m1=10.0.0.1, with letters and digits in a name other than {ADMIN}"))
            })?;
            let address = address.trim_matches(['[', ']']).to_ascii_lowercase();
            check_host(&address)?;
            if hosts.iter().any(|other| other.name == name || other.address == address) {
                return Err(Exit::bad_args(format!(
                    "{word} repeats a name or a host: give each member its own"
                )));
            }
            hosts.push(Self { name: name.to_owned(), address });
        }
        Ok(hosts)
    }

    pub(super) fn url(&self, port: u16) -> String {
        format!(
            "https://{}",
            self.address.parse().map_or_else(
                |_| format!("{}:{port}", self.address),
                |address| SocketAddr::new(address, port).to_string()
            )
        )
    }

    pub(super) fn listen_address(&self, port: u16) -> SocketAddr {
        SocketAddr::new(self.address.parse().unwrap_or([0; 4].into()), port)
    }
}
