"""Follows docs/migrating.md from Debian's etcd 3.4, with TLS and users, and back."""

import re
import shutil

from hosts import Host, Site
from pages import Page
from writer import Writer

DATA = "/var/lib/etcd/default"
CLUSTER = ",".join(f"m{number}=https://10.0.0.{number}:2380" for number in (1, 2, 3))

CERTIFICATES = """
new_key="-x509 -nodes -newkey ec -pkeyopt ec_paramgen_curve:P-256 -days 900"
openssl req $new_key -subj /CN=ca -keyout ca.key -out ca.crt
for name in server peer client admin; do
    openssl req $new_key -subj /CN=${name/admin/root} -keyout $name.key -out $name.crt -CA ca.crt -CAkey ca.key \\
        -addext basicConstraints=CA:false -addext subjectAltName=IP:10.0.0.1,IP:10.0.0.2,IP:10.0.0.3,IP:10.0.0.4
done"""


def settings(host: Host) -> str:
    return f"""ETCD_NAME={host.name}
ETCD_INITIAL_CLUSTER={CLUSTER}
ETCD_INITIAL_CLUSTER_STATE=new
ETCD_LISTEN_CLIENT_URLS=https://{host.address}:2379
ETCD_ADVERTISE_CLIENT_URLS=https://{host.address}:2379
ETCD_LISTEN_PEER_URLS=https://{host.address}:2380
ETCD_INITIAL_ADVERTISE_PEER_URLS=https://{host.address}:2380
ETCD_CERT_FILE=/etc/etcd/server.crt
ETCD_KEY_FILE=/etc/etcd/server.key
ETCD_TRUSTED_CA_FILE=/etc/etcd/ca.crt
ETCD_CLIENT_CERT_AUTH=true
ETCD_PEER_CERT_FILE=/etc/etcd/peer.crt
ETCD_PEER_KEY_FILE=/etc/etcd/peer.key
ETCD_PEER_TRUSTED_CA_FILE=/etc/etcd/ca.crt
ETCD_PEER_CLIENT_CERT_AUTH=true
"""


class Migration:
    def __init__(self, site: Site) -> None:
        self.site = site
        self.page = Page("migrating.md")
        self.recovery = Page("recovery.md", "systemd after a move")
        self.operator = site.operator()
        self.operator.run(CERTIFICATES)
        self.operator.variables += "".join(re.findall(r"export .*\n", self.page.block("Prepare")))
        self.hosts = [self.install(number) for number in (1, 2, 3)]
        for host in self.hosts:
            host.run("systemctl start --no-block etcd")
        self.operator.wait_for("unset ETCDCTL_USER; quoratectl endpoint health")
        self.operator.run("unset ETCDCTL_USER; quoratectl user add root:PASSWORD; quoratectl auth enable")
        self.writer = Writer(self.operator)

    def install(self, number: int) -> Host:
        """Returns a host with both packages, on which no member has run."""
        host = Host(self.site, f"m{number}", f"10.0.0.{number}")
        host.variables = self.operator.variables
        self.operator.send("*.crt {server,peer,admin}.key", host)
        host.run(f"""dpkg --install /srv/etcd-*.deb; systemctl stop etcd; rm -rf {DATA}
            install -D -o etcd -m 600 -t /etc/etcd ca.crt server.* peer.*
            apt-get install /srv/quorate_*.deb
            ! systemctl is-active quorate""")
        host.write("/etc/default/etcd", settings(host))
        return host

    def check(self) -> None:
        # With members of etcd, the doctor's best verdict has an exit code of its own.
        output = self.operator.run("set +e\n" + self.page.block("Prepare"))
        assert "partly examined" in output, output
        for host in self.hosts:
            output = host.run(self.page.block("Check"))
            assert "can move" in output and "Patroni" in output, output
        self.writer.check("check")

    def try_learner(self) -> None:
        spare = self.install(4)
        placeholder = "THE VALUE OF ETCD_INITIAL_CLUSTER THAT member add HAS PRINTED"
        add, start = self.page.block("Try a learner").split("\n\n")
        added = spare.run(add)
        spare.write("trial", start.replace(placeholder, re.findall(r'ETCD_INITIAL_CLUSTER="(.*)"', added)[0]))
        spare.run("systemd-run --same-dir --unit trial bash trial")
        self.operator.wait_for("quoratectl doctor | grep 'were found equal'")
        self.operator.run(self.page.block("Try a learner", 1, {"ID-OF-TRIAL": added.split()[1]}))
        spare.wait_for("! systemctl is-active trial")
        spare.destroy()
        self.writer.check("trial learner")

    def replace_program(self, host: Host) -> None:
        host.run(self.page.block("Move", 0, {"THE SAME FLAGS": "$DAEMON_ARGS"}))

    def add_flags(self, host: Host) -> None:
        self.operator.run(f"scp backup.pub {host.address}:/etc/etcd")
        host.run(self.page.block("Add the backup", 1))

    def restart(self, host: Host) -> None:
        host.run(self.page.block("Move", 1, {"m1": host.name}))
        host.run("[ $(readlink /proc/$(systemctl show etcd --property MainPID --value)/exe) = /usr/bin/quorate ]")

    def check_backup(self, step: str, lost_at: float | None = None) -> None:
        self.writer.wait_until_well(3)
        output = self.operator.run(self.page.block("Add the backup", 2))
        assert "--timeline" not in output, output
        self.writer.check(step, lost_at)

    def move(self) -> None:
        for host in self.hosts:
            self.replace_program(host)
            self.restart(host)
        self.writer.check("move")
        self.operator.run(self.page.block("Add the backup"))
        for host in self.hosts:
            self.add_flags(host)
            self.restart(host)
        self.check_backup("backup")
        for host in self.hosts:
            host.run("dpkg --install /srv/quorate_*.deb; ! systemctl is-active quorate")
            self.restart(host)
        self.check_backup("upgrade")

    def lose_disk(self) -> None:
        host = self.hosts[1]
        host.power_off()
        shutil.rmtree(f"{host.root}{DATA}")
        host.power_on()
        self.check_backup("a lost disk")

    def lose_all_hosts(self) -> None:
        lost_at = self.writer.lose(self.hosts)
        self.operator.run(self.recovery.block("All hosts are lost"))
        self.hosts = [self.install(number) for number in (1, 2, 3)]
        for host in self.hosts:
            self.replace_program(host)
            self.add_flags(host)
            host.run("systemctl daemon-reload; systemctl start --no-block etcd")
        self.hosts[0].wait_for("journalctl --unit etcd | grep 'waits for a restore'")
        for host in self.hosts:
            self.operator.send("backup.db", host)
            values = {"name m1": f"name {host.name}", " https://10.0.0.1": f" https://{host.address}"}
            host.run(self.recovery.block("All hosts are lost", 1, {"/var/lib/etcd": DATA, **values}))
        for host in self.hosts:
            host.run("systemctl start --no-block etcd")
        self.check_backup("all hosts lost", lost_at)

    def go_back(self) -> None:
        for host in self.hosts:
            output = host.run(self.page.block("Go back", 0, {"m1": host.name, "/var/lib/etcd": DATA}))
            assert output.endswith("/usr/bin/etcd\n"), output
        self.operator.wait_for("[ $(quoratectl endpoint status | grep -c ', 3[.]4[.]') = 3 ]")
        self.writer.check("back to etcd")


def follow(site: Site) -> None:
    migration = Migration(site)
    migration.check()
    migration.try_learner()
    migration.move()
    migration.lose_disk()
    migration.lose_all_hosts()
    migration.go_back()
    migration.page.assert_all_used()
    migration.recovery.assert_all_used()
