//! The greeting of a peer, and the file `member/history`.

use lineage::{Channel, Greeting, Guard, LogState, Position, Progress, Record};
use member::{Cluster, Member};
use prost::Message as _;
use std::time::Duration;

/// Maximum size of a greeting in a cluster of three, whatever the peers have sent.
const HEADER_BYTES_MAX: usize = 4096;

/// Uses the input as a header and as a file, and then without their encodings as the greeting and the record of a guard.
pub(crate) fn run(input: &[u8]) {
    let _ = (Greeting::from_header(input), Record::from_file(input));
    let cluster =
        Cluster::with_members((1..=3).map(|id| Member { id, ..Member::default() }).collect());
    let progress = Progress { term: 3, entry: Position { term: 3, index: 9 } };
    let log = LogState {
        current: progress,
        durable: progress,
        committed: progress.entry,
        ..LogState::default()
    };
    let saved = Record::decode(input).ok().map(|record| Record { id: 1, ..record });
    let mut guard =
        Guard::new(Record::for_start(saved, 1, progress.term, 7), log, Duration::from_secs(1));
    let request = Channel::Request { is_connected: true };
    for (seconds, from, channel) in [(0, 2, Channel::Response), (1, 3, request), (9, 2, request)] {
        let greeting =
            Greeting::decode(input).ok().map(|greeting| Greeting { from, to: 1, ..greeting });
        let now = Duration::from_secs(seconds);
        let _ = guard.receive(from, greeting, channel, &cluster, now);
        guard.poll(&cluster, now);
        let own = guard.greeting(from, &cluster, now);
        assert!(own.to_header().len() <= HEADER_BYTES_MAX);
        assert_eq!(Greeting::from_header(own.to_header().as_bytes()), Some(own));
        assert_eq!(Record::from_file(&guard.record().to_file()).as_ref(), Some(guard.record()));
    }
}
