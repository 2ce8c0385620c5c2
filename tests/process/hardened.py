#!/usr/bin/env python3
"""Runs a member under systemd's `SystemCallFilter=@system-service ~@resources ~@privileged`, which kills at any other call.

    /usr/bin/python3 tests/process/hardened.py <program> <client port> <peer port> [--read-only]

The member serves, sends a snapshot, checks a password, and repairs its store. With --read-only, which needs root, it runs
as the user `nobody`, in a mount namespace in which only its data directory is writable.
"""

import ctypes
import os
import pathlib
import shutil
import subprocess
import sys
import tempfile
import time
import urllib.request

import seccomp

NOBODY, CLONE_NEWNS = 65534, 0x20000
program, client_port, peer_port, *read_only = sys.argv[1:]
url = f"http://127.0.0.1:{client_port}"


def calls(group):
    lines = subprocess.check_output(["systemd-analyze", "syscall-filter", group], text=True).splitlines()[1:]
    names = [line.strip() for line in lines if line.strip() and "#" not in line]
    return {call for name in names for call in (calls(name) if name.startswith("@") else [name])}


def confine():
    if read_only:
        assert ctypes.CDLL(None).unshare(CLONE_NEWNS) == 0
        mounts = "mount --make-rprivate /; mount --bind data data; for dir in / /tmp /dev/shm; do " \
                 "mount -o remount,bind,ro $(findmnt -no TARGET -T $dir | tail -n 1); done"
        subprocess.run(["sh", "-ec", mounts], check=True)
        assert not os.access("/", os.W_OK)
        os.chown("data", NOBODY, NOBODY)
        os.setgroups([])
        os.setgid(NOBODY)
        os.setuid(NOBODY)
    rules = seccomp.SyscallFilter(seccomp.KILL_PROCESS)
    for name in calls("@system-service") - calls("@resources") - calls("@privileged"):
        if seccomp.resolve_syscall(seccomp.Arch.NATIVE, name) >= 0:
            rules.add_rule(seccomp.ALLOW, name)
    rules.load()


def ctl(*words):
    flags = ["--endpoints", url, "--dial-timeout=30s", "--command-timeout=30s"]
    return subprocess.check_output(["quoratectl", *flags, *words], executable="./quorate", text=True)


def start():
    return subprocess.Popen(["./quorate", "--data-dir=data", f"--listen-client-urls={url}", f"--advertise-client-urls={url}",
                             f"--listen-peer-urls=http://127.0.0.1:{peer_port}", "--backup-to=data/backup"], preexec_fn=confine)


def has_repaired():
    page = urllib.request.build_opener(urllib.request.ProxyHandler({})).open(f"{url}/metrics").read().decode()
    return any(line.startswith("quorate_repairs_total") and not line.endswith(" 0") for line in page.splitlines())


with tempfile.TemporaryDirectory() as folder:
    (shutil.copy if read_only else os.symlink)(os.path.abspath(program), f"{folder}/quorate")
    os.chdir(folder)
    os.chmod(".", 0o755)
    os.mkdir("data", 0o700)
    member = start()
    try:
        ctl("put", "key", "precious")
        ctl("snapshot", "save", "snapshot.db")
        # Damage in the last synced write would look like a power failure, which needs no repair.
        member.terminate()
        member.wait()
        member = start()
        ctl("user", "add", "root:word")
        ctl("auth", "enable")
        ctl("--user=root:word", "defrag")
        member.terminate()
        assert member.wait() == -15
        for file in pathlib.Path("data/member/store").glob("*.seg"):
            file.write_bytes(file.read_bytes().replace(b"precious", b"damaged!"))
        member = start()
        assert ctl("--user=root:word", "get", "key") == "key\nprecious\n"
        assert any(has_repaired() or time.sleep(1) for _ in range(30))
        print("the member has served, sent a snapshot, checked a password and repaired its store")
    finally:
        member.kill()
        member.wait()
