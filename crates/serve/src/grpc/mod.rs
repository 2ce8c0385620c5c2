//! gRPC as a protocol: messages in HTTP bodies, the encoding of responses, and the errors of grpc-go.

pub(crate) mod errors;
pub(crate) mod framing;
pub(crate) mod handler;
pub(crate) mod large_message;
pub(crate) mod response_queue;

/// Bytes by which a received gRPC message may exceed `--max-request-bytes` (etcd `grpcOverheadBytes`).
pub const OVERHEAD_BYTES: usize = 512 * 1024;
