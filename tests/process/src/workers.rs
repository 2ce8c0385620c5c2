//! The number of workers of a server in a test with faults.
//!
//! A member uses its threads differently on a larger machine. For example, busy streams between the members get their
//! own threads. So these tests draw the number, and do not take it from the machine on which they run.

use testkit::Rng;

/// The variable that sets the number of workers. etcd ignores it.
pub const WORKERS_VARIABLE: &str = "TOKIO_WORKER_THREADS";

/// Returns 1, 2, 4 or 16. Each member draws again at each start, so that a test with a single seed has several numbers.
#[must_use]
pub fn draw_workers(seed: u64, member: &str, start: u64) -> usize {
    let mix = |state: u64, number: u64| Rng::new(state).next_u64() ^ number;
    let state = member.bytes().map(u64::from).fold(seed, mix);
    Rng::new(mix(state, start)).pick(&[1, 2, 4, 16])
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn the_seed_the_member_and_the_start_each_vary_the_number() {
        let drawn = |draw: &dyn Fn(u64) -> usize| BTreeSet::from_iter((0..30).map(draw));
        let all = BTreeSet::from([1, 2, 4, 16]);
        assert_eq!(drawn(&|seed| draw_workers(seed, "m0", 0)), all);
        assert_eq!(drawn(&|member| draw_workers(1, &format!("m{member}"), 0)), all);
        assert_eq!(drawn(&|start| draw_workers(1, "m0", start)), all);
    }
}
