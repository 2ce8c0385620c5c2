//! The rows for clusters as people run them: three members with certificates on both ports.

use crate::figures::{CPU, Figure, P50, P99};
use crate::rows::{KEYS, ROW, Row, ServerSetup};
use anyhow::{Context as _, Result, ensure};
use std::path::Path;
use std::process::Command;

const PRODUCTION: Row = Row {
    group: "production",
    members: 3,
    server_setup: ServerSetup::Secure { has_users: false },
    ..ROW
};

const fn cpu_at_most(ratio: f64) -> [Figure; 2] {
    [CPU.with_title("CPU of all members, us per call").at_most(ratio), P99.at_most(1.0)]
}

pub const ROWS: &[Row] = &[
    Row {
        name: "tls-pods",
        title: "puts of 15 kB, 200 clients",
        load: "put --val-size 15000 --key-space-size 2000 --conns 6 --clients 200 --total 30000",
        figures: &cpu_at_most(0.3),
        ..PRODUCTION
    },
    Row {
        name: "tls-large",
        title: "puts of 500 kB, 12 clients",
        load: "put --val-size 500000 --key-space-size 2000 --conns 6 --clients 12 --total 1000",
        figures: &cpu_at_most(0.35),
        ..PRODUCTION
    },
    Row {
        name: "tls-pods-quiet",
        title: "500 puts of 15 kB per second",
        load: "put --val-size 15000 --key-space-size 2000 --conns 6 --clients 50 --rate 500",
        figures: &cpu_at_most(0.5),
        ..PRODUCTION
    },
    Row {
        name: "tls-small-quiet",
        title: "500 puts of 256 bytes per second",
        load: "put --val-size 256 --key-space-size 2000 --conns 6 --clients 50 --rate 500",
        figures: &cpu_at_most(0.5),
        ..PRODUCTION
    },
    Row {
        name: "tls-reads-quiet",
        title: "500 linearizable reads per second",
        prepare: &[KEYS],
        load: "range --consistency l --key-space-size 10000 --conns 6 --clients 50 --rate 500",
        figures: &cpu_at_most(0.35),
        ..PRODUCTION
    },
    Row {
        name: "tls-k8s",
        title: "Kubernetes' mix with objects of 15 kB, watchers and a user from a certificate, 100 clients",
        server_setup: ServerSetup::Secure { has_users: true },
        load: "k8s --objects 2000 --val-size 15000 --conns 6 --clients 100",
        figures: &cpu_at_most(0.5),
        ..PRODUCTION
    },
    Row {
        name: "tls-renewals",
        title: "500 lease renewals per second, which only Quorate confirms with a quorum",
        load: "lease-keepalive --stream --conns 6 --clients 50 --rate 500",
        figures: &[CPU, P50],
        ..PRODUCTION
    },
    Row {
        name: "consistent-lists",
        title: "lists of a quiet resource at a real API server with all endpoints, about 20 ms apart, \
                while another resource changes 100 times per second",
        server_setup: ServerSetup::ControlPlane,
        figures: &[P50.at_most(0.25)],
        ..PRODUCTION
    },
];

/// The commands of etcdctl that give the certificate's user all keys. It is not root, whose requests need no check.
pub const ENABLE_USERS: [&str; 6] = [
    "user add root --no-password",
    "user add apiserver --no-password",
    "role add apiserver",
    "role grant-permission apiserver readwrite / --from-key",
    "user grant-role apiserver apiserver",
    "auth enable",
];

/// The flags with which members and clients use one certificate. The default has none.
#[derive(Debug, Default)]
pub struct Tls {
    pub member_options: process::Options,
    pub client_flags: Vec<String>,
}

impl Tls {
    /// Writes an authority and the certificate into `folder`.
    pub fn create(folder: &Path) -> Result<Self> {
        let request = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 1";
        let authority = "-subj /CN=ca -keyout ca.key -out ca";
        let certificate = "-subj /CN=apiserver -CA ca -CAkey ca.key -keyout key -out cert \
                           -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE";
        for subject in [authority, certificate] {
            let words = request.split(' ').chain(subject.split(' '));
            let output = Command::new("openssl").args(words).current_dir(folder).output();
            let output =
                output.context("running openssl, which `scripts/prepare bench` installs")?;
            ensure!(
                output.status.success(),
                "openssl: {}",
                String::from_utf8_lossy(&output.stderr)
            );
        }
        let [ca, cert, key] =
            ["ca", "cert", "key"].map(|file| folder.join(file).display().to_string());
        let of_port = |port: &str| {
            [
                format!("--{port}trusted-ca-file={ca}"),
                format!("--{port}cert-file={cert}"),
                format!("--{port}key-file={key}"),
                format!("--{port}client-cert-auth"),
            ]
        };
        let client_flags =
            vec![format!("--cacert={ca}"), format!("--cert={cert}"), format!("--key={key}")];
        let member_options = process::Options {
            flags: [of_port(""), of_port("peer-")].concat(),
            client_schemes: vec!["https"],
            peer_scheme: "https",
            ..process::Options::default()
        };
        Ok(Self { member_options, client_flags })
    }
}
