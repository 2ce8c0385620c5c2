//! Membership changes of a member whose stages run on the thread of the test.

use quorate_server::simulated::{Change, Disk, Member, Stage};
use quorate_server::{Config, Error, RequestResult};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, sync_channel};
use vfs::MemFs;

fn open(fs: &MemFs, millis: &Arc<AtomicU64>) -> Member {
    let disk = Disk {
        fs: Arc::new(fs.clone()),
        wal: wal::Options::default(),
        store: backend::Options::default(),
    };
    let config = Config { data_dir: "/data".into(), ..Config::default() };
    Member::start(config, &disk, Arc::clone(millis), None).expect("a sound directory")
}

fn change(member: &mut Member, change: &Change) -> Receiver<RequestResult> {
    let (sender, result) = sync_channel(1);
    member.propose_change(
        change,
        Box::new(move |its| sender.send(its.answer).expect("this test waits")),
    );
    member.settle().expect("the disk works");
    result
}

#[test]
fn a_rejected_change_has_no_effect_after_a_restart() {
    let (fs, millis) = (MemFs::new(), Arc::new(AtomicU64::new(1)));
    let mut member = open(&fs, &millis);
    member.settle().expect("the disk works");
    let own = member.cluster().members().next().expect("it is alone").clone();
    let twin = member::Member { id: 77, ..own.clone() };
    let error = change(&mut member, &Change::Add(twin)).try_recv().expect("it was applied");
    assert_eq!(error, Err(Error::Api(api::Error::PeerUrlExist)));
    let alone = |member: &Member| {
        let (_, conf_state) = member.configuration().expect("no snapshot came");
        assert_eq!((conf_state.voters, conf_state.learners.len()), (vec![own.id], 0));
    };
    alone(&member);
    // Both the store and the log have the entry.
    let applied = member.applied();
    while member.store_synced() < applied {
        millis.fetch_add(100, Ordering::Relaxed);
        member.run(Stage::Store).expect("a disk that works");
    }
    drop(member);
    let mut member = open(&fs, &millis);
    assert_eq!(member.with_machine(apply::StateMachine::consistent_index), applied);
    member.settle().expect("the disk works");
    alone(&member);
    assert!(member.raft().leads, "nobody else's vote is needed");
}
