//! `POST /quorate/image`: sends the store to a member whose own store is damaged (`repair/whole_store.rs`).

use crate::backup::image::{Format, image_for_repair};
use crate::membership::neighbours::{ImageRefusal, ImageRequest};
use crate::peer_messages::request_body;
use crate::repair::whole_store;
use crate::server::Server;
use futures_util::StreamExt as _;
use http_body_util::StreamBody;
use hyper::body::{Frame, Incoming};
use hyper::{Method, Request, Response, StatusCode};
use peer::internal::{ResponseBody, http_error, method_not_allowed};
use prost::Message as _;

/// Maximum size of the request in bytes. It has a few numbers.
const REQUEST_BYTES_MAX: usize = 1024;

pub(super) async fn respond(server: &Server, request: Request<Incoming>) -> Response<ResponseBody> {
    if request.method() != Method::POST {
        return method_not_allowed("POST");
    }
    let too_large = (StatusCode::BAD_REQUEST, request_body::UNREADABLE);
    let request = match request_body::read(request.into_body(), REQUEST_BYTES_MAX, too_large).await
    {
        Ok(body) => ImageRequest::decode(body).unwrap_or_default(),
        Err(failure) => return failure,
    };
    if !server.is_ticket_of(request.id, request.ticket).await {
        return http_error(
            StatusCode::FORBIDDEN,
            "the sender has not confirmed the request at its peer URL",
        );
    }
    let format = if request.accepts_lz4 { Format::CompressedStream } else { Format::StoreStream };
    let image = match whole_store::check_image_request(&server.shared, &request) {
        Ok(()) => image_for_repair(&server.shared, format).await,
        Err(ImageRefusal::Other(reason)) => Err(reason),
        Err(_) => return http_error(StatusCode::CONFLICT, ImageRefusal::HAS_FORGOTTEN),
    };
    let image = match image {
        Ok(image) => image,
        Err(reason) => return http_error(StatusCode::SERVICE_UNAVAILABLE, &reason),
    };
    tracing::info!(
        to = member::format_id(request.id),
        bytes = image.bytes,
        "sending the store to a damaged member"
    );
    let parts = image.into_body();
    Response::new(ResponseBody::new(StreamBody::new(parts.map(|part| part.map(Frame::data)))))
}
