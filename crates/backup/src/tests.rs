//! Runs a writer on a state machine and a log in memory. `tests/sim` has whole clusters.

use super::*;
use crate::name::{Kind, Name};
use api::etcdserverpb::{InternalRaftRequest, PutRequest};
use apply::{RestoredMachine, StateMachine};
use raftpb::{Entry, HardState};
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering::Relaxed};
use vfs::{Fs, MemFs};

mod folders;
mod forced;
mod members;
mod merging;
mod pace;
mod timelines;

const SECOND: u64 = 1000;
const RETENTION: u64 = 70 * SECOND;

struct Site {
    target: Arc<dyn Target>,
    clock: Arc<AtomicU64>,
    settings: Settings,
    private_keys: Vec<PrivateKey>,
}

struct Member {
    fs: Arc<dyn Fs>,
    log: wal::Wal,
    store: RestoredMachine,
    process: Option<(Arc<Feed>, Writer)>,
    id: u64,
    cluster_id: u64,
    waits_for_restore: bool,
    /// The error of the member's clock, in milliseconds.
    clock_error: Arc<AtomicI64>,
}

impl Member {
    fn new() -> Self {
        let fs: Arc<dyn Fs> = Arc::new(MemFs::new());
        let log = wal::Wal::create(
            fs.clone(),
            "/wal".as_ref(),
            b"m",
            wal::Options { segment_bytes: 4096, sync: false },
        )
        .unwrap();
        let opened =
            backend::open(fs.clone(), "/store".as_ref(), backend::Options::default()).unwrap();
        let settings = apply::Settings {
            min_lease_ttl: 1,
            max_learners: 1,
            persist_checkpoints: true,
            quota_bytes: None,
        };
        Self {
            fs,
            log,
            store: StateMachine::restore(opened, settings).unwrap(),
            process: None,
            id: 1,
            cluster_id: 1,
            waits_for_restore: false,
            clock_error: Arc::default(),
        }
    }

    fn three() -> [Self; 3] {
        [1, 2, 3].map(|id| Self { id, ..Self::new() })
    }

    fn feed(&self) -> &Feed {
        &self.process.as_ref().unwrap().0
    }

    fn put(&mut self, value: u64) {
        let put =
            Some(PutRequest { key: "k".into(), value: value.to_string().into(), ..<_>::default() });
        self.append(Some(apply::encode_request(&InternalRaftRequest {
            id: value,
            put,
            ..<_>::default()
        })));
    }

    fn append(&mut self, data: Option<bytes::Bytes>) {
        let machine = &mut self.store.machine;
        let entries = [Entry {
            index: Some(machine.consistent_index() + 1),
            term: Some(1),
            data,
            ..<_>::default()
        }];
        self.log.save(&HardState { term: Some(1), ..<_>::default() }, &entries).unwrap();
        machine.apply(&entries[0], |_| false).unwrap();
        machine.commit(entries[0].index(), 1);
        self.process.iter().for_each(|(feed, _)| feed.applied(&entries, machine));
    }
}

impl Site {
    fn new() -> Self {
        let (interval, retention) = (Duration::from_millis(10), Duration::from_millis(RETENTION));
        let settings = Settings { location: String::new(), interval, retention, keys: Vec::new() };
        let target = Arc::new(Folder { fs: Arc::new(MemFs::new()), dir: "/backup".into() });
        Self { target, clock: Arc::default(), settings, private_keys: Vec::new() }
    }

    fn use_new_keys(&mut self) {
        let ((public, private, _), file) =
            (generate_keys().unwrap(), tempfile::NamedTempFile::new().unwrap());
        std::fs::write(&file, format!("\u{feff}# a comment\r\n\r\n {public}\r\n")).unwrap();
        self.settings.keys = PublicKey::read(file.path()).unwrap();
        std::fs::write(&file, format!("# public key: {public}\n")).unwrap();
        assert_eq!(PublicKey::read(file.path()).unwrap(), self.settings.keys);
        std::fs::write(&file, &private).unwrap();
        self.private_keys = PrivateKey::read(file.path()).unwrap();
        assert!(!PublicKey::read(file.path()).unwrap_err().to_string().contains(&private));
    }

    /// Writes one value a second.
    fn write(&self, member: &mut Member, values: impl IntoIterator<Item = u64>) {
        for value in values {
            self.idle(member);
            member.put(value);
            self.idle(member);
        }
    }

    fn idle(&self, member: &mut Member) {
        self.idle_together(std::slice::from_mut(member), true);
    }

    /// Starts the member's process with the site's present settings, unless it runs.
    fn start(&self, member: &mut Member) {
        if member.process.is_some() {
            return;
        }
        let (clock, error) = (Arc::clone(&self.clock), Arc::clone(&member.clock_error));
        let now = move || Now {
            monotonic: Duration::from_millis(clock.load(Relaxed)),
            unix_millis: clock.load(Relaxed).cast_signed() + error.load(Relaxed),
        };
        let feed = Arc::new(Feed::new(member.id, self.settings.clone(), now));
        let source = Source {
            fs: member.fs.clone(),
            log_dir: "/wal".into(),
            folder_record: "/backup-folders".into(),
            cluster_id: member.cluster_id,
            name: "m".into(),
            owner: String::new(),
            min_lease_ttl: 1,
            waits_for_restore: member.waits_for_restore,
        };
        let random = (self.clock.load(Relaxed) << 8) + (member.id << 48);
        member.process =
            Some((feed.clone(), Writer::new(feed, self.target.clone(), source, random)));
    }

    /// Runs the members of one cluster for half a second. Without `hear_each_other`, all reports are lost.
    fn idle_together(&self, members: &mut [Member], hear_each_other: bool) {
        members.iter_mut().for_each(|member| self.start(member));
        for _ in 0..10 {
            self.clock.fetch_add(SECOND / 20, Relaxed);
            for number in 0..members.len() {
                let others = members.iter().filter(|other| other.id != members[number].id);
                let replies =
                    others.map(|other| hear_each_other.then(|| other.feed().report())).collect();
                let Member { process, store, .. } = &mut members[number];
                let (feed, writer) = process.as_mut().unwrap();
                feed.polled(feed.now().monotonic, replies, true);
                match writer.step() {
                    Step::NeedsImage => feed.supply_image(&store.machine),
                    Step::Start(job) => job.run(),
                    Step::Wait(_) | Step::NeedsPoll => {}
                }
            }
        }
    }

    /// Like [`Site::write`], for a cluster.
    fn write_together(
        &self,
        members: &mut [Member],
        values: impl IntoIterator<Item = u64>,
        hear_each_other: bool,
    ) {
        for value in values {
            self.idle_together(members, hear_each_other);
            members.iter_mut().for_each(|member| member.put(value));
            self.idle_together(members, hear_each_other);
        }
    }

    fn now(&self) -> i64 {
        self.clock.load(Relaxed).cast_signed()
    }

    fn error(&self, goal: Goal) -> String {
        self.value(goal, None).unwrap_err().to_string()
    }

    fn value(&self, goal: Goal, timeline: Option<u64>) -> Result<u64> {
        self.value_of(None, goal, timeline)
    }

    fn value_of(&self, cluster_id: Option<u64>, goal: Goal, timeline: Option<u64>) -> Result<u64> {
        let cluster = cluster_id.map(|id| RunningCluster { id, revision: i64::MAX });
        self.value_for(cluster, goal, timeline)
    }

    fn replay(
        &self,
        cluster: Option<RunningCluster>,
        goal: Goal,
        timeline: Option<u64>,
    ) -> Result<Replayed> {
        let request =
            Request { target: &*self.target, goal, timeline, cluster, keys: &self.private_keys };
        replay(&request, &(Arc::new(MemFs::new()) as _), "/store".as_ref(), &mut |_, _| {})
    }

    fn value_for(
        &self,
        cluster: Option<RunningCluster>,
        goal: Goal,
        timeline: Option<u64>,
    ) -> Result<u64> {
        let replayed = self.replay(cluster, goal, timeline)?;
        Ok(String::from_utf8_lossy(&replayed.page("k".into(), "".into(), 1)?[0].value)
            .parse()
            .unwrap())
    }

    fn catalog(&self) -> Catalog {
        Catalog::read(&*self.target).unwrap()
    }

    fn names(&self) -> Vec<Name> {
        self.catalog().sizes.into_keys().collect()
    }

    fn problems(&self) -> String {
        verify(&*self.target, &mut |_, _| {}).unwrap().1.join("\n")
    }
}

#[test]
fn verify_names_all_damage_and_the_earlier_states_remain() {
    let _limit = block::BACKUP_OBJECT_BYTES.set(200);
    let (mut site, mut member) = (Site::new(), Member::new());
    site.use_new_keys();
    site.write(&mut member, 1..=5);
    member.process = None;
    site.write(&mut member, 6..=14);
    let names = site.names();
    assert!(names.iter().any(|name| name.kind == Kind::BasePiece) && site.problems().is_empty());

    for (name, other) in names.iter().zip(names.iter().cycle().skip(1)) {
        let text = name.to_string();
        let content = site.target.get(&text).unwrap();
        let flipped = |bit: usize| {
            bytes::Bytes::from_iter(
                content
                    .iter()
                    .enumerate()
                    .map(|(at, byte)| byte ^ (u8::from(at == bit / 8) << (bit % 8))),
            )
        };
        for bit in 0..content.len() * 8 {
            assert!(
                matches!(block::blocks(*name, flipped(bit)).last(), Some(Err(Error::Damaged(..)))),
                "bit {bit} of {name}"
            );
        }
        for wrong in [
            flipped(999),
            content.slice(..0),
            content.repeat(2).into(),
            site.target.get(&other.to_string()).unwrap(),
        ] {
            site.target.put(&text, wrong).unwrap();
            assert!(site.problems().contains(&format!("{name} is damaged")));
        }
        for index in 1..=14 {
            let value = site.value(Goal::Index(index), None);
            let can_fail =
                index >= name.end.index && (name.kind.has_entries() || name.end.index == 1);
            assert!(
                value == Ok(index)
                    || (can_fail
                        && value.as_ref().is_err_and(|error| error.to_string().contains(&text))),
                "{name}: {value:?}"
            );
        }
        site.target.delete(&text).unwrap();
        assert_eq!(site.problems().contains("missing"), name.end.index < 14, "{name}");
        site.target.put(&text, content).unwrap();
    }
    site.target.put("notes.txt", "".into()).unwrap();
    assert_eq!(site.problems(), "\"notes.txt\" does not belong to a backup");
}

#[test]
fn each_time_selects_its_state_after_parts_are_merged() {
    let (site, mut member) = (Site::new(), Member::new());
    site.write(&mut member, 1..=40);
    let names = site.names();
    assert!(
        names.iter().filter(|name| name.kind == Kind::Part).count() < 15
            && site.problems().is_empty()
    );
    for value in 1..40 {
        assert_eq!(site.value(Goal::Time((value * SECOND).cast_signed()), None), Ok(value));
        assert_eq!(site.value(Goal::Revision(value.cast_signed() + 1), None), Ok(value));
    }
    for _ in 0..500 {
        site.idle(&mut member);
    }
    assert_eq!(site.names(), names, "an idle member uploads nothing");
}

#[test]
fn retention_thins_a_timeline_without_splitting_it() {
    let (site, mut member) = (Site::new(), Member::new());
    for start in (1..600).step_by(30) {
        member.process = None;
        site.write(&mut member, start..start + 30);
        assert_eq!((site.problems(), site.catalog().timelines().len()), (String::new(), 1));
    }
    let restorable = Vec::from_iter(
        (1..=600).filter(|index| site.value(Goal::Index(*index), None) == Ok(*index)),
    );
    assert!(restorable.ends_with(&Vec::from_iter(530..=600)), "{restorable:?}");
    assert!(restorable.len() < 100 && (290..400).contains(&restorable[0]), "{restorable:?}");
    assert!(site.names().len() < 80, "{:#?}", site.target.list());
}

#[test]
fn neither_a_jump_of_the_clock_nor_another_cluster_expires_a_backup() {
    let (mut site, mut real, mut empty) = (Site::new(), Member::new(), Member::new());
    site.write(&mut real, 1..=25);
    site.clock.fetch_add(1000 * RETENTION, Relaxed);
    site.write(&mut real, 26..=30);
    let timeline = Some(site.catalog().timelines()[0].id);

    site.settings.retention /= 10;
    site.write(&mut empty, 1001..=1020);
    (1..=30).for_each(|index| assert_eq!(site.value(Goal::Index(index), timeline), Ok(index)));

    (site.settings.retention, empty.process) = (Duration::from_millis(RETENTION), None);
    site.write(&mut empty, 1021..=1400);
    assert!(site.value(Goal::Index(2), timeline).is_err());
    assert_eq!((site.value(Goal::Newest, timeline), site.problems()), (Ok(30), String::new()));
    assert!(site.value(Goal::Newest, None).unwrap_err().to_string().contains("--timeline"));
}

#[test]
fn a_damaged_base_keeps_the_objects_before_it() {
    let (site, mut member) = (Site::new(), Member::new());
    site.write(&mut member, 1..=60);
    for base in &site.catalog().timelines()[0].bases[1..] {
        site.target.put(&base.to_string(), "".into()).unwrap();
    }
    site.write(&mut member, 61..=120);
    assert_eq!(site.value(Goal::Index(55), None), Ok(55));
}

#[test]
fn clones_that_continue_one_timeline_are_never_mixed() {
    let (site, mut original, mut clone) = (Site::new(), Member::new(), Member::new());
    site.write(&mut original, 1..=4);
    (1..=4).for_each(|value| clone.put(value));
    for index in 5..=25 {
        site.write(&mut clone, [1000 + index]);
        site.write(&mut original, [index]);
    }
    assert!([&original, &clone].iter().all(|member| member.feed().status().rival.is_some()));
    let timelines = site.catalog().timelines();
    assert_eq!((timelines[0].folder(), site.problems()), (timelines[1].folder(), String::new()));
    for (timeline, offset) in timelines.iter().zip([1000, 0]) {
        (5..=25).for_each(|index| {
            assert_eq!(site.value(Goal::Index(index), Some(timeline.id)), Ok(offset + index))
        });
    }
    assert_eq!(site.value(Goal::Revision(2), None), Ok(1));
    for goal in [Goal::Newest, Goal::Revision(6)] {
        assert!(site.value(goal, None).unwrap_err().to_string().contains("--timeline"));
    }
}

#[test]
fn a_log_with_the_same_indexes_and_terms_does_not_continue_a_timeline() {
    let (site, mut other) = (Site::new(), Member::new());
    site.write(&mut Member::new(), 1..=3);
    (101..=103).for_each(|value| other.put(value));
    site.write(&mut other, [104]);
    assert_eq!(site.catalog().timelines().len(), 2);
}

#[test]
fn a_writer_recovers_from_an_emptied_target_and_a_purged_log() {
    let (site, mut member) = (Site::new(), Member::new());
    site.write(&mut member, 1..=2);
    site.names().iter().for_each(|name| site.target.delete(&name.to_string()).unwrap());
    site.write(&mut member, 3..=10);
    assert_eq!(site.value(Goal::Newest, None), Ok(10));

    (11..=400).for_each(|value| member.put(value));
    member.fs.remove("/wal/0000000000000000-0000000000000000.wal".as_ref()).unwrap();
    site.write(&mut member, 401..=406);
    assert_eq!(site.value(Goal::Newest, None), Ok(406));
    assert!(matches!(site.value(Goal::Index(200), None), Err(Error::NoState(_))));
}

#[test]
fn only_the_right_key_opens_a_timeline() {
    let (mut site, mut member) = (Site::new(), Member::new());
    for values in [1..=2, 3..=4] {
        site.write(&mut member, values);
        member.process = None;
        site.use_new_keys();
    }
    site.write(&mut member, 5..=6);
    let error = |site: &Site, index| site.value(Goal::Index(index), None).unwrap_err().to_string();
    assert_eq!(site.value(Goal::Newest, None), Ok(6));
    assert!(
        error(&site, 2).contains("is not encrypted") && error(&site, 4).contains("another key")
    );
    site.private_keys.clear();
    assert!(error(&site, 6).contains("specify --private-key-file"));
}

#[test]
fn a_backup_has_no_secret_of_a_login_and_continues_after_one() {
    let (site, mut member) = (Site::new(), Member::new());
    site.write(&mut member, 1..3);
    let login = api::etcdserverpb::InternalAuthenticateRequest {
        name: "root".into(),
        password: "SecretPassword".into(),
        simple_token: "HiddenLetters".into(),
    };
    let request = InternalRaftRequest { id: 99, authenticate: Some(login), ..<_>::default() };
    member.append(Some(apply::encode_request(&request)));
    site.idle(&mut member);
    // The next writer identifies the timeline by the login.
    member.process = None;
    site.write(&mut member, 3..5);
    assert_eq!(site.catalog().timelines().len(), 1);
    assert_eq!(site.value(Goal::Newest, None), Ok(4));
    for name in site.names() {
        for block in block::download(&*site.target, name).unwrap() {
            let items = block.unwrap().take_items(&[]).unwrap();
            let text = String::from_utf8_lossy(&items);
            assert!(!text.contains("SecretPassword") && !text.contains("HiddenLetters"), "{name}");
        }
    }
}

#[test]
fn a_backup_has_hashes_in_place_of_plain_passwords() {
    use api::etcdserverpb::{AuthUserAddRequest, AuthUserChangePasswordRequest};
    let (site, mut member) = (Site::new(), Member::new());
    site.write(&mut member, 1..3);
    let add = |name: &str, hashed_password| InternalRaftRequest {
        auth_user_add: Some(AuthUserAddRequest {
            name: name.into(),
            password: "FirstSecret".into(),
            hashed_password,
            ..<_>::default()
        }),
        ..<_>::default()
    };
    let change = InternalRaftRequest {
        auth_user_change_password: Some(AuthUserChangePasswordRequest {
            name: "changed".into(),
            password: "OtherSecret".into(),
            ..<_>::default()
        }),
        ..<_>::default()
    };
    // Base64 for `hash`.
    let both = add("both", "aGFzaA==".into());
    let requests = [add("added", String::new()), both, add("changed", "aGFzaA==".into()), change];
    for (id, request) in (90..).zip(requests) {
        member.append(Some(apply::encode_request(&InternalRaftRequest { id, ..request })));
    }
    site.idle(&mut member);

    // The next writer identifies the timeline by the last of these requests.
    member.process = None;
    site.write(&mut member, [3]);
    assert_eq!(site.catalog().timelines()[0].bases.len(), 1);
    assert_eq!(site.catalog().timelines().len(), 1);
    for name in site.names() {
        for block in block::download(&*site.target, name).unwrap() {
            let items = block.unwrap().take_items(&[]).unwrap();
            assert!(!String::from_utf8_lossy(&items).contains("Secret"), "{name}");
        }
    }

    let replayed = site.replay(None, Goal::Newest, None).unwrap();
    let hash = |name| replayed.store.machine.auth().user(name).unwrap().password.clone();
    assert!(auth::verify_password("FirstSecret", &hash("added")));
    assert!(auth::verify_password("OtherSecret", &hash("changed")));
    assert_eq!(hash("both"), "hash");
}
