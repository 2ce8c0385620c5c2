//! A cluster of three members whose users have certificates, and its tenants.

use crate::moving::assert_succeeds;
use api::v3electionpb::{CampaignRequest, CampaignResponse, LeaderKey};
use client::{Client, Config, Tls};
use quorate_process::{Cluster, Options, subject};
use tempfile::TempDir;
use testkit::certificates::Authority;
use tokio::task::block_in_place;

/// No lease expires during a test.
pub(super) const LEASE_SECONDS: i64 = 86_400;

pub(super) struct Site {
    cluster: Cluster,
    folder: TempDir,
    ca: Authority,
    /// A client of root for each member.
    pub root: Vec<Client>,
}

pub(super) struct Tenant {
    pub name: &'static str,
    pub prefix: String,
    pub user: String,
    /// A client for each member.
    pub clients: Vec<Client>,
    /// Some of its leases. At the start, the first has keys, and the second has none.
    pub leases: Vec<i64>,
    /// Its latest candidate of an election.
    pub leader: LeaderKey,
}

impl Site {
    pub(super) async fn start() -> Site {
        let folder = tempfile::tempdir().expect("a directory can be created");
        let ca = Authority::new("ca");
        let ca_file = folder.path().join("ca.crt");
        std::fs::write(&ca_file, ca.pem()).expect("the file can be written");
        let (cert, key) = ca.sign("server", &["127.0.0.1"]).write(folder.path(), "server");

        let mut options = Options::without_sync()
            .with_rare_elections()
            .flag("--bcrypt-cost=4")
            .flag("--client-cert-auth")
            .flag(&format!("--cert-file={}", cert.display()))
            .flag(&format!("--key-file={}", key.display()))
            .flag(&format!("--trusted-ca-file={}", ca_file.display()));
        options.client_schemes = vec!["https"];
        let cluster =
            block_in_place(|| Cluster::start(&[subject(), subject(), subject()], &options));

        let mut site = Site { cluster, folder, ca, root: Vec::new() };
        site.root = site.clients("root");
        site.root[0].user_add("root", "secret").await.expect("the user is added");
        site.root[0].user_grant_role("root", "root").await.expect("the role is granted");
        site.root[0].auth_enable().await.expect("authentication is enabled");
        site
    }

    /// Signs a certificate for a user, and returns a client for each member.
    fn clients(&self, user: &str) -> Vec<Client> {
        let (cert, key) = self.ca.sign(user, &[]).write(self.folder.path(), user);
        let tls = Tls::default().ca_file(self.folder.path().join("ca.crt")).certificate(cert, key);

        let mut clients = Vec::new();
        for member in &self.cluster.members {
            let config = Config::new([format!("https://{}", member.client_address())]);
            clients.push(config.tls(tls.clone()).connect().expect("the settings are valid"));
        }
        clients
    }

    /// Runs `quoratectl` as root, and waits until all members have applied its changes. Its output must contain `text`.
    pub(super) async fn run(&self, line: &str, text: &str) {
        let folder = self.folder.path().display();
        let files =
            format!("--cacert {folder}/ca.crt --cert {folder}/root.crt --key {folder}/root.key");
        assert_succeeds(&self.cluster.members[0], &format!("{files} {line}"), text);

        for root in &self.root {
            root.get("any").await.expect("the member catches up");
        }
    }

    /// Adds a tenant with keys, a history, leases and an election. `mark` is in all its values, and in the names of the
    /// keys that [`Tenant::key`] does not return.
    pub(super) async fn add_tenant(&self, name: &'static str, mark: &str) -> Tenant {
        let prefix = format!("/{name}/");
        self.run(&format!("tenant add {name}"), &prefix).await;
        let found = self.root[0].get(format!("__quorate/tenants/{name}")).await.unwrap();
        let description: serde_json::Value = serde_json::from_slice(&found.kvs[0].value).unwrap();
        let user = description["users"][0].as_str().expect("a tenant has a user").to_owned();

        let clients = self.clients(&user);
        let client = clients[0].clone();
        let with_keys = client.grant(LEASE_SECONDS).await.unwrap().id;
        let without_keys = client.grant(LEASE_SECONDS).await.unwrap().id;
        let leases = vec![with_keys, without_keys];
        let mut tenant =
            Tenant { name, prefix, user, clients, leases, leader: LeaderKey::default() };

        for (number, lease) in [(1, 0), (1, 0), (2, with_keys), (3, 0)] {
            let unknown_key = format!("{}{mark}-key-{number}", tenant.prefix);
            for key in [tenant.key(number), unknown_key] {
                client.put(key, mark).lease(lease).await.unwrap();
            }
        }
        client.delete(tenant.key(3)).await.unwrap();

        let value = mark.to_owned().into();
        let candidate = CampaignRequest { name: tenant.election().into(), lease: with_keys, value };
        let won: CampaignResponse =
            client.call("/v3electionpb.Election/Campaign", &candidate).await.unwrap();
        tenant.leader = won.leader.expect("the only candidate wins");
        tenant
    }
}

impl Tenant {
    /// Returns a key whose name all tenants know. At the start, key 1 has a history, 2 has a lease, and 3 is deleted.
    pub(super) fn key(&self, number: usize) -> String {
        format!("{}key-{number}", self.prefix)
    }

    pub(super) fn election(&self) -> String {
        format!("{}election", self.prefix)
    }
}
