# shellcheck shell=bash
# The part of `quoratectl deploy` that runs on a host, as root. It needs neither Quorate nor curl.
# `ssh.rs` sends this text, and then one line `call FUNCTION ARGUMENT...` after the other.

export LC_ALL=C
umask 077
exec 2>&1
config_dir=$1
unit_dir=$2
# Exists from a copy that needs a restart until that restart, so that an interrupted deployment continues.
marker=$config_dir/.needs-restart

# Runs a function, and ends its output with a line that has its status.
call() {
    "$@" </dev/null
    printf '\nquorate-end %s\n' $?
}

# Like `call`, for a function that reads data. If it fails, the shell must end, or it would run the rest of the data.
call_with_input() {
    "$@" || exit
    printf '\nquorate-end 0\n'
}

# Sets `path` and `owner` for the name of a file.
locate() {
    case $1 in
    bucket.conf) path=$unit_dir/quorate.service.d/$1 owner=root ;;
    bucket.env) path=$config_dir/$1 owner=root ;;
    *) path=$config_dir/$1 owner=quorate ;;
    esac
}

# Prints a file, or nothing if it is missing.
show() {
    locate "$1"
    [ ! -e "$path" ] || cat -- "$path"
}

digest() {
    locate "$1"
    [ ! -e "$path" ] || sha256sum <"$path"
}

# Prints the time of the last write of each file with data in a directory, or nothing if the directory is missing.
write_times() {
    [[ $1 == /* ]] || set -- "./$1"
    [ ! -e "$1" ] || find -H "$1" -ignore_readdir_race -name lost+found -prune -o -type f -size +0 -printf '%Ts\n'
}

# Usage: receive NAME SIZE
receive() {
    locate "$1"
    (umask 022 && mkdir -p -- "${path%/*}") && rm -f -- "$path.new" && head -c "$2" >"$path.new" || return
    [ "$(wc -c <"$path.new")" -eq "$2" ] || return
    [ "$1" != bucket.conf ] || chmod 644 -- "$path.new" || return
    # A unit of the operator's own can have another user.
    ! id -u "$owner" >/dev/null 2>&1 || [ "$EUID" != 0 ] || chown -- "$owner" "$path.new" || return
    sync -- "$path.new"
}

# Usage: install_received NEEDS_RESTART NAME...
install_received() {
    [ "$1" = false ] || : >"$marker" || return
    for name in "${@:2}"; do
        locate "$name"
        mv -f -- "$path.new" "$path" && sync -- "${path%/*}" || return
    done
}

# Prints a property of the unit, as the last `read_unit` has found it.
property() {
    sed -n "s/^$1=//p" <<<"$unit"
}

read_unit() {
    unit=$(systemctl show quorate --property=LoadState,ActiveState,MainPID,UnitFileState)
}

# Does not wait, because a member without a quorum would never become ready.
restart() {
    read_unit || return
    # systemd does not notice a new drop-in by itself.
    systemctl daemon-reload || return
    [ "$(property UnitFileState)" != disabled ] || systemctl enable --quiet quorate || return
    [ "$(property ActiveState)" != failed ] || systemctl reset-failed quorate || return
    systemctl restart --no-block quorate && rm -f -- "$marker"
}

log() {
    journalctl --unit quorate --lines "$1" --output cat --no-pager --quiet
}

# Prints a word for each fact that holds. The arguments are those of `activity`.
status() {
    read_unit || return
    process=$(property MainPID)
    echo "process=$process"
    [ "$(property LoadState)" != loaded ] || echo has-unit
    [ "$(property ActiveState)" != active ] || echo is-active
    [ ! -e "$marker" ] || echo needs-restart
    IFS= read -r -d '' program 2>/dev/null <"/proc/$process/cmdline" || program=
    if [[ $program == /* ]] && ! [ "$program" -ef "/proc/$process/exe" ] && ! cmp -s "$program" "/proc/$process/exe"; then
        echo has-old-program
    fi
    if [ "$(property ActiveState)" = deactivating ]; then echo unready; else activity "$@"; fi
}

# The arguments are groups of three: `health HOST PORT` for each metrics port, then `peer HOST PORT` for each peer port.
activity() {
    is_refused=false
    while [ $# -ge 3 ]; do
        "$1" "$2" "$3" && return
        shift 3
    done
    if $is_refused || [ "$process" = 0 ]; then echo stopped; else echo unexamined; fi
}

# Prints "connected", and the page at the path $3 if there is one.
request() {
    # shellcheck disable=SC2016 # The inner shell expands the arguments.
    timeout 3 bash -c 'exec 3<>"/dev/tcp/$1/$2" || exit
        echo connected
        [ -z "$3" ] || { printf "GET %s HTTP/1.0\r\n\r\n" "$3" >&3 && cat <&3; }' bash "$@" 2>&1
}

# Like `peer`, it fails if its port does not show the state of the member.
health() {
    # Unlike /readyz, this page needs no quorum.
    metrics=$(request "$1" "$2" /metrics)
    case "$? $metrics" in
    "124 connected") echo waiting && return ;;
    "0 "*etcd_server_has_leader*) ;;
    *) return 1 ;;
    esac
    case $(request "$1" "$2" /readyz) in
    connected?HTTP/1.?" 200 "*) echo "serving=$(grep -c '^etcd_network_known_peers{' <<<"$metrics")" ;;
    # The text is `api::WAITS_FOR_RESTORE`.
    *"waiting for a restore"*) echo waiting waits-for-restore ;;
    *) echo unready ;;
    esac
}

peer() {
    case $(request "$1" "$2") in
    *"Connection refused"*) is_refused=true ;;
    *connected) echo unexamined && return ;;
    esac
    return 1
}
