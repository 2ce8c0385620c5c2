//! Proxies between clients and members: `gateway` forwards connections, `grpc-proxy` forwards gRPC calls.
//!
//! The program `quorate` runs the commands in [`PROXY`], and the crate `ctl` parses their flags. So this crate is
//! between the two, in layer F9 of ARCHITECTURE.md. Of the server, it uses only the syntax and the default of
//! `--memory-budget`.

mod address;
mod gateway;
mod grpc_proxy;
mod stop;
#[cfg(test)]
mod testing;

use cli::{Command, Flag, Kind, Program};
use grpc_proxy::NO_EFFECT;

/// The commands of the server's program that start a proxy.
pub const PROXY: Program = Program { name: "quorate", etcd_name: "etcd", root: &ROOT };

static ROOT: Command =
    Command::group("", "Proxies between clients and a cluster.", &[&GATEWAY, &GRPC_PROXY]);

static GATEWAY: Command = Command::group(
    "gateway",
    "Forwards connections to the members of a cluster",
    &[&Command::leaf(gateway::start, "start", "", "Starts the gateway, which runs until it is stopped")
        .details(
            "Clients connect to the gateway, and do not need the addresses of the members. It forwards each connection\n\
             to the next reachable member without reading the data. TLS therefore works from the client to the member.",
        )
        .examples(&[
            "gateway start --endpoints 10.0.0.1:2379,10.0.0.2:2379,10.0.0.3:2379 # clients use port 23790",
        ])
        .flags(&[
            Flag::text("listen-addr", "listen address").default("127.0.0.1:23790"),
            Flag::new("endpoints", Kind::List, "127.0.0.1:2379", "comma separated etcd cluster endpoints"),
            Flag::new("retry-delay", Kind::Duration, "1m", "duration of delay before retrying failed endpoints"),
            Flag::text("discovery-srv", "domain name to query for SRV records describing cluster endpoints"),
            Flag::text("discovery-srv-name", "service name to query when using DNS discovery"),
            Flag::switch("insecure-discovery", "accept insecure SRV records"),
            Flag::text("trusted-ca-file", "no effect: the clients verify the members' certificates"),
        ])],
);

static GRPC_PROXY: Command = Command::group(
    "grpc-proxy",
    "Forwards calls to the members of a cluster",
    &[&Command::leaf(grpc_proxy::start, "start", "", "Starts the proxy, which runs until it is stopped")
        .details(
            "The proxy forwards each call to the next reachable member. All clients share its connections to the members,\n\
             and it uses one watch for all clients that watch the same keys. TLS is configured separately for the\n\
             connections from clients and to members.",
        )
        .examples(&[
            "grpc-proxy start --endpoints 10.0.0.1:2379,10.0.0.2:2379,10.0.0.3:2379 # clients use port 23790",
        ])
        .flags(&[
            Flag::text("listen-addr", "listen address").default("127.0.0.1:23790"),
            Flag::new("endpoints", Kind::List, "127.0.0.1:2379", "comma separated etcd cluster endpoints"),
            Flag::text("discovery-srv", "domain name to query for SRV records describing cluster endpoints"),
            Flag::text("discovery-srv-name", "service name to query when using DNS discovery"),
            Flag::switch("insecure-discovery", "accept insecure SRV records"),
            Flag::text("cert", "identify secure connections with etcd servers using this TLS certificate file"),
            Flag::text("key", "identify secure connections with etcd servers using this TLS key file"),
            Flag::text("cacert", "verify certificates of TLS-enabled secure etcd servers using this CA bundle"),
            Flag::switch("insecure-skip-tls-verify", "skip authentication of etcd server TLS certificates (CAUTION: this option should be enabled only for testing purposes)"),
            Flag::text("cert-file", "identify secure connections to the proxy using this TLS certificate file"),
            Flag::text("key-file", "identify secure connections to the proxy using this TLS key file"),
            Flag::text("trusted-ca-file", "require client certificates, and verify them using this CA bundle"),
            Flag::switch("allow-clients-without-cert", "with --cert, serve other machines without --trusted-ca-file; only the cluster's users and roles then protect the keys"),
            Flag::text("advertise-client-url", "address of this proxy in the member list for clients; if empty, clients receive the cluster's member list")
                .default("127.0.0.1:23790"),
            Flag::switch("auto-tls", "proxy TLS using generated certificates"),
            Flag::new("self-signed-cert-validity", Kind::Uint, "1", "validity period of the generated certificates, in years"),
            Flag::text("data-dir", "directory for the generated certificates").default("default.proxy"),
            Flag::text("client-crl-file", "certificate revocation list for client certificates"),
            Flag::new("listen-cipher-suites", Kind::List, "", "comma-separated list of TLS 1.2 cipher suites for clients, with Go's names (empty permits all supported ones)"),
            Flag::text("tls-min-version", "minimum TLS version for clients: TLS1.2 or TLS1.3").default("TLS1.2"),
            Flag::text("tls-max-version", "maximum TLS version for clients: TLS1.2 or TLS1.3 (empty permits the latest)"),
            Flag::new("endpoints-auto-sync-interval", Kind::Duration, "0s", "etcd endpoints auto sync interval (disabled by default)"),
            Flag::new("dial-keepalive-time", Kind::Duration, "0s", "time between pings to a member while calls are active; at least 10s"),
            Flag::new("dial-keepalive-timeout", Kind::Duration, "20s", "time limit for a member's reply to a ping"),
            Flag::switch("permit-without-stream", "with --dial-keepalive-time, send pings even with no active calls"),
            Flag::new("max-send-bytes", Kind::Int, "1572864", NO_EFFECT),
            Flag::new("max-recv-bytes", Kind::Int, "2147483647", NO_EFFECT),
            Flag::new("grpc-keepalive-min-time", Kind::Duration, "5s", NO_EFFECT),
            Flag::new("grpc-keepalive-interval", Kind::Duration, "2h0m0s", NO_EFFECT),
            Flag::new("grpc-keepalive-timeout", Kind::Duration, "20s", NO_EFFECT),
            Flag::new("max-concurrent-streams", Kind::Uint, "4294967295", NO_EFFECT),
            Flag::switch("enable-pprof", NO_EFFECT),
            Flag::switch("debug", NO_EFFECT),
            Flag::switch("experimental-enable-grpc-logging", NO_EFFECT),
            Flag::switch("experimental-serializable-ordering", "ensure serializable reads have monotonically increasing store revisions across endpoints"),
            Flag::text("namespace", "string to prefix to all keys for namespacing requests"),
            Flag::text("memory-budget", "memory for clients, such as 1GiB; auto is half of the container's limit, or 512MiB (not in etcd)")
                .default("auto"),
            Flag::text("resolver-prefix", "prefix to use for registering proxy (must be shared with other grpc-proxy members)"),
            Flag::number("resolver-ttl", "specify TTL, in seconds, when registering proxy endpoints"),
            Flag::text("metrics-addr", "additional URL for /metrics and /health only, such as http://127.0.0.1:9090"),
            Flag::text("experimental-leasing-prefix", "prefix of the keys that record which proxy caches a key; the proxy serves cached keys itself"),
        ])],
);
