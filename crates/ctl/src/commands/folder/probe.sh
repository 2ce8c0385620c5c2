# shellcheck shell=bash
# Reports the state of the member on this host. It needs no privileges, and neither Quorate nor curl.
# `ssh.rs` appends the calls: `health HOST PORT` for each metrics port, `peer HOST PORT` for each peer port, and `conclude`.

export LC_ALL=C
is_refused=false

report() {
    echo "quorate-member: $*"
    exit
}

# Prints "connected", and the page at the path $3 if there is one.
request() {
    # shellcheck disable=SC2016 # The inner shell expands the arguments.
    timeout 3 bash -c 'exec 3<>"/dev/tcp/$1/$2" || exit
        echo connected
        [ -z "$3" ] || { printf "GET %s HTTP/1.0\r\n\r\n" "$3" >&3 && cat <&3; }' bash "$@" </dev/null 2>&1
}

health() {
    # Unlike /readyz, this page needs no quorum.
    metrics=$(request "$1" "$2" /metrics)
    case "$? $metrics" in
    "124 connected") report waiting ;;
    "0 "*etcd_server_has_leader*) ;;
    *) return ;;
    esac
    case $(request "$1" "$2" /readyz) in
    connected?HTTP/1.?" 200 "*) report serving "$(echo "$metrics" | grep -c '^etcd_network_known_peers{')" ;;
    # The text is `api::WAITS_FOR_RESTORE`.
    *"waiting for a restore"*) report waiting ;;
    *) report unready ;;
    esac
}

peer() {
    case $(request "$1" "$2") in
    *"Connection refused"*) is_refused=true ;;
    *connected) report unexamined ;;
    esac
}

conclude() {
    if $is_refused; then report stopped; fi
    echo "the peer port of the member is silent"
}
