#!/usr/bin/env python3
"""Runs Patroni's client against a member from `quorateutl prepare`, with a certificate and with a password.

    /usr/bin/python3 tests/interop/patroni_prepared.py target/release/quorate
"""

import logging
import os
import subprocess
import sys
import tempfile

# This folder has a script with the name of the package.
del sys.path[0]
from patroni.dcs.etcd3 import Etcd3

HOST = "127.0.91.1"

program = os.path.abspath(sys.argv[1])
with tempfile.TemporaryDirectory() as folder:
    os.chdir(folder)
    for name in ("quoratectl", "quorateutl"):
        os.symlink(program, name)
    prepare = f"./quorateutl prepare cluster m1={HOST} --config-dir cluster/m1 --data-dir data"
    subprocess.run(prepare.split(), check=True, capture_output=True)
    member = subprocess.Popen([program, "--config-file", "cluster/m1/quorate.yml"], stderr=subprocess.DEVNULL)
    try:
        subprocess.run(["sh", "-ec", """. cluster/admin/env
            ./quorateutl cluster-key client cluster/admin/cluster.pem patroni
            ./quoratectl --dial-timeout 30s --command-timeout 30s user add patroni:word
            ./quoratectl role add patroni
            ./quoratectl role grant-permission patroni readwrite /service/ --prefix
            ./quoratectl user grant-role patroni patroni"""], check=True, stdout=subprocess.DEVNULL)
        for scope, login in (("certificate", {}), ("password", {"username": "patroni", "password": "word"})):
            first, second = (Etcd3({
                "scope": scope, "name": name, "namespace": "/service", "ttl": 30, "retry_timeout": 10, "loop_wait": 1,
                "hosts": [f"{HOST}:2379"], "protocol": "https", "cacert": "ca.crt", "cert": "patroni.crt", "key": "patroni.key",
                **login,
            }) for name in ("first", "second"))
            second.get_cluster()
            assert first.attempt_to_acquire_leader() and not second.attempt_to_acquire_leader()
            second.watch(None, 2)
            assert second.get_cluster().leader.name == "first"
            print(f"with a {scope}, one client takes the lock, and the other one sees that")
    finally:
        # The clients cannot be closed.
        logging.disable()
        member.terminate()
        member.wait()
