//! The paths that show the cost of everyday load: three members at 500 puts per second of a simulated clock.
//!
//! Each put arrives alone, so it has its own messages and its own turns of all stages. One follower writes its log late,
//! for many puts at once. If it wrote each put, or if members sent more messages, the count would increase.

use crate::authentication::put;
use crate::measured;
use crate::secure_link::SecureLink;
use api::etcdserverpb::{InternalRaftRequest, PutRequest};
use raftpb::Message;
use server::Config;
use server::config::RaftConfig;
use server::simulated::{Disk, Member, Stage};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::sync_channel;
use vfs::OsFs;

/// The number of counted puts. Each member receives a third of them.
const PUTS: u64 = 600;

/// The time between two puts.
const PUT_MILLIS: u64 = 2;

/// The number of puts between two ticks of raft, which are 100 ms apart.
const PUTS_PER_TICK: u64 = 50;

/// Counts the work of all members for a put, without encoding and sending their messages.
pub fn three_members(folder: &Path) -> u64 {
    count_puts(folder, put, &mut |message| message)
}

/// Counts a put of 15 kB. The messages between the members are also encoded, encrypted, decrypted and decoded.
pub fn three_members_tls(folder: &Path) -> u64 {
    let (mut link, value) = (SecureLink::open(folder), bytes::Bytes::from(vec![b'v'; 15_000]));
    count_puts(folder, |key| PutRequest { value: value.clone(), ..put(key) }, &mut |message| {
        link.carry(&message)
    })
}

fn count_puts(
    folder: &Path,
    put: impl Fn(u64) -> PutRequest,
    carry: &mut impl FnMut(Message) -> Message,
) -> u64 {
    let clock = Arc::new(AtomicU64::new(1000));
    let mut members = ["m1", "m2", "m3"].map(|name| start(folder, name, &clock));
    while !members[0].raft().leads {
        members[0].tick();
        exchange(&mut members, carry);
    }
    // The leader sends further entries only after a follower has acknowledged the first, which one of them does late.
    clock.fetch_add(PUT_MILLIS * PUTS_PER_TICK, Ordering::Relaxed);
    exchange(&mut members, carry);
    let mut put_once = |number: u64| {
        clock.fetch_add(PUT_MILLIS, Ordering::Relaxed);
        if number.is_multiple_of(PUTS_PER_TICK) {
            members.iter_mut().for_each(Member::tick);
        }
        let (sender, result) = sync_channel(1);
        let waiter = move |outcome: server::Outcome| drop(sender.send(outcome.answer));
        let request = InternalRaftRequest { put: Some(put(number % 100)), ..Default::default() };
        members[(number % 3) as usize].submit(request, Box::new(waiter));
        exchange(&mut members, carry);
        result.try_recv().expect("the put is applied").expect("the put succeeds");
    };
    (0..100).for_each(&mut put_once);
    measured(&mut || (0..PUTS).for_each(&mut put_once));
    PUTS
}

fn start(folder: &Path, name: &str, clock: &Arc<AtomicU64>) -> Member {
    let urls = |name: &str| vec![format!("http://{name}:2380")];
    let mut config = Config {
        name: name.to_owned(),
        data_dir: folder.join(name),
        advertise_peer_urls: urls(name),
        raft: RaftConfig { unsafe_no_fsync: true, ..<_>::default() },
        ..Config::default()
    };
    config.bootstrap.initial_cluster.urls =
        ["m1", "m2", "m3"].map(|name| (name.into(), urls(name))).into();
    let disk = Disk {
        fs: Arc::new(OsFs),
        wal: wal::Options { sync: false, ..wal::Options::default() },
        store: backend::Options::default(),
    };
    Member::start(config, &disk, Arc::clone(clock), None).expect("the member starts")
}

/// Runs the stages of all members and delivers their messages, until no member has work.
fn exchange(members: &mut [Member; 3], carry: &mut impl FnMut(Message) -> Message) {
    let mut has_worked = true;
    while std::mem::take(&mut has_worked) {
        for sender in 0..members.len() {
            for stage in [Stage::Driver, Stage::Log, Stage::Apply] {
                if members[sender].has_work(stage) {
                    members[sender].run(stage).expect("the stage succeeds");
                    has_worked = true;
                }
            }
            for message in members[sender].take_messages() {
                let receiver = members.iter_mut().find(|member| member.id() == message.to());
                receiver.expect("messages are for members").receive(carry(message));
            }
        }
    }
}
