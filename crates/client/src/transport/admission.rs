//! Lets the gRPC proxy reject a response that does not fit into its memory, before the response is received.

use crate::Error;
use api::Code;

/// Decides whether a response of this length may be received.
struct Admission(Box<dyn Fn(usize) -> bool + Send + Sync>);

tokio::task_local! {
    static ADMISSION: Admission;
}

/// Runs `calls`. While a response is incomplete, `admit` receives its length in bytes, possibly several times. If it
/// returns false, the call fails with the code `ResourceExhausted`, although the server has executed it.
pub fn admit_responses<F: Future>(
    admit: impl Fn(usize) -> bool + Send + Sync + 'static,
    calls: F,
) -> impl Future<Output = F::Output> {
    ADMISSION.scope(Admission(Box::new(admit)), calls)
}

/// Checks the announced length of a response, which is 0 until it is known.
pub(super) fn check(length: usize) -> Result<(), Error> {
    if length == 0 || ADMISSION.try_with(|admission| (admission.0)(length)).unwrap_or(true) {
        return Ok(());
    }

    let message = format!("there is no memory for a response of {length} bytes");
    Err(Error::InvalidResponse { code: Code::ResourceExhausted, message })
}
