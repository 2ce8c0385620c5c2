#!/usr/bin/env python3
"""Runs two PostgreSQL servers under Patroni, through failovers, restarts of the members, or a move from etcd.

    scripts/prepare patroni
    /usr/bin/python3 tests/interop/patroni.py [--restarts | --force] <program> [<rounds>] [<first port>]
    /usr/bin/python3 tests/interop/patroni.py --move-from <etcd> [--users] <program>

<program> is target/release/quorate, or an etcd. It runs as a cluster of three members. Patroni is that of the interpreter,
or the one in the folder `--patroni`. `pg_config` locates the programs of PostgreSQL; root runs them as the user `postgres`.

Each round kills the primary, and every second one the leader of the cluster too. The script prints the duration of each
failover. With --restarts, each round changes the primary and then restarts all members in turn, which the new primary
must survive. With --force, a member that lacks the last writes continues alone, and Patroni must obey it. With
--move-from, the members start as etcd and follow docs/migrating.md: the check, the trial learner and
the move. The primary must accept all writes. The script also fails if two primaries accept writes at the same time, or
if a write is lost that both had.
"""

import argparse
import functools
import json
import os
import pathlib
import re
import shutil
import signal
import statistics
import subprocess
import sys
import tempfile
import threading
import time
import urllib.request
from collections.abc import Callable
from typing import Any

import psycopg

HOST = "127.0.0.1"

# The minimum values that Patroni accepts, in seconds.
TTL, LOOP_WAIT, RETRY_TIMEOUT = 20, 1, 3

TIMEOUT = 120

PASSWORD = "secret"

# Patroni selects the learner after one of three restarts, so it misses it in all of them less than once in 100,000 runs.
RESTARTS_MAX = 30


def get(port: int, path: str) -> tuple[int, bytes]:
    try:
        with urllib.request.urlopen(f"http://{HOST}:{port}{path}", timeout=2) as answer:
            return answer.status, answer.read()
    except urllib.error.HTTPError as error:
        return error.code, b""
    except OSError:
        return 0, b""


def wait(what: str, until: Callable[[], object]) -> None:
    deadline = time.monotonic() + TIMEOUT
    while not until():
        if time.monotonic() > deadline:
            sys.exit(f"not within {TIMEOUT} s: {what}")
        time.sleep(0.05)


class Member:
    """A member of the cluster that stores Patroni's keys."""

    def __init__(self, program: str, folder: str, port: int, number: int) -> None:
        """The members 0 to 2 create the cluster, and member 3 joins it."""
        self.program = program
        self.client = port + 2 * number
        self.url = f"http://{HOST}:{self.client}"
        peers = [f"m{n}=http://{HOST}:{port + 2 * n + 1}" for n in range(max(3, number + 1))]
        self.peer_url = peers[number].partition("=")[2]
        self.flags = [
            f"--name=m{number}", f"--data-dir={folder}/m{number}",
            f"--listen-client-urls={self.url}", f"--advertise-client-urls={self.url}",
            f"--listen-peer-urls={self.peer_url}", f"--initial-advertise-peer-urls={self.peer_url}",
            f"--initial-cluster={','.join(peers)}", f"--initial-cluster-state={'new' if number < 3 else 'existing'}",
            # With its minimum timeouts, Patroni allows one second for a login, also on a busy machine.
            "--bcrypt-cost=4",
        ]
        self.log = pathlib.Path(folder, f"m{number}.log")
        self.process: subprocess.Popen[bytes] | None = None

    def start(self) -> None:
        with self.log.open("ab") as log:
            self.process = subprocess.Popen([self.program, *self.flags], stdout=log, stderr=log)

    def leads(self) -> bool:
        request = urllib.request.Request(f"http://{HOST}:{self.client}/v3/maintenance/status", b"{}")
        try:
            with urllib.request.urlopen(request, timeout=2) as answer:
                status = json.load(answer)
        except OSError:
            return False
        return bool(status.get("leader") == status["header"]["member_id"])

    def serves(self) -> bool:
        """Uses the weakest check that operators use, so that Patroni moves to a member that has just started."""
        return get(self.client, "/health?serializable=true")[0] == 200

    def stop(self, how: signal.Signals = signal.SIGTERM) -> None:
        if self.process:
            self.process.send_signal(how)
            self.process.wait()


class Node:
    """A Patroni process and its PostgreSQL server."""

    def __init__(self, folder: str, port: int, number: int, members: list[Member], login: dict[str, str]) -> None:
        self.api, self.sql = port + 10 + 2 * number, port + 11 + 2 * number
        self.folder = pathlib.Path(folder, f"pg{number}")
        self.folder.mkdir()
        self.log = self.folder.with_suffix(".log")
        bin_dir = subprocess.check_output(["pg_config", "--bindir"], text=True).strip()
        settings = {
            "scope": "pair", "name": f"pg{number}",
            "restapi": {"listen": f"{HOST}:{self.api}", "connect_address": f"{HOST}:{self.api}"},
            "etcd3": {"hosts": [f"{HOST}:{member.client}" for member in members], **login},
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

    def start(self) -> None:
        command = [sys.executable, "-m", "patroni", f"{self.folder}/settings.yml"]
        if os.geteuid() == 0:
            shutil.chown(self.folder, "postgres", "postgres")
            command = ["setpriv", "--reuid=postgres", "--regid=postgres", "--init-groups", *command]
        environment = {**os.environ, "HOME": str(self.folder), "PYTHONPATH": str(self.folder.with_name("python"))}
        with self.log.open("ab") as log:
            self.process = subprocess.Popen(
                command, stdout=log, stderr=log, env=environment, cwd=self.folder, start_new_session=True)

    def status(self) -> Any:
        return json.loads(get(self.api, "/patroni")[1])

    def selected_urls(self) -> list[str]:
        """Returns the URLs of the members that Patroni has used, from the first to the present one."""
        return re.findall(r"Selected new etcd server (\S+)", self.log.read_text())

    def leads(self) -> bool:
        return get(self.api, "/primary")[0] == 200

    def follows(self) -> bool:
        return get(self.api, "/sync")[0] == 200

    def kill(self) -> None:
        """Kills both processes, like a machine that fails. PostgreSQL runs in its own session."""
        postmaster = pathlib.Path(self.folder, "data/postmaster.pid").read_text().split()[0]
        os.kill(self.process.pid, signal.SIGKILL)
        os.kill(int(postmaster), signal.SIGKILL)
        self.process.wait()

    def switch_over(self, to: "Node") -> None:
        body = json.dumps({"leader": self.folder.name, "candidate": to.folder.name}).encode()
        urllib.request.urlopen(f"http://{HOST}:{self.api}/switchover", body, timeout=TIMEOUT).close()

    def connect(self) -> Any:
        return psycopg.connect(host=HOST, port=self.sql, user="postgres", connect_timeout=2, autocommit=True)


class Writer(threading.Thread):
    """Writes to the primary, and detects a second server that accepts writes."""

    def __init__(self, nodes: list[Node]) -> None:
        super().__init__(daemon=True)
        self.nodes = nodes
        self.written = 0
        self.both = 0
        self.rejected = 0
        self.ends = False

    def run(self) -> None:
        connections: dict[Node, Any] = {}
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
            self.rejected += took == 0
            time.sleep(0.02)


def kill_primaries(kills: int, members: list[Member], nodes: list[Node]) -> None:
    took: dict[bool, list[float]] = {False: [], True: []}
    for kill in range(kills):
        primary, other = sorted(nodes, key=lambda node: not node.leads())
        leader = next((m for m in members if m.leads()), None) if kill % 2 else None
        began = time.monotonic()
        primary.kill()
        if leader:
            leader.stop(signal.SIGKILL)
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


def restart_members(rounds: int, members: list[Member], nodes: list[Node]) -> None:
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


def force_member(members: list[Member], nodes: list[Node]) -> None:
    def change_config(node: Node, text: str) -> bool:
        body = json.dumps({"note": text}).encode()
        request = urllib.request.Request(f"http://{HOST}:{node.api}/config", body, method="PATCH")
        try:
            urllib.request.urlopen(request, timeout=TIMEOUT).close()
        except OSError:
            return False
        return True

    def all_have(text: str) -> bool:
        return all(text.encode() in get(node.api, "/config")[1] for node in nodes)

    survivor, *others = members
    survivor.stop()
    for number in range(10):
        wait("a change", functools.partial(change_config, nodes[0], f"lost-{number}"))
    wait("the change at both nodes", lambda: all_have("lost-9"))
    for member in others:
        member.stop(signal.SIGKILL)
    survivor.flags.append("--force-new-cluster")
    survivor.start()
    wait("a change after the forced start", lambda: change_config(nodes[0], "forced"))
    wait("the change at both nodes", lambda: all_have("forced"))
    wait("a primary and a replica", lambda: any(node.leads() for node in nodes) and any(node.follows() for node in nodes))
    former, primary = sorted(nodes, key=lambda node: not node.leads())
    former.switch_over(primary)
    wait("a new primary", primary.leads)
    wait("a replica again", former.follows)
    print("after the forced start, both nodes have received a change, and a switchover has worked", flush=True)


class Move:
    """The steps of docs/migrating.md, from a cluster of etcd."""

    def __init__(self, members: list[Member], learner: Member, has_users: bool) -> None:
        self.members = members
        self.learner = learner
        self.quorate = learner.program
        self.has_users = has_users

    def try_ctl(self, line: str) -> subprocess.CompletedProcess[str]:
        flags = ["--endpoints", ",".join(member.url for member in self.members)]
        flags += [f"--user=root:{PASSWORD}"] if self.has_users else []
        return subprocess.run(
            ["quoratectl", *flags, *line.split()], executable=self.quorate, capture_output=True, text=True, check=False)

    def ctl(self, line: str) -> None:
        """Repeats a command until it succeeds: members reject changes for some seconds after a start."""
        wait(line, lambda: self.try_ctl(line).returncode == 0)

    def add_users(self) -> None:
        for line in [
            f"user add patroni:{PASSWORD}", "role add patroni", "role grant-permission patroni readwrite /service/ --prefix",
            "user grant-role patroni patroni", f"user add root:{PASSWORD}", "auth enable",
        ]:
            self.ctl(line)

    def check(self) -> None:
        for member in self.members:
            report = subprocess.check_output([self.quorate, "check", *member.flags], text=True)
            if self.has_users and "Patroni" not in report:
                sys.exit(f"the check does not warn of old releases of Patroni:\n{report}")

    def try_learner(self, primary: Node) -> None:
        self.ctl(f"member add m3 --learner --peer-urls {self.learner.peer_url}")
        self.learner.flags.append("--hold-cluster-version")
        self.learner.start()
        wait("a started learner", lambda: self.learner.url in self.try_ctl("member list").stdout)
        restarts = 0
        while self.learner.url not in primary.selected_urls():
            if restarts == RESTARTS_MAX:
                sys.exit("Patroni has not met the learner")
            self.restart_selected_member(primary)
            restarts += 1
        print(f"Patroni has met the learner after {restarts} restarts of its member", flush=True)
        # The lease of the primary expires if Patroni stays with the learner.
        time.sleep(TTL + LOOP_WAIT)
        members = self.try_ctl("member list").stdout.splitlines()
        self.ctl("member remove " + next(line for line in members if self.learner.url in line).partition(",")[0])

    def restart_selected_member(self, primary: Node) -> None:
        """Makes Patroni select another member at random."""
        urls = primary.selected_urls()
        member = next(member for member in self.members if member.url == urls[-1])
        member.stop()
        wait("another selected member", lambda: primary.selected_urls() != urls)
        member.start()
        wait("a member that serves", member.serves)

    def move(self) -> None:
        for number, member in enumerate(self.members):
            self.ctl(f"doctor --before-stop m{number}")
            member.stop()
            member.program = self.quorate
            member.flags.append("--hold-cluster-version")
            member.start()
            wait("a member that serves", member.serves)
        time.sleep(TTL + LOOP_WAIT)

    def run(self, primary: Node, writer: Writer) -> None:
        before = primary.status()
        self.check()
        steps: dict[str, Callable[[], None]] = {"trial": lambda: self.try_learner(primary), "move": self.move}
        for name, step in steps.items():
            start = time.monotonic()
            step()
            if writer.rejected or not primary.leads() or primary.status()["timeline"] != before["timeline"]:
                sys.exit(f"{name}: the primary has changed, or was read-only; {writer.rejected} writes were rejected")
            print(f"{name}: Patroni {before['patroni']['version']} has kept its primary and the timeline",
                  f"{before['timeline']} for {time.monotonic() - start:.0f} s", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--restarts", action="store_true")
    parser.add_argument("--force", action="store_true")
    parser.add_argument("--move-from", type=pathlib.Path, help="the etcd that the members run first")
    parser.add_argument("--users", action="store_true", help="with --move-from: Patroni logs in with a password")
    parser.add_argument("--patroni", type=pathlib.Path, help="a folder with the package of another release")
    parser.add_argument("program", type=pathlib.Path)
    parser.add_argument("rounds", type=int, nargs="?", default=20)
    parser.add_argument("port", type=int, nargs="?", default=24600)
    arguments = parser.parse_args()
    program = str(arguments.program.resolve())
    port = arguments.port
    folder = tempfile.mkdtemp(prefix="patroni-")
    os.chmod(folder, 0o755)
    print(f"the logs are in {folder} until the test has passed", flush=True)
    if arguments.patroni:
        # The user `postgres` may have no access to the original.
        shutil.copytree(arguments.patroni, f"{folder}/python")
    members = [Member(str(arguments.move_from or program), folder, port, number) for number in range(3)]
    learner = Member(program, folder, port, 3)
    move = Move(members, learner, arguments.users)
    login = {"username": "patroni", "password": PASSWORD} if arguments.users else {}
    nodes: list[Node] = []
    try:
        for member in members:
            member.start()
        wait("a leader", lambda: any(member.leads() for member in members))
        if arguments.users:
            move.add_users()
        for number in range(2):
            nodes.append(Node(folder, port, number, members, login))
            wait("a primary", lambda: any(node.leads() for node in nodes))
        wait("a replica", lambda: any(node.follows() for node in nodes))
        primary = next(node for node in nodes if node.leads())
        primary.connect().execute("CREATE TABLE numbers (number bigint)")
        writer = Writer(nodes)
        writer.start()
        if arguments.move_from:
            move.run(primary, writer)
        elif arguments.force:
            force_member(members, nodes)
        else:
            (restart_members if arguments.restarts else kill_primaries)(arguments.rounds, members, nodes)
        writer.ends = True
        writer.join()
        primary = next(node for node in nodes if node.leads())
        kept = primary.connect().execute("SELECT count(DISTINCT number) FROM numbers").fetchone()[0]
        print(f"{writer.written} rows written, {kept} there, two primaries at once: {writer.both} times")
        if writer.both or kept < writer.written:
            sys.exit("failed")
    finally:
        for node in nodes:
            if node.process.poll() is None:
                node.process.terminate()
        for node in nodes:
            node.process.wait()
        for member in [*members, learner]:
            member.stop(signal.SIGKILL)
    shutil.rmtree(folder)


if __name__ == "__main__":
    main()
