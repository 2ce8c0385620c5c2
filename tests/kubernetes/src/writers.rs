//! A load on the API server that checks its results.

use crate::{Api, TIMEOUT, items, name, text, wait_until};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinSet;

const PATH: &str = "/api/v1/namespaces/default/configmaps";
const WRITERS: usize = 6;

/// Clients that create `ConfigMap`s and read them again, and a watch of these objects.
pub struct Writers {
    label: String,
    is_stopping: Arc<AtomicBool>,
    count: Arc<AtomicUsize>,
    tasks: JoinSet<Written>,
    watched: watch::Receiver<BTreeSet<String>>,
}

/// The results of [`Writers`].
#[derive(Default)]
pub struct Written {
    /// The names of the objects whose creation was acknowledged.
    pub names: BTreeSet<String>,
    /// The errors of the failed requests.
    pub errors: Vec<String>,
}

impl Writers {
    /// Starts the clients. The names of their objects begin with `label`.
    pub async fn start(api: &Api, label: &str) -> Self {
        let path = format!("{PATH}?watch=true&resourceVersion=0&labelSelector={label}");
        let events = api.open("GET", &path, &Value::Null).await.expect("the watch starts");
        let (sender, watched) = watch::channel(BTreeSet::new());
        tokio::spawn(follow(events, sender));
        let (is_stopping, count, tasks) = Default::default();
        let mut writers = Self { label: label.to_owned(), is_stopping, count, tasks, watched };
        (0..WRITERS).for_each(|writer| writers.spawn(api.clone(), writer));
        writers.wait_for_progress().await;
        writers
    }

    fn spawn(&mut self, api: Api, writer: usize) {
        let (is_stopping, count) = (Arc::clone(&self.is_stopping), Arc::clone(&self.count));
        let label = self.label.clone();
        self.tasks.spawn(async move {
            let mut written = Written::default();
            // Limits the number of objects on a fast machine.
            let mut pace = tokio::time::interval(Duration::from_millis(30));
            for number in (0_u64..).take_while(|_| !is_stopping.load(Ordering::Relaxed)) {
                pace.tick().await;
                let name = format!("{label}-{writer}-{number}");
                let object = json!({"metadata": {"name": name, "labels": {&label: ""}}});
                let mut result = api.send("POST", PATH, &object).await;
                if result.is_ok() {
                    result = api.get(&format!("{PATH}/{name}")).await;
                    written.names.insert(name);
                    count.fetch_add(1, Ordering::Relaxed);
                }
                written.errors.extend(result.err().map(|error| error.to_string()));
            }
            written
        });
    }

    /// Waits for 50 further objects.
    pub async fn wait_for_progress(&self) {
        let count = || self.count.load(Ordering::Relaxed);
        let target = count() + 50;
        wait_until("the writers make progress", async || count() >= target).await;
    }

    /// Stops the clients. Checks that no read was stale, and that the watch has shown each object once and in order.
    pub async fn stop(mut self) -> Written {
        self.is_stopping.store(true, Ordering::Relaxed);
        let mut all = Written::default();
        for written in self.tasks.join_all().await {
            all.names.extend(written.names);
            all.errors.extend(written.errors);
        }
        assert_eq!(all.errors.iter().find(|error| error.contains("404 Not Found")), None);
        let complete = self.watched.wait_for(|watched| watched.is_superset(&all.names));
        let complete = tokio::time::timeout(TIMEOUT, complete).await;
        assert!(complete.expect("the watch shows all objects").is_ok(), "the watch has ended");
        all
    }
}

impl Written {
    /// Checks that a list in pages has each acknowledged object once.
    pub async fn assert_stored(&self, api: &Api) {
        let (mut stored, mut token) = (BTreeSet::new(), String::new());
        loop {
            let page = api.get(&format!("{PATH}?limit=500&continue={token}")).await;
            let page = page.expect("the list succeeds");
            assert!(
                items(&page["items"]).iter().all(|object| stored.insert(name(object).to_owned()))
            );
            let Some(next) = page["metadata"]["continue"].as_str() else { break };
            token = next.to_owned();
        }
        let lost: Vec<_> = self.names.difference(&stored).collect();
        assert!(lost.is_empty(), "lost objects: {lost:?}");
    }
}

/// Collects the names in the events of a watch, until it ends or the receiver is dropped.
async fn follow(mut events: Incoming, names: watch::Sender<BTreeSet<String>>) {
    let (mut buffer, mut previous) = (Vec::new(), 0_u64);
    while let Some(Ok(frame)) = events.frame().await
        && !names.is_closed()
    {
        buffer.extend(frame.into_data().unwrap_or_default());
        while let Some(end) = buffer.iter().position(|byte| *byte == b'\n') {
            let event: Value =
                serde_json::from_slice(buffer.drain(..=end).as_slice()).expect("an event is JSON");
            assert_eq!(event["type"], "ADDED", "{event}");
            let object = &event["object"];
            let revision =
                text(&object["metadata"]["resourceVersion"]).parse().expect("it is a revision");
            assert!(revision > previous, "after revision {previous}: {event}");
            previous = revision;
            names.send_modify(|names| assert!(names.insert(name(object).to_owned()), "{event}"));
        }
    }
}
