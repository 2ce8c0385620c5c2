//! Writes a salvaged state as the data directory of a cluster with one member.
//!
//! The history is compacted at a revision that no client has seen, so clients with watches read all keys again.

use super::log::Log;
use super::replay::load;
use super::state::{State, in_revision_order};
use super::{Salvage, Salvaged};
use crate::config::Config;
use crate::error::Fatal;
use crate::offline::ProgressCallback;
use crate::offline::directory::NewMember;
use crate::offline::restore::{KEY_BUCKET, REVISION_MAX};
use auth::{AuthStore, ROOT};
use backend::salvage::Version;
use backend::{Bucket, KeyValue, Revision, RevisionKey};
use bolt::{ItemCallback, Source};
use bytes::Bytes;
use member::{Cluster, Member, format_id};
use prost::Message as _;
use raftpb::wal::Metadata;
use raftpb::{HardState, Snapshot, SnapshotMetadata};
use std::sync::Arc;
use vfs::Fs;

pub(super) struct Output<'a> {
    pub options: &'a Salvage<'a>,
    pub state: State,
    pub log: &'a Log,
    /// The newest intact snapshot file, which lists the members.
    pub snapshot: Option<&'a Snapshot>,
    pub warnings: Vec<String>,
}

impl Output<'_> {
    pub(super) fn write(
        mut self,
        fs: Arc<dyn Fs>,
        log_options: wal::Options,
        report_progress: &mut ProgressCallback<'_>,
    ) -> Result<Salvaged, Fatal> {
        let machine = load(&self.state, std::iter::empty(), &<_>::default())?;
        self.check_auth(machine.auth())?;
        self.warn_about_log();
        let (member, cluster_id) = self.identity(machine.cluster());
        let (index, term) = (self.state.index.max(1), self.state.term.max(self.log.term) + 1);
        // Each entry in a gap can have used a revision.
        let in_gaps = if self.state.gaps.is_empty() { 0 } else { index };
        let highest = machine.mvcc().revision().saturating_add_unsigned(in_gaps);
        let floor = apply::Floor::At(crate::times::unix_millis()).above(highest);
        let revision = floor
            .filter(|_| self.options.uses_floor)
            .unwrap_or(highest.saturating_add_unsigned(self.options.bump_revision.max(1)));
        if revision > REVISION_MAX {
            let reason = "--bump-revision is too large: no revisions would be left".to_owned();
            return Err(Fatal::Setting { field: "bump-revision", reason });
        }
        let last = RevisionKey::new(Revision { main: revision, sub: 0 }, false);
        let metadata = Metadata { node_id: Some(member.id), cluster_id: Some(cluster_id) };
        let cluster = Cluster::with_members(vec![member.clone()]);
        let buckets = &mut self.state.buckets;
        buckets.retain(|(bucket, _), _| {
            !matches!(
                bucket,
                Bucket::Alarm | Bucket::Members | Bucket::MembersRemoved | Bucket::Meta
            )
        });
        for (bucket, key, value) in [
            (Bucket::Members, &*format_id(member.id), member.to_json().as_bytes()),
            (Bucket::Meta, "confState", member::conf_state_json(&cluster.conf_state()).as_bytes()),
            (Bucket::Meta, "consistent_index", &index.to_be_bytes()),
            (Bucket::Meta, "scheduledCompactRev", last.as_bytes()),
            (Bucket::Meta, "term", &term.to_be_bytes()),
        ] {
            buckets.insert((bucket, key.to_owned().into()), Bytes::copy_from_slice(value));
        }
        let (index, term) = (Some(index), Some(term));
        let start = SnapshotMetadata { conf_state: Some(cluster.conf_state()), index, term };
        let new = NewMember {
            data_dir: self.options.into,
            wal_dir: None,
            metadata: &metadata.encode_to_vec(),
            snapshot: Snapshot {
                data: Some(member::v2_store_json(&cluster).into()),
                metadata: Some(start),
            },
            hard_state: HardState { term, vote: None, commit: index },
            entries: &[],
        };
        let Self { state, warnings, .. } = self;
        let versions = in_revision_order(state.keys.values().filter_map(|slot| slot.readable()));
        let (key_count, bytes) =
            (versions.len(), versions.iter().map(|(_, version)| version.size() as u64).sum());
        new.write_on(
            fs,
            log_options,
            &mut Database { state: &state, versions, last },
            bytes,
            report_progress,
        )?;
        Ok(Salvaged { key_count, revision, keys: state.losses(), gaps: state.gaps, warnings })
    }

    fn check_auth(&mut self, auth: &AuthStore) -> Result<(), Fatal> {
        if !self.state.may_lack_bucket_changes {
            return Ok(());
        }
        let is_on = auth.is_enabled() && auth.has_role(ROOT, ROOT);
        let was_used = auth.is_enabled()
            || auth.revision() > auth::FIRST_REVISION
            || auth.users().next().is_some()
            || self.log.has_users;
        if !is_on {
            if was_used && !self.options.allow_no_auth {
                let reason = "authentication may have been on, but this setting or the user root is lost: repeat with \
                              --allow-no-auth, and keep clients away until you have enabled it again";
                return Err(Fatal::Setting { field: "allow-no-auth", reason: reason.to_owned() });
            }
            self.state.buckets.remove(&(Bucket::Auth, "authEnabled".into()));
        }
        self.warnings.push(format!(
            "changes of users, passwords, roles and leases may be lost: check them. Authentication is {}",
            if is_on { "on" } else { "OFF: if it was on, enable it before clients can connect" }
        ));
        Ok(())
    }

    fn warn_about_log(&mut self) {
        if self.log.is_torn {
            let text = "the last write to the log is incomplete: unless a crash interrupted it, its changes may be lost";
            self.warnings.push(text.to_owned());
        }
        if self.log.abandoned > 0 {
            let count = self.log.abandoned;
            self.warnings.push(format!("{count} entries in .broken files are not applied, because the member has continued without them"));
        }
    }

    /// Returns the only member of the new cluster, and the cluster's id.
    fn identity(&mut self, stored: &Cluster) -> (Member, u64) {
        let listed =
            self.snapshot.and_then(|snapshot| member::parse_v2_store(snapshot.data()).ok());
        let cluster = listed.as_ref().filter(|_| stored.members().len() == 0).unwrap_or(stored);
        let (ids, count) = (self.log.metadata.unwrap_or_default(), cluster.members().len());
        let own = match ids.node_id {
            Some(id) => cluster.member(id),
            None => cluster.members().next().filter(|_| count == 1),
        };
        if count > 1 {
            self.warnings.push(format!(
                "the cluster had {count} members, and the new directory starts a separate one: if another member has \
                 its data, do not use this directory, but replace the damaged member"
            ));
        }
        let member = own.cloned().unwrap_or_else(|| {
            self.warnings.push(
                "the member's peer URLs are lost: set them with `etcdctl member update`".to_owned(),
            );
            let config = Config::default();
            Member::new(
                &config.name,
                config.advertise_peer_urls,
                &config.bootstrap.initial_cluster_token,
                None,
            )
        });
        let cluster_id = match own.is_some() && count == 1 {
            true => ids.cluster_id.unwrap_or_else(|| member::cluster_id(&[member.id])),
            // Former peers must reject this member.
            false => member::cluster_id(&[member.id, ids.cluster_id()]),
        };
        (Member { is_learner: false, ..member }, cluster_id)
    }
}

struct Database<'a> {
    state: &'a State,
    versions: Vec<(Revision, &'a Version)>,
    last: RevisionKey,
}

impl Source for Database<'_> {
    fn buckets(&mut self) -> bolt::Result<Vec<Vec<u8>>> {
        let mut names = Vec::from(Bucket::ALL.map(|bucket| bucket.name().as_bytes().to_vec()));
        names.push(KEY_BUCKET.to_vec());
        names.sort_unstable();
        Ok(names)
    }

    fn visit(&mut self, name: &[u8], emit: &mut ItemCallback<'_>) -> bolt::Result<()> {
        if name != KEY_BUCKET {
            let mut items = self
                .state
                .buckets
                .iter()
                .filter(|((bucket, _), _)| bucket.name().as_bytes() == name);
            return items.try_for_each(|((_, key), value)| emit(key, value));
        }
        for (revision, version) in &self.versions {
            let value = version.value().map_err(bolt::Error::source)?;
            let lease = if self.state.has_lease(version.lease) { version.lease } else { 0 };
            emit(
                RevisionKey::new(*revision, false).as_bytes(),
                &KeyValue { lease, ..version.key_value(&value) }.encode(),
            )?;
        }
        emit(self.last.as_bytes(), b"")
    }
}
