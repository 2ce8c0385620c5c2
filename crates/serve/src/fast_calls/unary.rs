//! Starts the fast calls that have one request and one response (`Put`, `Txn`, `DeleteRange` and `Range`), and sends
//! their results.

use crate::call::encode::{CallResponse, range_bytes};
use crate::call::gate::Call;
use crate::call::resources::BudgetedResponse;
use crate::grpc::large_message::{Delivered, LargeMessage};
use crate::services::kv;
use api::etcdserverpb::{DeleteRangeRequest, PutRequest, RangeRequest, TxnRequest};
use grpc::Status;
use http2::Responder;
use prost::Message as _;

pub(super) fn put(call: Call<'_>, request: PutRequest, responder: Responder<CallResponse>) {
    kv::put(call, request, Some(responder.closed_flag()), move |result| {
        respond(responder, result, CallResponse::Put, |response| response.encode_to_vec());
    });
}

pub(super) fn txn(call: Call<'_>, request: TxnRequest, responder: Responder<CallResponse>) {
    kv::txn(call, request, Some(responder.closed_flag()), move |result| {
        respond(responder, result, CallResponse::Txn, |response| response.encode_to_vec());
    });
}

pub(super) fn delete_range(
    call: Call<'_>,
    request: DeleteRangeRequest,
    responder: Responder<CallResponse>,
) {
    kv::delete_range(call, request, Some(responder.closed_flag()), move |result| {
        respond(responder, result, CallResponse::DeleteRange, |response| response.encode_to_vec());
    });
}

pub(super) fn range(call: Call<'_>, request: RangeRequest, responder: Responder<CallResponse>) {
    kv::range(call, request, move |result| {
        respond(responder, result, CallResponse::Range, range_bytes)
    });
}

/// Sends the result of a call: a response, or only an error status.
///
/// A small response is wrapped with `small`, and encoded later by the connection's task. A large response is encoded
/// here with `encode`, so that the connection's task need not spend time on that.
///
/// Only a large response has a reservation in the memory budget for responses (`BudgetedResponse::share`). The encoded
/// bytes keep that reservation until they are sent.
fn respond<T>(
    responder: Responder<CallResponse>,
    result: Result<Delivered<T>, Status>,
    small: impl FnOnce(T) -> CallResponse,
    encode: impl FnOnce(T) -> Vec<u8>,
) {
    match result {
        Ok(Delivered::Whole(BudgetedResponse { response, share: None })) => {
            responder.send_last(small(response))
        }
        Ok(Delivered::Whole(BudgetedResponse { response, share: Some(reservation) })) => {
            let bytes = encode(response);
            // The unencoded response is now dropped, so release the part of the reservation that covered it.
            reservation.release_records();
            responder.send_last(CallResponse::Encoded(reservation.attach_to(bytes)));
        }
        Ok(Delivered::Parts(response)) => {
            let len = response.encoded_len();
            responder.send_in_parts(LargeMessage::protobuf(*response), len);
        }
        Err(status) => responder.finish(status),
    }
}
