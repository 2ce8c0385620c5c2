//! `/debug/vars`: the variables that etcd publishes with Go's package `expvar`, as far as Quorate has an equivalent.
//!
//! Source: etcd `server/etcdserver/api/etcdhttp/debug.go`, Go's `expvar`.

use crate::body::Response;
use crate::metrics::Process;
use crate::responses::respond;
use http::StatusCode;
use serde_json::json;
use server::Server;

/// Returns the variables as JSON. Compat: the top-level names, their order and the line breaks are the same as in etcd.
pub(super) async fn vars(server: &Server) -> Response {
    let process = tokio::task::spawn_blocking(Process::read).await.unwrap_or_default();
    let arguments = config::redact_args(std::env::args_os());
    let memory = &process.memory;
    // Compat: etcd reports Go's `runtime.MemStats`. Quorate reports only the fields that it can approximate with the
    // memory figures of the process, in bytes. It has no garbage collections to count.
    let memstats = json!({
        "Alloc": memory.resident_private,
        "Sys": memory.data + memory.stack,
        "HeapAlloc": memory.resident_private,
        "HeapSys": memory.data,
        "HeapIdle": memory.non_resident(),
        "HeapInuse": memory.resident_private,
        "HeapReleased": memory.non_resident(),
        "StackInuse": memory.stack,
        "StackSys": memory.stack,
        "NumGC": 0,
    });
    let raft = match server.raft_status_json().await {
        Ok(status) => status,
        Err(_) => "null".to_owned(),
    };
    let text = format!(
        "{{\n\"cmdline\": {},\n\"file_descriptor_limit\": {},\n\"memstats\": {memstats},\n\
         \"raft.status\": {raft}\n}}\n",
        json!(arguments),
        process.file_limit,
    );
    respond(StatusCode::OK, "application/json; charset=utf-8", text)
}
