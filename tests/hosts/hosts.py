"""Hosts with Debian, systemd and ssh on one bridge. Commands of the manual run only there: their addresses are examples."""

import json
import os
import shutil
import signal
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from namespaces import FIRST_ID, isolated, own_cgroup, shell, shift_owners, wait_until

PROJECT = Path(__file__).resolve().parents[2]
ENVIRONMENT = {"PATH": "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin", "HOME": "/root", "LANG": "C.UTF-8"}
OPERATOR = "10.0.0.100"

# With static keys, no program asks for the role of a cloud instance.
BUCKET_URL = f"http://{OPERATOR}:9000"
BUCKET_VARIABLES = f"""export AWS_ENDPOINT_URL={BUCKET_URL} AWS_REGION=us-east-1
export AWS_ACCESS_KEY_ID=operator AWS_SECRET_ACCESS_KEY=only-for-tests
"""


class Host:
    """A host that was just installed."""

    def __init__(self, site: "Site", name: str, address: str) -> None:
        self.site, self.name, self.address = site, name, address
        self.root = site.folder / address
        self.cgroup = site.cgroup / address
        # Each script starts with these commands, as if the operator's shell had stayed open.
        self.variables = BUCKET_VARIABLES
        self.parent: subprocess.Popen[str] | None = None
        self.first_process = 0
        self.root.mkdir()
        os.chown(self.root, FIRST_ID, FIRST_ID)
        for path in site.system.iterdir():
            # dpkg replaces files instead of changing them, so the hosts can share them.
            options = "-al" if path.name in ("usr", "srv") else "-a"
            subprocess.run(["cp", options, path, self.root], check=True)
        (self.root / "etc/machine-id").write_text(os.urandom(16).hex() + "\n")
        (self.root / "etc/hostname").write_text(name + "\n")
        (self.root / "etc/hosts").write_text(f"127.0.0.1 localhost\n{address} {name}\n")
        site.hosts.append(self)
        self.power_on()

    def power_on(self) -> None:
        self.cgroup.mkdir()
        for name in (".", "cgroup.procs", "cgroup.threads", "cgroup.subtree_control"):
            os.chown(self.cgroup / name, FIRST_ID, FIRST_ID)
        start = f"""echo $$ >{self.cgroup}/cgroup.procs
            exec {self.site.enter} setpriv --pdeathsig KILL unshare --mount --net --pid --ipc --uts --cgroup \\
                --kill-child sh boot "$PWD/{self.address}" "$PWD/shared" """
        with (self.site.folder / "commands.log").open("a") as log:
            self.parent = subprocess.Popen(
                ["sh", "-ec", start], cwd=self.site.folder, env=ENVIRONMENT, text=True,
                stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log,
            )
        assert self.parent.stdin and self.parent.stdout and self.parent.stdout.readline(), "the host has not started"
        self.first_process = int(shell(f"pgrep --parent {self.parent.pid}"))
        link = f"host{self.first_process}"
        # The neighbours keep the hardware address of an earlier host in their caches.
        hardware = "02:00:" + bytes(map(int, self.address.split("."))).hex(":")
        shell(f"""{self.site.enter} ip link add {link} type veth peer eth0 address {hardware} netns {self.first_process}
            {self.site.enter} ip link set {link} master hosts up""")
        print(self.address, file=self.parent.stdin, flush=True)
        process = Path(f"/proc/{self.first_process}")
        wait_until("systemd starts", lambda: (process / "comm").read_text() == "systemd\n")
        assert (process / "root").samefile(self.root)
        assert (process / "uid_map").read_text().split()[:2] == ["0", str(FIRST_ID)]
        assert self.run("ip route").split()[:3] == ["10.0.0.0/16", "dev", "eth0"]
        self.site.assert_closed_network()
        self.wait_for("systemctl is-active ssh")

    def power_off(self) -> None:
        if self.parent:
            if self.first_process and self.parent.poll() is None:
                os.kill(self.first_process, signal.SIGKILL)
            self.parent.communicate()
        self.parent, self.first_process = None, 0
        for folder, _, _ in os.walk(self.cgroup, topdown=False):
            os.rmdir(folder)

    def destroy(self) -> None:
        self.power_off()
        self.site.hosts.remove(self)
        shutil.rmtree(self.root)

    def attempt(self, script: str, stdin: bytes = b"") -> tuple[bool, str]:
        """Runs a script as root, until its first failure. Returns whether it has succeeded, and its output."""
        assert self.parent and self.parent.poll() is None, f"{self.name} is off"
        enter = f"nsenter --target={self.first_process} --user --mount --net --pid --ipc --uts".split()
        ended = subprocess.run(
            [*enter, "timeout", "600", "bash", "-ec", f"cd\n{self.variables}\n{script}"], check=False,
            env=ENVIRONMENT, input=stdin, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, start_new_session=True,
        )
        output = ended.stdout.decode(errors="replace")
        with (self.site.folder / "commands.log").open("a") as log:
            log.write(f"{self.name}# {script}\n{output[-5000:]}\n")
        return ended.returncode == 0, output

    def run(self, script: str, stdin: bytes = b"") -> str:
        has_succeeded, output = self.attempt(script, stdin)
        assert has_succeeded, f"{self.name}# {script}\n{output}"
        return output

    def wait_for(self, script: str) -> None:
        wait_until(f"{self.name}# {script}", lambda: self.attempt(script)[0])

    def write(self, path: str, content: str | bytes) -> None:
        self.run(f"mkdir -p $(dirname {path}); cat >{path}", content.encode() if isinstance(content, str) else content)

    def send(self, files: str, receiver: "Host") -> None:
        self.run(f"scp -rp {files} {receiver.address}:")


class Site:
    """The bridge, and the system from which hosts are installed. They find the released files in /srv."""

    def __init__(self, folder: Path, cgroup: Path, placeholder: int, files: list[Path]) -> None:
        self.folder, self.cgroup = folder, cgroup
        self.enter = f"nsenter --target={placeholder} --user --net"
        self.system = folder / "system"
        self.hosts: list[Host] = []
        shell(f"{self.enter} ip link add hosts up type bridge")
        subprocess.run(["cp", "-a", PROJECT / "target/tools/debian", self.system], check=True)
        shutil.copy(PROJECT / "tests/hosts/boot", folder)
        for file in [*files, PROJECT / "target/peers/s3/minio"]:
            shutil.copy(file, self.system / "srv")
        shell(f"""mkdir -m 777 '{folder}/shared'
            cd '{self.system}'
            mkdir -p mnt/shared root/.ssh
            : >etc/resolv.conf
            rm etc/systemd/system/multi-user.target.wants/containerd.service etc/systemd/system/timers.target.wants/*
            echo UsePAM no >etc/ssh/sshd_config.d/test.conf
            sed -i /pam_limits/d etc/pam.d/*
            cp -p etc/ssh/ssh_host_ed25519_key root/.ssh/id_ed25519
            cp etc/ssh/ssh_host_ed25519_key.pub root/.ssh/authorized_keys
            echo "* $(cat root/.ssh/authorized_keys)" >root/.ssh/known_hosts
            echo KexAlgorithms curve25519-sha256 >root/.ssh/config""")
        shift_owners(self.system)

    def assert_closed_network(self) -> None:
        known = {"lo", "hosts", *(f"host{host.first_process}" for host in self.hosts)}

        def has_only_known_links() -> bool:
            links = json.loads(shell(f"{self.enter} ip -json link show"))
            return all(link["ifname"] in known for link in links if "UP" in link["flags"])

        # The kernel removes the link of a lost host in the background.
        wait_until("the bridge has only the links of the hosts", has_only_known_links)
        assert not shell(f"{self.enter} ip route")

    def operator(self) -> Host:
        """Returns the operator's computer, which also serves the bucket `backups`."""
        host = Host(self, "operator", OPERATOR)
        host.run("""systemctl mask quorate; apt-get install /srv/quorate_*.deb
            mkdir -p /var/lib/minio/backups
            systemd-run -E HOME -E MINIO_ROOT_USER=$AWS_ACCESS_KEY_ID -E MINIO_ROOT_PASSWORD=$AWS_SECRET_ACCESS_KEY \\
                -E MINIO_UPDATE=off -E MINIO_BROWSER=off /srv/minio server /var/lib/minio""")
        host.wait_for("curl --fail $AWS_ENDPOINT_URL/minio/health/cluster")
        return host

    def power_off(self) -> None:
        for host in self.hosts:
            host.power_off()


@contextmanager
def new_site(files: list[Path]) -> Iterator[Site]:
    """Yields a site without hosts. After a failure, their disks and the output of all commands stay."""
    with ExitStack() as cleanup:
        cgroup = own_cgroup() / f"quorate-hosts-{os.getpid()}"
        try:
            cgroup.mkdir()
        except OSError as error:
            print(f"skipped: real hosts: systemd needs a cgroup below that of this process: {error}")
            sys.exit(77)
        cleanup.callback(cgroup.rmdir)
        folder = Path(tempfile.mkdtemp(prefix="quorate-hosts-"))
        os.chown(folder, FIRST_ID, FIRST_ID)
        print(f"The hosts and commands.log are in {folder}.", flush=True)
        site = Site(folder, cgroup, cleanup.enter_context(isolated()), files)
        cleanup.callback(site.power_off)
        yield site
    shutil.rmtree(folder)
