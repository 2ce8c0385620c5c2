//! Tests of inline tasks, also in many interleavings of their threads (`tests/schedules`).

use super::*;
use crate::sync::{AtomicUsize, Builder};
use futures_util::task::AtomicWaker;
use net::boxed;
use schedules::block_on;
use std::future::poll_fn;
use std::sync::atomic::Ordering;

/// The number of interleavings in a check.
const ORDERS: u64 = 2000;

/// Counts events, like the outbox of a connection, and the polls of the future that waits for them.
#[derive(Default)]
struct Events {
    sent: AtomicUsize,
    polls: AtomicUsize,
    waker: AtomicWaker,
}

impl Events {
    fn send(&self) {
        self.sent.fetch_add(1, Ordering::SeqCst);
        self.waker.wake();
    }

    fn polls(&self) -> usize {
        self.polls.load(Ordering::SeqCst)
    }
}

/// Returns a task that waits for `count` events, and then calls `finish`.
fn task(count: usize, finish: fn()) -> (InlineTask, Arc<Events>) {
    let events = Arc::<Events>::default();
    let received = Arc::clone(&events);
    let future = poll_fn(move |context| {
        received.waker.register(context.waker());
        let sent = received.sent.load(Ordering::SeqCst);
        received.polls.fetch_add(1, Ordering::SeqCst);
        if sent < count { Poll::Pending } else { Poll::Ready(()) }.map(|()| finish())
    });
    (InlineTask::new(boxed(future)), events)
}

/// The task that owns an [`InlineTask`]. It counts its wake-ups.
#[derive(Default)]
struct Owner(AtomicUsize);

impl Wake for Owner {
    fn wake(self: Arc<Self>) {
        self.0.fetch_add(1, Ordering::SeqCst);
    }
}

impl Owner {
    fn poll(self: &Arc<Self>, task: &mut InlineTask) -> Poll<()> {
        Pin::new(task).poll(&mut Context::from_waker(&Arc::clone(self).into()))
    }

    fn wakes(&self) -> usize {
        self.0.load(Ordering::SeqCst)
    }
}

/// Returns a task that waits for events, with its owner.
fn waiting_task(count: usize, finish: fn()) -> (InlineTask, Arc<Events>, Arc<Owner>) {
    let ((mut task, events), owner) = (task(count, finish), Arc::<Owner>::default());
    assert!(owner.poll(&mut task).is_pending());
    (task, events, owner)
}

#[test]
fn a_collected_task_is_polled_without_its_owner_until_it_completes() {
    let (mut task, events, owner) = waiting_task(2, || ());
    collect_wakes(|| events.send()).1.poll();
    assert_eq!((events.polls(), owner.wakes()), (2, 0));
    collect_wakes(|| events.send()).1.poll();
    assert_eq!((events.polls(), owner.wakes()), (3, 1));
    assert!(owner.poll(&mut task).is_ready());
    assert_eq!((events.polls(), format!("{task:?}").as_str()), (3, "InlineTask { .. }"));
}

/// The owner may have received requests, which the driver's thread must not process.
#[test]
fn a_task_whose_owner_is_woken_is_left_to_it() {
    let (_task, events, owner) = waiting_task(9, || ());
    let ((), woken) = collect_wakes(|| events.send());
    Waker::from(Arc::clone(&woken.0[0])).wake();
    woken.poll();
    assert_eq!((events.polls(), owner.wakes()), (1, 1));
}

#[test]
fn tasks_above_the_limit_are_woken_on_their_own_threads() {
    let _limit = INLINE_TASKS_MAX.set(2);
    let tasks = [(); 3].map(|()| waiting_task(9, || ()));
    collect_wakes(|| tasks.iter().for_each(|(_, events, _)| events.send())).1.poll();
    let counts = tasks.each_ref().map(|(_, events, owner)| (events.polls(), owner.wakes()));
    assert_eq!(counts, [(2, 0), (2, 0), (1, 1)]);
}

#[test]
fn a_panic_of_the_future_reaches_its_owner() {
    let (mut task, events, owner) = waiting_task(1, || panic!("a bug in a handler"));
    collect_wakes(|| events.send()).1.poll();
    assert_eq!(owner.wakes(), 1);
    let panic = catch_unwind(AssertUnwindSafe(|| owner.poll(&mut task))).unwrap_err();
    assert_eq!(panic.downcast_ref(), Some(&"a bug in a handler"));
}

#[test]
fn a_panic_of_the_collecting_thread_loses_no_wake_up() {
    let (mut task, events, owner) = waiting_task(9, || ());
    let work = || {
        events.send();
        panic!("a bug in a stage")
    };
    assert!(catch_unwind(AssertUnwindSafe(|| collect_wakes::<()>(work))).is_err());
    assert_eq!(owner.wakes(), 1);
    assert!(owner.poll(&mut task).is_pending());
    events.send();
    assert_eq!(owner.wakes(), 2, "the thread does not collect any more");
}

#[test]
fn the_future_spawns_on_the_runtime_of_its_owner() {
    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    let spawn = || drop(tokio::spawn(std::future::pending::<()>()));
    let (_task, events, _) = runtime.block_on(async { waiting_task(1, spawn) });
    collect_wakes(|| events.send()).1.poll();
    assert_eq!(runtime.metrics().num_alive_tasks(), 1);
}

/// A lost wake-up leaves the owner waiting forever, which the check reports as a deadlock.
#[test]
fn no_wake_up_is_lost_in_any_interleaving() {
    schedules::check(ORDERS, || {
        let (task, events) = task(3, || ());
        let (inline, ordinary) = (Arc::clone(&events), Arc::clone(&events));
        let driver = move || (0..2).for_each(|_| collect_wakes(|| inline.send()).1.poll());
        let threads = [Builder::new().spawn(driver), Builder::new().spawn(move || ordinary.send())];
        block_on(task);
        threads.into_iter().for_each(|thread| thread.unwrap().join().unwrap());
    });
}

/// Otherwise, the socket of a cancelled connection would stay open.
#[test]
fn the_future_is_dropped_with_its_task_in_any_interleaving() {
    schedules::check(ORDERS, || {
        let (task, events, _owner) = waiting_task(9, || ());
        let inline = Arc::clone(&events);
        let driver = Builder::new().spawn(move || collect_wakes(|| inline.send()).1.poll());
        drop(task);
        driver.unwrap().join().unwrap();
        assert_eq!(Arc::strong_count(&events), 1);
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn only_the_owning_task_can_block_in_place() {
    let (sender, woken) = tokio::sync::oneshot::channel();
    let mut task = InlineTask::new(boxed(async {
        assert!(InlineTask::can_block_in_place());
        woken.await.unwrap();
        assert!(!InlineTask::can_block_in_place());
    }));
    assert!(futures_util::FutureExt::now_or_never(&mut task).is_none());
    collect_wakes(|| sender.send(())).1.poll();
    task.await;
}
