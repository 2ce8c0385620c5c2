#!/usr/bin/env python3
"""Runs two PostgreSQL servers under Patroni, through failovers or through restarts of the members.

    scripts/prepare patroni
    /usr/bin/python3 tests/interop/patroni.py [--restarts] <program> [<rounds>] [<first port>]

<program> is target/release/quorate, or an etcd. It runs as a cluster of three members. `patroni` must be in the folder
of the interpreter. `pg_config` locates the programs of PostgreSQL; root runs them as the user `postgres`.

Each round kills the primary, and every second one the leader of the cluster too. The script prints the duration of each
failover. With --restarts, each round changes the primary and then restarts all members in turn, which the new primary
must survive. The script also fails if two primaries accept writes at the same time, or if a write is lost that both had.
"""

import argparse
import json
import os
import pathlib
import shutil
import signal
import statistics
import subprocess
import sys
import tempfile
import threading
import time
import urllib.request

import psycopg

HOST = "127.0.0.1"

# The minimum values that Patroni accepts, in seconds.
TTL, LOOP_WAIT, RETRY_TIMEOUT = 20, 1, 3

PATIENCE = 120


def get(port, path):
    try:
        with urllib.request.urlopen(f"http://{HOST}:{port}{path}", timeout=2) as answer:
            return answer.status, answer.read()
    except urllib.error.HTTPError as error:
        return error.code, b""
    except OSError:
        return 0, b""


def wait(what, until):
    deadline = time.monotonic() + PATIENCE
    while time.monotonic() < deadline:
        found = until()
        if found is not None and found is not False:
            return found
        time.sleep(0.05)
    sys.exit(f"not within {PATIENCE} s: {what}")


class Member:
    """A member of the cluster that stores Patroni's keys."""

    def __init__(self, program, folder, port, number):
        self.client = port + 2 * number
        url = f"http://{HOST}:{self.client}"
        peers = [f"m{n}=http://{HOST}:{port + 2 * n + 1}" for n in range(3)]
        peer = peers[number].partition("=")[2]
        self.arguments = [
            program, f"--name=m{number}", f"--data-dir={folder}/m{number}",
            f"--listen-client-urls={url}", f"--advertise-client-urls={url}",
            f"--listen-peer-urls={peer}", f"--initial-advertise-peer-urls={peer}",
            f"--initial-cluster={','.join(peers)}",
        ]
        self.log = open(f"{folder}/m{number}.log", "ab")
        self.start()

    def start(self):
        self.process = subprocess.Popen(self.arguments, stdout=self.log, stderr=self.log)

    def leads(self):
        request = urllib.request.Request(f"http://{HOST}:{self.client}/v3/maintenance/status", b"{}")
        try:
            with urllib.request.urlopen(request, timeout=2) as answer:
                status = json.load(answer)
        except OSError:
            return False
        return status.get("leader") == status["header"]["member_id"]

    def serves(self):
        """Uses the weakest check that operators use, so that Patroni moves to a member that has just started."""
        return get(self.client, "/health?serializable=true")[0] == 200

    def stop(self):
        self.process.terminate()
        self.process.wait()

    def kill(self):
        self.process.kill()
        self.process.wait()


class Node:
    """A Patroni process and its PostgreSQL server."""

    def __init__(self, folder, port, number, members):
        self.api, self.sql = port + 10 + 2 * number, port + 11 + 2 * number
        self.folder = pathlib.Path(folder, f"pg{number}")
        self.folder.mkdir()
        bin_dir = subprocess.check_output(["pg_config", "--bindir"], text=True).strip()
        settings = {
            "scope": "pair", "name": f"pg{number}",
            "restapi": {"listen": f"{HOST}:{self.api}", "connect_address": f"{HOST}:{self.api}"},
            "etcd3": {"hosts": [f"{HOST}:{member.client}" for member in members]},
            "bootstrap": {
                "dcs": {"ttl": TTL, "loop_wait": LOOP_WAIT, "retry_timeout": RETRY_TIMEOUT,
                        "synchronous_mode": True, "postgresql": {"use_pg_rewind": True}},
                "initdb": ["data-checksums", {"encoding": "UTF8"}],
                "pg_hba": [f"host all all {HOST}/32 trust", f"host replication all {HOST}/32 trust"],
            },
            "postgresql": {
                "listen": f"{HOST}:{self.sql}", "connect_address": f"{HOST}:{self.sql}",
                "data_dir": f"{self.folder}/data", "bin_dir": bin_dir, "pgpass": f"{self.folder}/pgpass",
                "authentication": {"superuser": {"username": "postgres"},
                                   "replication": {"username": "replicator"}},
                "parameters": {"unix_socket_directories": str(self.folder), "shared_buffers": "16MB"},
            },
        }
        # JSON is valid YAML.
        pathlib.Path(self.folder, "settings.yml").write_text(json.dumps(settings))
        self.start()

    def start(self):
        patroni = pathlib.Path(sys.executable).with_name("patroni")
        command = [str(patroni), f"{self.folder}/settings.yml"]
        if os.geteuid() == 0:
            shutil.chown(self.folder, "postgres", "postgres")
            command = ["setpriv", "--reuid=postgres", "--regid=postgres", "--init-groups", *command]
        log = open(f"{self.folder}.log", "ab")
        environment = {**os.environ, "HOME": str(self.folder)}
        self.process = subprocess.Popen(
            command, stdout=log, stderr=log, env=environment, cwd=self.folder, start_new_session=True)

    def leads(self):
        return get(self.api, "/primary")[0] == 200

    def follows(self):
        return get(self.api, "/sync")[0] == 200

    def kill(self):
        """Kills both processes, like a machine that fails. PostgreSQL runs in its own session."""
        postmaster = pathlib.Path(self.folder, "data/postmaster.pid").read_text().split()[0]
        os.kill(self.process.pid, signal.SIGKILL)
        os.kill(int(postmaster), signal.SIGKILL)
        self.process.wait()

    def switch_over(self, to):
        body = json.dumps({"leader": self.folder.name, "candidate": to.folder.name}).encode()
        urllib.request.urlopen(f"http://{HOST}:{self.api}/switchover", body, timeout=PATIENCE).close()

    def connect(self):
        return psycopg.connect(host=HOST, port=self.sql, user="postgres", connect_timeout=2, autocommit=True)


class Writer(threading.Thread):
    """Writes to the primary, and detects a second server that accepts writes."""

    def __init__(self, nodes):
        super().__init__(daemon=True)
        self.nodes, self.written, self.both, self.ends = nodes, 0, 0, False

    def run(self):
        connections = {}
        while not self.ends:
            took = 0
            for node in self.nodes:
                try:
                    if node not in connections:
                        connections[node] = node.connect()
                    cursor = connections[node].execute(
                        "INSERT INTO numbers SELECT %s WHERE NOT pg_is_in_recovery()", [self.written + 1])
                    if cursor.rowcount == 1:
                        took, self.written = took + 1, self.written + 1
                except psycopg.errors.ReadOnlySqlTransaction:
                    pass
                except psycopg.Error:
                    connections.pop(node, None)
            self.both += took > 1
            time.sleep(0.02)


def kill_primaries(kills, members, nodes):
    took = {False: [], True: []}
    for kill in range(kills):
        primary, other = sorted(nodes, key=lambda node: not node.leads())
        leader = next((m for m in members if m.leads()), None) if kill % 2 else None
        began = time.monotonic()
        primary.kill()
        if leader:
            leader.kill()
        wait("a new primary", other.leads)
        took[bool(leader)].append(time.monotonic() - began)
        if leader:
            leader.start()
        primary.start()
        wait("a replica again", primary.follows)
        print(f"kill {kill + 1}: {took[bool(leader)][-1]:.1f} s", flush=True)
    for with_leader, name in [(False, "primary killed"), (True, "the members' leader too")]:
        if took[with_leader]:
            median, most = statistics.median(took[with_leader]), max(took[with_leader])
            print(f"{name}: a new primary after {median:.1f} s, at most {most:.1f} s")


def restart_members(rounds, members, nodes):
    for number in range(rounds):
        former, primary = sorted(nodes, key=lambda node: not node.leads())
        order = members[number % 3:] + members[:number % 3]
        # The first member misses the change, so that its store names the former primary.
        order[0].stop()
        former.switch_over(primary)
        wait("a new primary", primary.leads)
        wait("a replica again", former.follows)
        # A demotion restarts PostgreSQL, and so closes this connection.
        with primary.connect() as connection:
            for member in order:
                member.stop()
                member.start()
                wait("a member that serves", member.serves)
            time.sleep(3 * LOOP_WAIT)
            if connection.execute("SELECT pg_is_in_recovery()").fetchone()[0] or not primary.leads() or former.leads():
                sys.exit(f"round {number + 1}: the primary has changed")
        print(f"round {number + 1}: {primary.folder.name} is still the primary", flush=True)


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--restarts", action="store_true")
    parser.add_argument("program", type=pathlib.Path)
    parser.add_argument("rounds", type=int, nargs="?", default=20)
    parser.add_argument("port", type=int, nargs="?", default=24600)
    arguments = parser.parse_args()
    program, port = str(arguments.program.resolve()), arguments.port
    folder = tempfile.mkdtemp(prefix="patroni-")
    os.chmod(folder, 0o755)
    members = [Member(program, folder, port, number) for number in range(3)]
    nodes = []
    try:
        wait("a leader", lambda: any(member.leads() for member in members))
        for number in range(2):
            nodes.append(Node(folder, port, number, members))
            wait("a primary", lambda: any(node.leads() for node in nodes))
        wait("a replica", lambda: any(node.follows() for node in nodes))
        primary = next(node for node in nodes if node.leads())
        primary.connect().execute("CREATE TABLE numbers (number bigint)")
        writer = Writer(nodes)
        writer.start()
        (restart_members if arguments.restarts else kill_primaries)(arguments.rounds, members, nodes)
        writer.ends = True
        writer.join()
        primary = next(node for node in nodes if node.leads())
        kept, last = primary.connect().execute("SELECT count(DISTINCT number), max(number) FROM numbers").fetchone()
        print(f"{writer.written} rows written, {kept} there, two primaries at once: {writer.both} times")
        if writer.both or kept < writer.written:
            sys.exit("failed")
    finally:
        for node in nodes:
            if node.process.poll() is None:
                node.process.terminate()
        for node in nodes:
            node.process.wait()
        for member in members:
            member.kill()
    shutil.rmtree(folder)


if __name__ == "__main__":
    main()
