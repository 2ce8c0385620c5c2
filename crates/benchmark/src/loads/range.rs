//! `range`: reads single keys or ranges.

use crate::args::{Consistency, Range as RangeFlags};
use crate::bench::Bench;
use crate::engine::{Call, CallKind, Load, RequestContext, Step};
use crate::keys::{Rng, key, prefix_end};
use crate::scan;
use crate::wire::Method;
use anyhow::{Result, ensure};
use api::etcdserverpb::RangeRequest;
use bytes::Bytes;
use prost::Message as _;

/// Runs the sub-command.
pub(crate) fn run(mut bench: Bench, flags: &RangeFlags) -> Result<()> {
    let has_keys = flags.key.is_some() || flags.prefix || flags.key_space_size > 0;
    ensure!(has_keys, "a key, --prefix or --key-space-size is required");
    println!("bench with {} range", flags.consistency.name());
    let mut load = RangeLoad::new(flags);
    let mut recorders = [bench.recorder("range")];
    // A group is a load with its clients, its number of requests and its rate.
    let group = bench.group(&mut load, flags.total, flags.rate);
    // The run ends after a fixed time, or when all requests are complete.
    let run_length = bench.run_length();
    let outcome = bench.run(&mut [group], run_length, &mut recorders)?;
    bench.show(&recorders[0], outcome.seconds)?;
    // The cost is the usage of resources, such as processor time.
    bench.show_cost(&outcome)?;
    bench.finish()
}

impl Consistency {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::L => "linearizable",
            Self::S => "serializable",
        }
    }
}

struct RangeLoad {
    /// The template for the request that starts a read. With `--key-space-size`, each read sets a random key in it.
    template: RangeRequest,
    flags: RangeFlags,
    rng: Rng,
    /// For each slot (a client of the load), the revision of the first page of its current read. The following pages
    /// are read at the same revision. 0 until the slot has received that page.
    page_revisions: Vec<i64>,
}

/// The number of keys in a page with `--paginate`. Kubernetes' watch cache uses the same size.
const PAGE: i64 = 10_000;

/// The seed for the choice of keys.
const SEED: u64 = 3;

impl RangeLoad {
    fn new(flags: &RangeFlags) -> Self {
        let mut key: Bytes = flags.key.clone().unwrap_or_default().into();
        let mut range_end: Bytes = flags.end.clone().unwrap_or_default().into();
        if flags.prefix {
            range_end = prefix_end(&key);
            if key.is_empty() {
                // An empty key is invalid, so a read of all keys starts at the lowest key.
                key = Bytes::from_static(&[0]);
            }
        }
        let template = RangeRequest {
            key,
            range_end,
            limit: if flags.paginate { PAGE } else { flags.limit },
            serializable: flags.consistency == Consistency::S,
            keys_only: flags.keys_only,
            count_only: flags.count_only,
            ..RangeRequest::default()
        };
        Self { template, flags: flags.clone(), rng: Rng::new(SEED), page_revisions: Vec::new() }
    }

    fn next_call(&self) -> Call {
        // The responses to ranges can be large, so the engine only counts their bytes (`CallKind::LengthOnly`). It does
        // not call `response` for them, so their content is not checked. With `CallKind::Call`, it does call
        // `response`. Pages need that, because the next page starts after their last key.
        let is_single_key = self.template.range_end.is_empty();
        Call {
            method: if self.flags.stream { Method::RangeStream } else { Method::Range },
            recorder: 0,
            kind: if is_single_key || self.flags.paginate {
                CallKind::Call
            } else {
                CallKind::LengthOnly
            },
        }
    }
}

impl Load for RangeLoad {
    fn request(
        &mut self,
        RequestContext { slot, .. }: RequestContext,
        message: &mut Vec<u8>,
    ) -> Call {
        if self.flags.key_space_size > 0 {
            let number = self.rng.below(self.flags.key_space_size);
            let prefix = self.flags.key.as_deref().unwrap_or_default();
            self.template.key = key(prefix, self.flags.key_size, number);
        }
        if self.page_revisions.len() <= slot {
            self.page_revisions.resize(slot + 1, 0);
        }
        self.page_revisions[slot] = 0;
        self.template.encode(message).expect("writing to a vector succeeds");
        self.next_call()
    }

    fn response(&mut self, slot: usize, response: &[u8], message: &mut Vec<u8>) -> Step {
        // Field 1 of RangeStreamResponse is the RangeResponse.
        let response =
            if self.flags.stream { scan::bytes(response, 1).unwrap_or(response) } else { response };
        let keys = scan::all_bytes(response, KVS);
        if self.flags.key_space_size > 0 {
            // With `--count-only`, the response contains no keys.
            let is_found = if self.flags.count_only {
                scan::number(response, COUNT) == 1
            } else {
                keys.count() == 1
            };
            return if is_found { Step::Done } else { Step::Failed("a key is missing") };
        }
        if !self.flags.paginate || scan::number(response, MORE) == 0 {
            // A stream can split its response into several messages, so a single message need not have the revision.
            let has_revision = self.flags.stream || scan::revision(response) > 0;
            return if has_revision {
                Step::Done
            } else {
                Step::Failed("the response to a read has no revision")
            };
        }
        if self.page_revisions[slot] == 0 {
            self.page_revisions[slot] = scan::revision(response);
        }
        // Field 1 of KeyValue is the key.
        let Some(last) = keys.last().and_then(|kv| scan::bytes(kv, 1)) else {
            return Step::Failed("a page has no keys");
        };
        let next = RangeRequest {
            // The lowest key after `last`.
            key: [last, &[0]].concat().into(),
            revision: self.page_revisions[slot],
            ..self.template.clone()
        };
        next.encode(message).expect("writing to a vector succeeds");
        Step::Continue(self.next_call())
    }
}

/// Field numbers of RangeResponse.
pub(crate) const KVS: u64 = 2;
pub(crate) const MORE: u64 = 3;
const COUNT: u64 = 4;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::args::{self, Cli};
    use api::etcdserverpb::RangeResponse;
    use clap::Parser as _;

    #[test]
    fn with_count_only_the_count_shows_whether_a_key_exists() {
        let words = ["benchmark", "range", "--key-space-size=10", "--count-only"];
        let cli = Cli::try_parse_from(words).expect("the flags are valid");
        let args::SubCommand::Range(flags) = cli.load else { panic!("the sub-command is `range`") };
        let mut load = RangeLoad::new(&flags);
        for (count, is_done) in [(1, true), (0, false)] {
            let response = RangeResponse { count, ..RangeResponse::default() }.encode_to_vec();
            let step = load.response(0, &response, &mut Vec::new());
            assert_eq!(matches!(step, Step::Done), is_done, "{count}");
        }
    }
}
