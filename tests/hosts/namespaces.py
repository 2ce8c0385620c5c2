"""The isolation of real hosts: their root is an unprivileged user outside, and their network leads nowhere else."""

import os
import stat
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

# The id that root has outside.
FIRST_ID = 1_000_000


def shell(script: str, stdin: str = "") -> str:
    """Runs a script in the namespaces of this process."""
    return subprocess.run(["sh", "-ec", script], input=stdin, check=True, text=True, stdout=subprocess.PIPE).stdout


def wait_until(what: str, condition: Callable[[], object], seconds: float = 180) -> None:
    deadline = time.monotonic() + seconds
    while not condition():
        if time.monotonic() > deadline:
            raise TimeoutError(f"not within {seconds} s: {what}")
        time.sleep(0.5)


@contextmanager
def isolated() -> Iterator[int]:
    """Creates a user namespace with an empty network, and yields the id of a process in both."""
    # Only a process outside of a user namespace can map a range of ids, so a placeholder creates it.
    command = ["unshare", "--user", "--net", "sh", "-c", "echo; read end"]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as placeholder:
        assert placeholder.stdout
        placeholder.stdout.readline()
        for name in ("uid_map", "gid_map"):
            Path(f"/proc/{placeholder.pid}/{name}").write_text(f"0 {FIRST_ID} 65536")
        yield placeholder.pid


def shift_owners(tree: Path) -> None:
    """Gives files the same owners inside as they have had outside."""
    for folder, folders, files in os.walk(tree):
        for name in [".", *folders, *files]:
            path = Path(folder, name)
            before = path.lstat()
            if before.st_uid < FIRST_ID:
                os.lchown(path, before.st_uid + FIRST_ID, before.st_gid + FIRST_ID)
                # A new owner clears these bits.
                if before.st_mode & (stat.S_ISUID | stat.S_ISGID):
                    path.chmod(before.st_mode)


def own_cgroup() -> Path:
    """Returns the folder of this process in the hierarchy of version 2."""
    mount = shell("findmnt --first-only --noheadings --types cgroup2 --output target").strip()
    return Path(mount + shell("sed -n s/^0:://p /proc/self/cgroup").strip())
