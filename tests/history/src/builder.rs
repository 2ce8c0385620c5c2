//! Creates members with a history. The tests of a process share the created files.

use crate::files::Files;
use crate::member::options;
use crate::{Event, Expected, Member};
use api::etcdserverpb as pb;
use api::etcdserverpb::cluster_client::ClusterClient;
use process::{Program, Server};
use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, LazyLock, Mutex, PoisonError};
use testkit::Rng;
use tokio::sync::OnceCell;

/// The description of a history: the program, the seed, and the required events.
#[derive(Clone, Debug)]
pub struct HistoryBuilder {
    program: Program,
    seed: u64,
    required: Vec<Event>,
}

/// The result of a history: the member's files and the expected content.
#[derive(Debug)]
struct Created {
    files: Files,
    expected: Expected,
}

/// The program, seed and required events.
type Key = (PathBuf, u64, Vec<Event>);

/// The results so far. The first test that needs a history creates it, and the others wait.
static CREATED: LazyLock<Mutex<HashMap<Key, Arc<OnceCell<Created>>>>> =
    LazyLock::new(Mutex::default);

impl HistoryBuilder {
    /// Describes a history of a program. `QUORATE_SEED` replaces the seed.
    ///
    /// # Panics
    /// If the variable is not a number.
    #[must_use]
    pub fn new(program: &Program, seed: u64) -> Self {
        let seed = std::env::var("QUORATE_SEED")
            .map_or(seed, |seed| seed.parse().expect("QUORATE_SEED is a number"));
        Self { program: program.clone(), seed, required: Vec::new() }
    }

    /// Requires an event. The required events happen in the order of the calls, and the seed adds others.
    #[must_use]
    pub fn with(mut self, event: Event) -> Self {
        self.required.push(event);
        self
    }

    /// Starts the program on a copy of the member's directory.
    ///
    /// # Panics
    /// If an event fails, or the member does not start.
    pub async fn start(&self) -> Member {
        self.start_as(&self.program).await
    }

    /// Starts another program on a copy. Quorate imports the directories of etcd.
    ///
    /// # Panics
    /// As [`HistoryBuilder::start`].
    pub async fn start_as(&self, program: &Program) -> Member {
        let mut server = Server::prepare(program, options(program, self.seed));
        let expected = self.copy_to(&server.data_dir()).await;
        server.restart();
        let mut member = Member::new(server, expected, self.seed).await;
        // The copy has new ports, which members that join later must know.
        let (id, peer_urls) = (member.expected.id, vec![member.server.peer_url()]);
        let update = member.change_request(pb::MemberUpdateRequest { id, peer_urls }).await;
        let response = ClusterClient::new(member.channel.clone()).member_update(update).await;
        response.expect("the URL of the member can change");
        member.set_member(id, false);
        member
    }

    /// Copies the member's data directory, and returns its expected content.
    ///
    /// # Panics
    /// If an event fails, or the directory exists.
    pub async fn copy_to(&self, data_dir: &Path) -> Expected {
        self.print();
        let cell = self.cell();
        let created = cell.get_or_init(|| self.create()).await;
        created.files.write(data_dir).expect("the directory is new");
        created.expected.clone()
    }

    /// Returns the place for the result of this history.
    fn cell(&self) -> Arc<OnceCell<Created>> {
        let key = (self.program.path.clone(), self.seed, self.required.clone());
        let mut results = CREATED.lock().unwrap_or_else(PoisonError::into_inner);
        Arc::clone(results.entry(key).or_default())
    }

    async fn create(&self) -> Created {
        let mut random = Rng::new(!self.seed);
        let mut member = Member::start(&self.program, self.seed).await;
        member.write().await;
        for event in Event::choose(&self.required, &mut random) {
            println!("{event:?}");
            member.perform(event).await;
        }
        // The store of a killed member is older than its log.
        if random.one_in(2) {
            member.server.kill();
        } else {
            member.stop();
        }
        let files =
            Files::read(&member.server.data_dir()).expect("the member's files are readable");
        Created { files, expected: member.expected }
    }

    /// Prints the command that repeats the calling test. Cargo shows it only if the test fails.
    fn print(&self) {
        let package = std::env::var("CARGO_PKG_NAME").unwrap_or_default();
        let thread = std::thread::current();
        let test = thread.name().unwrap_or_default();
        let Self { program, seed, required } = self;
        println!(
            "a history of {} with {required:?}: QUORATE_SEED={seed} cargo test -p {package} {test}",
            program.name
        );
    }
}
