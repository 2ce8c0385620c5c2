"""Follows docs/production.md and docs/recovery.md."""

import os
import shlex
import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from hosts import Host, Site
from pages import Page
from writer import DOCTOR, Writer

CREATE = "Create the cluster"
PREPARE = "quorateutl prepare cluster"
DEPLOY = "quoratectl deploy cluster"


class Production:
    def __init__(self, site: Site, package: str = "/srv/quorate_*.deb") -> None:
        self.site, self.package = site, package
        self.page = Page("production.md")
        self.recovery = Page("recovery.md", "a prepared cluster")
        self.operator = site.operator()
        self.hosts: dict[int, Host] = {}
        self.install(1, 2, 3)
        self.create()
        self.operator.variables += ". cluster/admin/env\n"
        self.writer = Writer(self.operator)
        self.check("first day")

    def create(self) -> None:
        self.operator.run(self.page.block(CREATE))
        with self.only_ssh("drop"):
            self.operator.run(self.page.block(CREATE, 1))

    def install(self, *numbers: int, network: str = "10.0.0") -> None:
        for number in numbers:
            host = self.hosts[number] = Host(self.site, f"m{number}", f"{network}.{number}")
            host.run(f"apt-get install {self.package}")

    def lose(self, *numbers: int) -> float:
        return self.writer.lose([self.hosts.pop(number) for number in numbers])

    @contextmanager
    def only_ssh(self, verdict: str) -> Iterator[None]:
        self.operator.run(f"""nft 'add table ip office; add chain ip office out {{ type filter hook output priority 0; }}
            add rule ip office out tcp dport 2379-2381 {verdict}'""")
        yield
        self.operator.run("nft delete table ip office")

    def check(self, step: str, lost_at: float | None = None) -> None:
        self.writer.wait_until_well(len(self.hosts))
        output = self.operator.run(self.page.block(CREATE, 2, {"quoratectl doctor": DOCTOR}))
        assert "--timeline" not in output, output
        self.writer.check(step, lost_at)

    def id_of(self, name: str) -> dict[str, str]:
        return {f"<the id of {name}>": f"$(quoratectl member list | grep ' {name},' | cut -d , -f 1)"}

    def restarts(self, script: str, error: str | None = None) -> int:
        """Runs a script that succeeds or fails with `error`. Returns the number of members that it has stopped or started."""

        def runs() -> set[str]:
            return {host.run("hostname; systemctl show quorate --property InvocationID") for host in self.hosts.values()}

        before = runs()
        has_succeeded, output = self.operator.attempt(script)
        assert has_succeeded == (error is None) and (error or "") in output, output
        return len(before - runs())

    def daily_work(self) -> None:
        assert self.restarts(self.page.block(CREATE, 1)) == 0
        assert self.restarts(self.page.block("Change a setting")) == 3
        self.operator.run(self.page.block("Add a client"))
        assert "aGVsbG8=" in self.operator.run(self.page.block("Add a client", 1))
        self.check("a setting and a client")
        for round_name in ("add", "switch", "finish"):
            block = self.page.block("Replace the key", 0, {"key add": f"key {round_name}"})
            change, renewal = block.split("quoratectl doctor\n")
            assert self.restarts(change) == 0
            self.operator.run("quoratectl compare cluster | grep 'is what the folder describes'")
            self.operator.run(renewal + self.page.block("Add a client", 1))
        assert self.restarts(f"{DEPLOY} --restart") == 3
        self.check("a new key")

    def bad_days(self) -> None:
        with self.only_ssh("reject"):
            self.hosts[3].run("systemctl stop quorate")
            assert self.restarts(f"{DEPLOY} m1 m2 --restart --wait 1s", "the quorum needs 2") == 0
            assert self.restarts(DEPLOY) == 1
        self.check("only ssh, and a member down")
        self.install(4, 5)
        self.operator.run(self.page.block("Grow and shrink"))
        self.check("five members")
        with self.only_ssh("drop"):
            bad_setting = f"echo 'audit-log: /dev/null/audit.log' >>cluster/cluster.yml; {PREPARE}; {DEPLOY}"
            for script in (bad_setting, DEPLOY):
                assert self.restarts(script, "/dev/null/audit.log: ") == 1
            for host in self.hosts.values():
                host.run("systemctl stop quorate")
            assert self.restarts(f"sed -i /^audit-log/d cluster/cluster.yml; {PREPARE}; {DEPLOY}") == 5
        self.check("only ssh, a bad setting, and a stopped cluster")
        self.operator.attempt(f"echo 'max-txn-ops: 200' >>cluster/cluster.yml; {PREPARE}; timeout -s INT 4 {DEPLOY}")
        self.operator.run(DEPLOY + " && quoratectl compare cluster | grep 'is what the folder describes'")
        self.check("an interrupted deployment")
        self.operator.run(self.page.block("Grow and shrink", 1, self.id_of("m5")))
        self.lose(5)
        self.check("four members")

    def losses(self) -> None:
        self.hosts[2].power_off()
        shutil.rmtree(self.hosts[2].root / "var/lib/quorate")
        self.hosts[2].power_on()
        self.check("a lost disk")
        self.lose(3)
        self.operator.run(self.recovery.block("A member is lost", 0, self.id_of("m3")))
        self.operator.run("rm -r cluster/m3 cluster/m5")
        self.check("a lost host")
        lost_at = self.lose(2, 4)
        self.install(4, 5)
        self.operator.run(self.recovery.block("The quorum is lost", 0, {"doctor": "doctor | grep '1 of 1'"}))
        self.check("most hosts lost", lost_at)
        self.operator.run("rm -r cluster\n" + self.page.block("The folder is lost"))
        self.check("the folder lost")
        lost_at = self.lose(1, 4, 5)
        self.install(1, 2, 3, network="10.0.1")
        with self.only_ssh("drop"):
            self.operator.run(self.recovery.block("All hosts are lost"))
        self.check("all hosts lost", lost_at)


class EarlierProduction(Production):
    """A cluster that the previous release has created, with the lines that its `prepare` prints."""

    def create(self) -> None:
        self.operator.run(f"dpkg --install {self.package}")
        for host in self.hosts.values():
            host.run("""umask 077; env | grep ^AWS_ >/etc/quorate/bucket.env; mkdir -p /etc/systemd/system/quorate.service.d
                printf '[Service]\\nEnvironmentFile=/etc/quorate/bucket.env\\n' >/etc/systemd/system/quorate.service.d/bucket.conf
                systemctl daemon-reload""")
        prepare = self.page.block(CREATE, 0, {"--backup-key-file backup.key": "--backup-public-key-file backup.pub"})
        printed = self.operator.run(f"quorate backup keygen backup.key >backup.pub; {prepare}")
        self.lines = [line for line in printed.splitlines() if line.startswith("  quoratectl compare")]
        assert len(self.lines) == 3, printed
        for line in self.lines:
            # The line of an earlier release can wait until a quorum runs.
            self.operator.attempt(f"timeout 15 bash -c {shlex.quote(line)}")


def follow(site: Site) -> None:
    production = Production(site)
    production.daily_work()
    production.bad_days()
    production.losses()
    # tests/kubernetes/on-real-node installs the chart with a key.
    production.page.assert_all_used("Kubernetes")
    production.recovery.assert_all_used()


def upgrade(site: Site) -> None:
    """Prepares a cluster with the previous release, whose package is beside QUORATE_EARLIER_BIN, and upgrades it."""
    (package,) = Path(os.environ["QUORATE_EARLIER_BIN"]).parent.glob("quorate_*.deb")
    shutil.copy(package, site.system / "srv/previous.deb")
    production = EarlierProduction(site, "/srv/previous.deb")
    operator = production.operator
    operator.run("apt-get install --yes /srv/quorate_*.deb")
    for host in production.hosts.values():
        operator.run(Page("upgrading.md").block("How to upgrade", 0, {"m1": host.name}))
        host.run("apt-get install --yes /srv/quorate_*.deb")
        host.wait_for("[ /proc/$(systemctl show quorate --property MainPID --value)/exe -ef /usr/bin/quorate ]")
    production.writer.check("upgrade")
    for line in production.lines:
        assert production.restarts(line, "quoratectl deploy") == 0
    assert production.restarts(DEPLOY) == 0
    assert production.restarts(production.page.block("Change a setting")) == 3
    production.check("the folder of the previous release")
