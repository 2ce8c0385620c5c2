//! Formats the responses of the commands `member`, `endpoint` and `alarm`. The `endpoint` commands list one response
//! for each contacted member. [`Preformatted`] also serves other commands, such as `move-leader` and `user list`.
//!
//! Each response implements [`Printable`] (`output/mod.rs`), which has a method for each format of `--write-out`:
//! - `rows` returns the table for the format `table`. `Rows::simple` writes such a table in the format `simple`, as
//!   comma-separated lines without headings.
//! - `fields` writes the format `fields`, and returns true. Its default implementation returns false, which means that
//!   the format is not supported.

use super::Value;
use super::{Json, Printable, Rows, TextOutput};
use api::etcdserverpb as pb;
use api::etcdserverpb::AlarmType;
use cli::size;
use go::{double_quoted_word, quote};
use prost::Message;

/// A response for which the command has prepared the output in the format `simple`. It does not support the formats
/// `fields` and `table`.
pub(crate) struct Preformatted<M> {
    /// The output in the format `simple`. It is written unchanged, so it must include its final newline.
    pub(crate) text: String,
    pub(crate) response: M,
    /// Whether the JSON output supports `--hex`, which writes ids as hexadecimal text. True for `member remove`,
    /// `member update` and `member promote`.
    pub(crate) has_hex_ids: bool,
}

impl<M: Message + Value> Printable for Preformatted<M> {
    fn simple(&self, out: &mut TextOutput) {
        // Unlike `line`, `part` appends no newline.
        out.part(format_args!("{}", self.text));
    }

    fn json(&self, json: &mut Json) {
        self.response.write(json);
    }

    fn has_hex_ids(&self) -> bool {
        self.has_hex_ids
    }

    fn protobuf(&self) -> Option<Vec<u8>> {
        Some(self.response.encode_to_vec())
    }
}

/// The response to `member add`. The cluster learns the name of the new member only when the member
/// starts, so the command adds the name here.
pub(crate) struct AddedMember<'a> {
    pub(crate) name: &'a str,
    /// The value of `--peer-urls`: URLs separated by commas.
    pub(crate) peer_urls: &'a str,
    pub(crate) response: pb::MemberAddResponse,
}

impl Printable for AddedMember<'_> {
    /// Includes the variables with which the new member must be started.
    fn simple(&self, out: &mut TextOutput) {
        let cluster = self.response.header.unwrap_or_default().cluster_id;
        let member = self.response.member.clone().unwrap_or_default();
        let learner = if member.is_learner { " as learner" } else { "" };
        out.line(format_args!("Member {:16x} added{learner} to cluster {cluster:16x}", member.id));
        let named_urls = self.response.members.iter().flat_map(|each| {
            let name = if each.id == member.id { self.name } else { &each.name };
            each.peer_urls.iter().map(move |url| format!("{name}={url}"))
        });
        let initial_cluster = named_urls.collect::<Vec<_>>().join(",");
        out.line(format_args!("\nETCD_NAME={}", double_quoted_word(self.name)));
        out.line(format_args!("ETCD_INITIAL_CLUSTER={}", double_quoted_word(&initial_cluster)));
        let urls = double_quoted_word(self.peer_urls);
        out.line(format_args!("ETCD_INITIAL_ADVERTISE_PEER_URLS={urls}"));
        out.line(format_args!("ETCD_INITIAL_CLUSTER_STATE=\"existing\""));
    }

    fn json(&self, json: &mut Json) {
        self.response.write(json);
    }

    fn has_hex_ids(&self) -> bool {
        true
    }

    fn protobuf(&self) -> Option<Vec<u8>> {
        Some(self.response.encode_to_vec())
    }
}

/// The list of all members.
pub(crate) struct MemberList(pub(crate) pb::MemberListResponse);

impl Printable for MemberList {
    fn simple(&self, out: &mut TextOutput) {
        self.table().simple(out);
    }

    fn fields(&self, out: &mut TextOutput) -> bool {
        out.header(self.0.header.as_ref());
        for member in &self.0.members {
            out.id("ID", member.id);
            out.line(format_args!("\"Name\" : {}", quote(&member.name)));
            for url in &member.peer_urls {
                out.line(format_args!("\"PeerURL\" : {}", quote(url)));
            }
            for url in &member.client_urls {
                out.line(format_args!("\"ClientURL\" : {}", quote(url)));
            }
            out.line(format_args!("\"IsLearner\" : {}\n", member.is_learner));
        }
        true
    }

    fn json(&self, json: &mut Json) {
        self.0.write(json);
    }

    fn has_hex_ids(&self) -> bool {
        true
    }

    fn protobuf(&self) -> Option<Vec<u8>> {
        Some(self.0.encode_to_vec())
    }

    fn rows(&self) -> Option<Rows> {
        Some(self.table())
    }
}

impl MemberList {
    fn table(&self) -> Rows {
        let row = |member: &pb::Member| {
            vec![
                format!("{:x}", member.id),
                if member.name.is_empty() { "unstarted" } else { "started" }.to_owned(),
                member.name.clone(),
                member.peer_urls.join(","),
                member.client_urls.join(","),
                member.is_learner.to_string(),
            ]
        };
        Rows {
            head: &["ID", "Status", "Name", "Peer Addrs", "Client Addrs", "Is Learner"],
            rows: self.0.members.iter().map(row).collect(),
        }
    }
}

/// The response of one member, with the endpoint of the member.
struct WithEndpoint<'a, M> {
    endpoint: &'a str,
    /// The name of the JSON field that contains the response.
    field_name: &'static str,
    response: &'a M,
}

impl<M: Value> Value for WithEndpoint<'_, M> {
    fn write(&self, json: &mut Json) {
        json.object(|object| {
            object.field("Endpoint", &self.endpoint);
            object.field(self.field_name, self.response);
        });
    }
}

fn write_with_endpoints<M: Value>(
    json: &mut Json,
    field_name: &'static str,
    responses: &[(String, M)],
) {
    let responses = responses.iter().map(|(endpoint, response)| WithEndpoint {
        endpoint,
        field_name,
        response,
    });
    responses.collect::<Vec<_>>().write(json);
}

/// The endpoint and the status of each contacted member.
pub(crate) struct StatusList(pub(crate) Vec<(String, pb::StatusResponse)>);

impl Printable for StatusList {
    fn simple(&self, out: &mut TextOutput) {
        self.table().simple(out);
    }

    fn fields(&self, out: &mut TextOutput) -> bool {
        for (endpoint, status) in &self.0 {
            let downgrade = status.downgrade_info.clone().unwrap_or_default();
            let quoted = |text: &str| quote(text);
            // Compat: `status.raft_term` is not printed, as the header already has a line `RaftTerm`. Older releases of
            // etcdctl print both (etcd-io/etcd#22208). `Leader` is decimal even with `--hex`.
            out.header(status.header.as_ref());
            out.line(format_args!("\"Version\" : {}", quoted(&status.version)));
            out.line(format_args!("\"StorageVersion\" : {}", quoted(&status.storage_version)));
            out.line(format_args!("\"DBSize\" : {}", status.db_size));
            out.line(format_args!("\"DBSizeInUse\" : {}", status.db_size_in_use));
            out.line(format_args!("\"DBSizeQuota\" : {}", status.db_size_quota));
            out.line(format_args!("\"Leader\" : {}", status.leader));
            out.line(format_args!("\"IsLearner\" : {}", status.is_learner));
            out.line(format_args!("\"RaftIndex\" : {}", status.raft_index));
            out.line(format_args!("\"RaftAppliedIndex\" : {}", status.raft_applied_index));
            out.line(format_args!("\"Errors\" : [{}]", status.errors.join(" ")));
            out.line(format_args!("\"Endpoint\" : {}", quoted(endpoint)));
            let target = quoted(&downgrade.target_version);
            out.line(format_args!("\"DowngradeTargetVersion\" : {target}"));
            out.line(format_args!("\"DowngradeEnabled\" : {}\n", downgrade.enabled));
        }
        true
    }

    fn json(&self, json: &mut Json) {
        write_with_endpoints(json, "Status", &self.0);
    }

    fn rows(&self) -> Option<Rows> {
        Some(self.table())
    }
}

impl StatusList {
    fn table(&self) -> Rows {
        let row = |(endpoint, status): &(String, pb::StatusResponse)| {
            let member_id = status.header.unwrap_or_default().member_id;
            let downgrade = status.downgrade_info.clone().unwrap_or_default();
            // A database of size 0 counts as 100% used.
            let used_percent =
                (status.db_size_in_use * 100).checked_div(status.db_size).unwrap_or(100);
            vec![
                endpoint.clone(),
                format!("{member_id:x}"),
                status.version.clone(),
                status.storage_version.clone(),
                size(status.db_size),
                size(status.db_size_in_use),
                format!("{}%", 100 - used_percent),
                size(status.db_size_quota),
                (status.leader == member_id).to_string(),
                status.is_learner.to_string(),
                status.raft_term.to_string(),
                status.raft_index.to_string(),
                status.raft_applied_index.to_string(),
                status.errors.join(", "),
                downgrade.target_version,
                downgrade.enabled.to_string(),
            ]
        };
        let head = &[
            "endpoint",
            "ID",
            "version",
            "storage version",
            "db size",
            "in use",
            "percentage not in use",
            "quota",
            "is leader",
            "is learner",
            "raft term",
            "raft index",
            "raft applied index",
            "errors",
            "downgrade target version",
            "downgrade enabled",
        ];
        Rows { head, rows: self.0.iter().map(row).collect() }
    }
}

/// The endpoint and the data hash of each contacted member.
pub(crate) struct HashList(pub(crate) Vec<(String, pb::HashKvResponse)>);

impl Printable for HashList {
    fn simple(&self, out: &mut TextOutput) {
        self.table().simple(out);
    }

    fn fields(&self, out: &mut TextOutput) -> bool {
        for (endpoint, hash) in &self.0 {
            out.header(hash.header.as_ref());
            out.line(format_args!("\"Endpoint\" : {}", quote(endpoint)));
            out.line(format_args!("\"Hash\" : {}", hash.hash));
            out.line(format_args!("\"HashRevision\" : {}\n", hash.hash_revision));
        }
        true
    }

    fn json(&self, json: &mut Json) {
        write_with_endpoints(json, "HashKV", &self.0);
    }

    fn rows(&self) -> Option<Rows> {
        Some(self.table())
    }
}

impl HashList {
    fn table(&self) -> Rows {
        let row = |(endpoint, hash): &(String, pb::HashKvResponse)| {
            vec![endpoint.clone(), hash.hash.to_string(), hash.hash_revision.to_string()]
        };
        let rows = self.0.iter().map(row).collect();
        Rows { head: &["endpoint", "hash", "hash_revision"], rows }
    }
}

/// The health of a member. It is healthy if a linearizable read reaches a quorum, and no alarm is active.
#[derive(Debug, Clone)]
pub(crate) struct Health {
    pub(crate) endpoint: String,
    /// The duration of the health check, formatted as in Go.
    pub(crate) took: String,
    /// The reason why the member is unhealthy, or an empty text if it is healthy.
    pub(crate) error: String,
}

impl Value for Health {
    fn write(&self, json: &mut Json) {
        json.object(|object| {
            object.field("endpoint", &self.endpoint);
            object.field("health", &self.error.is_empty());
            object.field("took", &self.took);
            object.omit_empty("error", &self.error);
        });
    }
}

/// The health of several members.
pub(crate) struct HealthList(pub(crate) Vec<Health>);

impl Printable for HealthList {
    /// Lists healthy members only. The caller reports the others on standard error.
    ///
    /// Compat: etcdctl's text mentions a proposal, although the health check only reads.
    fn simple(&self, out: &mut TextOutput) {
        for Health { endpoint, took, .. } in self.0.iter().filter(|each| each.error.is_empty()) {
            out.line(format_args!(
                "{endpoint} is healthy: successfully committed proposal: took = {took}"
            ));
        }
    }

    fn fields(&self, out: &mut TextOutput) -> bool {
        for Health { endpoint, took, error } in &self.0 {
            out.line(format_args!("\"Endpoint\" : {}", quote(endpoint)));
            out.line(format_args!("\"Health\" : {}", error.is_empty()));
            out.line(format_args!("\"Took\" : {took}"));
            out.line(format_args!("\"Error\" : {error}\n"));
        }
        true
    }

    fn json(&self, json: &mut Json) {
        self.0.write(json);
    }

    fn rows(&self) -> Option<Rows> {
        let row = |each: &Health| {
            let health = each.error.is_empty().to_string();
            vec![each.endpoint.clone(), health, each.took.clone(), each.error.clone()]
        };
        let rows = self.0.iter().map(row).collect();
        Some(Rows { head: &["endpoint", "health", "took", "error"], rows })
    }
}

/// The alarms that are raised, or were disarmed.
pub(crate) struct AlarmList(pub(crate) pb::AlarmResponse);

impl Printable for AlarmList {
    fn simple(&self, out: &mut TextOutput) {
        for alarm in &self.0.alarms {
            // Go's text format for messages omits zero values.
            let member = (alarm.member_id != 0).then(|| format!("memberID:{}", alarm.member_id));
            let kind = alarm.alarm();
            let kind = (kind != AlarmType::None).then(|| format!("alarm:{}", kind.as_str_name()));
            let parts: Vec<String> = member.into_iter().chain(kind).collect();
            out.line(format_args!("{}", parts.join(" ")));
        }
    }

    fn fields(&self, out: &mut TextOutput) -> bool {
        out.header(self.0.header.as_ref());
        for alarm in &self.0.alarms {
            out.id("MemberID", alarm.member_id);
            out.line(format_args!("\"AlarmType\" : {}\n", alarm.alarm().as_str_name()));
        }
        true
    }

    fn json(&self, json: &mut Json) {
        self.0.write(json);
    }

    fn protobuf(&self) -> Option<Vec<u8>> {
        Some(self.0.encode_to_vec())
    }
}
