//! Command lines and variables with which people start images of etcd. All of them must start Quorate's image.

/// A container of one server. Words are separated by white space.
pub struct Server {
    pub env: &'static str,
    /// The directory in the container at which a volume is mounted.
    pub volume: &'static str,
    pub args: &'static str,
    /// The server's data, relative to the volume.
    pub data: &'static str,
}

/// Three containers with the names `etcd1` to `etcd3`, which form a cluster. `{name}` is the name of the container, and
/// `{members}` stands for the members with their URLs.
pub struct Cluster {
    pub env: &'static str,
    pub volume: &'static str,
    pub args: &'static str,
}

const fn server(
    env: &'static str,
    volume: &'static str,
    args: &'static str,
    data: &'static str,
) -> Server {
    Server { env, volume, args, data }
}

pub const SERVERS: [Server; 15] = [
    // Earlier images of Quorate: no command, only flags, and the former path of the server.
    server("", "/data", "", "member"),
    server(
        "",
        "/data",
        "--name a --listen-client-urls=http://0.0.0.0:2379 --advertise-client-urls=http://localhost:2379",
        "member",
    ),
    server("", "/data", "/usr/bin/quorate --name=a", "member"),
    server("", "/x", "--data-dir=/x --listen-client-urls=http://0.0.0.0:2379", "member"),
    // Variables instead of flags.
    server("ETCD_NAME=a", "/var/lib/etcd", "", "a.etcd/member"),
    server("ETCD_DATA_DIR=/x", "/x", "", "member"),
    server("", "/var/lib/etcd", "etcd", "default.etcd/member"),
    // etcd's container guide, one member.
    server(
        "",
        "/etcd-data",
        "/usr/local/bin/etcd --data-dir=/etcd-data --name node1
         --initial-advertise-peer-urls http://192.168.1.21:2380 --listen-peer-urls http://0.0.0.0:2380
         --advertise-client-urls http://192.168.1.21:2379 --listen-client-urls http://0.0.0.0:2379
         --initial-cluster node1=http://192.168.1.21:2380",
        "member",
    ),
    // The notes of etcd's releases.
    server(
        "",
        "/etcd-data",
        "/usr/local/bin/etcd --name s1 --data-dir /etcd-data
         --listen-client-urls http://0.0.0.0:2379 --advertise-client-urls http://0.0.0.0:2379
         --listen-peer-urls http://0.0.0.0:2380 --initial-advertise-peer-urls http://0.0.0.0:2380
         --initial-cluster s1=http://0.0.0.0:2380 --initial-cluster-token tkn --initial-cluster-state new
         --log-level info --logger zap --log-outputs stderr",
        "member",
    ),
    // Bitnami's compose file, and the same with a data directory.
    server(
        "ALLOW_NONE_AUTHENTICATION=yes ETCD_ADVERTISE_CLIENT_URLS=http://etcd:2379",
        "/bitnami/etcd",
        "",
        "data/member",
    ),
    server(
        "ALLOW_NONE_AUTHENTICATION=yes ETCD_ADVERTISE_CLIENT_URLS=http://etcd:2379
         ETCD_LISTEN_CLIENT_URLS=http://0.0.0.0:2379 ETCD_DATA_DIR=/bitnami/etcd/data",
        "/bitnami/etcd",
        "",
        "data/member",
    ),
    // Bitnami's volume with a command.
    server("", "/bitnami/etcd", "etcd --name=bitnami", "data/member"),
    // The module of testcontainers for Go, without and with a data directory.
    server(
        "",
        "/var/lib/etcd",
        "etcd --name=default --listen-client-urls=http://0.0.0.0:2379 --advertise-client-urls=http://0.0.0.0:2379",
        "default.etcd/member",
    ),
    server(
        "",
        "/data.etcd",
        "etcd --name=default --listen-client-urls=http://0.0.0.0:2379
         --advertise-client-urls=http://0.0.0.0:2379 --data-dir=/data.etcd",
        "member",
    ),
    // jetcd's launcher, which uses testcontainers for Java.
    server(
        "ETCD_LOG_LEVEL=info ETCD_LOGGER=zap",
        "/data.etcd",
        "etcd --name etcd0 --advertise-client-urls http://0.0.0.0:2379 --listen-client-urls http://0.0.0.0:2379
         --data-dir /data.etcd",
        "member",
    ),
];

pub const CLUSTERS: [Cluster; 4] = [
    // etcd's container guide, three members.
    Cluster {
        env: "",
        volume: "/etcd-data",
        args: "/usr/local/bin/etcd --data-dir=/etcd-data --name {name}
               --initial-advertise-peer-urls http://{name}:2380 --listen-peer-urls http://0.0.0.0:2380
               --advertise-client-urls http://{name}:2379 --listen-client-urls http://0.0.0.0:2379
               --initial-cluster {members} --initial-cluster-state new --initial-cluster-token my-etcd-token",
    },
    // Bitnami's compose file for a cluster.
    Cluster {
        env: "ALLOW_NONE_AUTHENTICATION=yes ETCD_NAME={name}
              ETCD_INITIAL_ADVERTISE_PEER_URLS=http://{name}:2380 ETCD_LISTEN_PEER_URLS=http://0.0.0.0:2380
              ETCD_LISTEN_CLIENT_URLS=http://0.0.0.0:2379 ETCD_ADVERTISE_CLIENT_URLS=http://{name}:2379
              ETCD_INITIAL_CLUSTER_TOKEN=etcd-cluster ETCD_INITIAL_CLUSTER={members}
              ETCD_INITIAL_CLUSTER_STATE=new",
        volume: "/bitnami/etcd",
        args: "",
    },
    // The module of testcontainers for Go.
    Cluster {
        env: "",
        volume: "/data.etcd",
        args: "etcd --name={name} --initial-advertise-peer-urls=http://{name}:2380
               --advertise-client-urls=http://{name}:2379 --listen-peer-urls=http://0.0.0.0:2380
               --listen-client-urls=http://0.0.0.0:2379 --initial-cluster-state=new
               --initial-cluster-token=mys3cr3ttok3n --initial-cluster={members} --data-dir=/data.etcd",
    },
    // jetcd's launcher.
    Cluster {
        env: "ETCD_LOG_LEVEL=info ETCD_LOGGER=zap",
        volume: "/data.etcd",
        args: "etcd --name {name} --advertise-client-urls http://0.0.0.0:2379
               --listen-client-urls http://0.0.0.0:2379 --data-dir /data.etcd
               --initial-advertise-peer-urls http://{name}:2380 --listen-peer-urls http://0.0.0.0:2380
               --initial-cluster {members} --initial-cluster-state new",
    },
];
