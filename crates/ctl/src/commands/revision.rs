//! `revision raise`: raises the revision of a running cluster.

use super::no_arguments;
use crate::command::Call;
use crate::exit::Exit;
use api::quoratepb::{RaiseRequest, RaiseResponse};
use client::{Code, Error};

/// A restore raises the revision of its file by the usual amount, which no longer suffices for an older file.
pub(super) const NEW_SNAPSHOT: &str =
    "Save a new snapshot, because an older one now needs a larger --bump-revision for its restore";

pub(crate) async fn raise(call: &mut Call) -> Result<(), Exit> {
    no_arguments(call, "revision raise accepts no arguments: use --by or --above")?;
    let (amount, above) = (call.number("by"), call.number("above"));
    if amount <= 0 || above < 0 {
        return Err(Exit::bad_flag_value("--by and --above must be positive"));
    }
    let (client, request) =
        (call.connect().await?, RaiseRequest { amount, above, ..<_>::default() });
    let response: RaiseResponse = match client.call("/quoratepb.Revisions/Raise", &request).await {
        Err(Error::Other { code: Code::Unimplemented, .. }) => {
            return Err(Exit::error(
                "this member cannot raise its revision: all members must run a current Quorate",
            ));
        }
        response => response?,
    };
    let (from, to) = (response.previous_revision, response.header.unwrap_or_default().revision);
    call.io.print(format!("Raised the revision from {from} to {to}.\n"))?;
    call.io.print_error(&format!("Note: {NEW_SNAPSHOT}"));
    Ok(())
}
