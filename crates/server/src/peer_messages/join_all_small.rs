//! A small replacement for `join_all`, used to wait for the responses of several members.

use futures_util::future::maybe_done;
use std::future::poll_fn;
use std::task::Poll;

/// Runs the futures concurrently, and returns their results in the order of the futures. Use it only for a few futures,
/// because each wake-up polls all of them. `join_all` scales to thousands, but compiles to much more code for each type
/// of future.
pub(crate) async fn join_all_small<F: Future>(futures: impl Iterator<Item = F>) -> Vec<F::Output> {
    let mut futures: Vec<_> = futures.map(|future| Box::pin(maybe_done(future))).collect();
    poll_fn(|context| {
        let mut is_any_pending = false;
        for future in &mut futures {
            is_any_pending |= future.as_mut().poll(context).is_pending();
        }
        if is_any_pending { Poll::Pending } else { Poll::Ready(()) }
    })
    .await;
    futures.iter_mut().filter_map(|future| future.as_mut().take_output()).collect()
}

#[cfg(test)]
mod tests {
    use super::join_all_small;
    use std::time::Duration;
    use tokio::time::{Instant, sleep};

    #[tokio::test(start_paused = true)]
    async fn futures_run_concurrently_and_results_keep_their_order() {
        let began = Instant::now();
        let results = join_all_small([30, 10, 20].into_iter().map(async |seconds| {
            sleep(Duration::from_secs(seconds)).await;
            seconds
        }));
        assert_eq!(results.await, [30, 10, 20]);
        assert_eq!(began.elapsed().as_secs(), 30);
        assert_eq!(join_all_small(std::iter::empty::<std::future::Ready<u8>>()).await, [0; 0]);
    }
}
