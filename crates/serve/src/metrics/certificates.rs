//! The expiry of certificates, for the metrics and the doctor.

use api::quoratepb::{CertificateFile, ClientCertificate};
use net::Acceptor;
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;

#[derive(Debug, Clone, Default)]
pub(crate) struct Certificates {
    pub paths: BTreeSet<PathBuf>,
    pub client_acceptor: Option<Arc<Acceptor>>,
}

impl Certificates {
    /// Reads the member's own certificates and those of its CAs. Blocks.
    pub(crate) fn files(&self) -> Vec<CertificateFile> {
        // A pipe can be read only once.
        let files = self.paths.iter().filter(|path| path.is_file());
        let read = |path: &PathBuf| {
            Some(CertificateFile {
                path: path.display().to_string(),
                expiry_time: net::expiry(path).ok()?.saturating_mul(1000),
            })
        };
        files.filter_map(read).collect()
    }

    pub(crate) fn first_expiring_client(&self) -> Option<ClientCertificate> {
        let (end, name) = self.client_acceptor.as_ref()?.first_expiring_client()?;
        Some(ClientCertificate { name: name.to_string(), expiry_time: end.saturating_mul(1000) })
    }

    /// Returns each kind of holder with its first expiry in seconds since 1970, which is infinite without a certificate. Blocks.
    pub(super) fn first_expiries(&self) -> [(&'static str, f64); 2] {
        let client = self.first_expiring_client().map(|client| client.expiry_time);
        let member = self.files().iter().map(|file| file.expiry_time).min();
        [("client", client), ("member", member)].map(|(holder, millis)| {
            (holder, millis.map_or(f64::INFINITY, |millis| millis as f64 / 1e3))
        })
    }
}
