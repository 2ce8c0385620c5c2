//! The parts that only Quorate's own crates use. Any release can change them.

pub use crate::peer_request::{PeerRequest, PeerResponse, RequestError};
pub use crate::response::{ResponseBody, http_error, http_response, method_not_allowed};
pub use crate::serve::{
    CONNECTIONS_MAX, FallbackHandler, OnRuntime, connections_max, open_files_max, reject_browser,
};
pub use crate::settings::TIMEOUT_MIN;
pub use crate::standalone_request::{
    GetError, MemberResponse, download, get, rejects_certificate, request_once,
};
pub use crate::stream_thread::use_processors;

/// The encodings of messages on streams.
pub mod codec {
    pub use crate::codec::*;
}
