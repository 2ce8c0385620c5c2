"""Follows docs/kubeadm.md on three nodes, each with a kubelet, containerd and the whole control plane."""

import json
import os
import shutil
from pathlib import Path

import containers
from hosts import BUCKET_URL, PROJECT, Host, Site
from pages import Page
from writer import Writer

VERSION = "v1.34.3"
APPLY = "Apply the configuration"
ETCD_VERSION = "3.6.17"
ETCD_SECTION = f"etcd:\n  local:\n    imageTag: {ETCD_VERSION}\n"

KUBELET_UNIT = """[Unit]
After=containerd.service
StartLimitIntervalSec=0
[Service]
EnvironmentFile=-/var/lib/kubelet/kubeadm-flags.env
ExecStart=/usr/bin/kubelet --config=/var/lib/kubelet/config.yaml --config-dir=/etc/kubelet $KUBELET_KUBEADM_ARGS \\
    --bootstrap-kubeconfig=/etc/kubernetes/bootstrap-kubelet.conf --kubeconfig=/etc/kubernetes/kubelet.conf
Restart=always
RestartSec=5
[Install]
WantedBy=multi-user.target
"""

# The hosts have no controllers for cgroups, and no CoreDNS.
KUBEADM = """#!/bin/sh
case "$1 $2" in
"init --"* | join* | upgrade*) set -- "$@" --ignore-preflight-errors SystemVerification,CoreDNSUnsupportedPlugins,CoreDNSMigration ;;
esac
exec /usr/bin/kubeadm "$@"
"""


def configuration(section: str) -> str:
    return f"""apiVersion: kubeadm.k8s.io/v1beta4
kind: InitConfiguration
localAPIEndpoint: {{advertiseAddress: 10.0.0.1}}
---
apiVersion: kubeadm.k8s.io/v1beta4
kind: ClusterConfiguration
kubernetesVersion: {VERSION}
controlPlaneEndpoint: 10.0.0.1:6443
imageRepository: localhost
encryptionAlgorithm: ECDSA-P256
dns: {{disabled: true}}
proxy: {{disabled: true}}
{section}"""


def add_kubernetes(system: Path) -> None:
    def find(name: str) -> Path:
        return Path(shutil.which(name, path=f"{PROJECT}/target/tools/kubernetes/bin:{os.environ['PATH']}") or name)

    for name in ("kubeadm", "kubelet", "kubectl"):
        shutil.copy(find(name), system / "usr/bin")
    for name in ("kube-apiserver", "kube-controller-manager", "kube-scheduler"):
        (system / f"srv/{name}.image").write_bytes(containers.image(f"localhost/{name}:{VERSION}", find(name)))
    etcd = PROJECT / f"target/peers/etcd-{ETCD_VERSION}/etcd"
    (system / "srv/etcd.image").write_bytes(containers.image(f"localhost/etcd:{ETCD_VERSION}", etcd))
    (system / "srv/pause.image").write_bytes(containers.pause_image())


class ControlPlane:
    def __init__(self, site: Site, starts_with_etcd: bool) -> None:
        add_kubernetes(site.system)
        self.site = site
        self.page = Page("kubeadm.md")
        self.recovery = Page("recovery.md", "kubeadm")
        self.operator = site.operator()
        section = self.page.block("The configuration") + f"      - {{name: AWS_ENDPOINT_URL, value: '{BUCKET_URL}'}}\n"
        self.operator.write("quorate.yaml", section)
        self.operator.write("kubeadm.yaml", configuration(ETCD_SECTION if starts_with_etcd else section))
        self.operator.run(self.page.block("The configuration", 1))
        self.operator.variables += self.page.block("Prepare a node", 1)
        self.nodes = [self.install(number) for number in (1, 2, 3)]
        first, *others = self.nodes
        first.run(self.page.block("Create a cluster"))
        self.operator.run("mkdir -p /etc/kubernetes/pki; scp -r 10.0.0.1:/etc/kubernetes/pki/etcd /etc/kubernetes/pki")
        self.writer = Writer(self.operator)
        for node in others:
            self.join(node)
        self.steps = 0
        self.check("init and join")

    def install(self, number: int) -> Host:
        node = Host(self.site, f"m{number}", f"10.0.0.{number}")
        node.variables += self.page.block("Prepare a node", 1)
        node.write("/etc/containerd/config.toml", containers.containerd_settings("/usr/lib/cni"))
        node.write("/etc/cni/net.d/pods.conflist", containers.pod_network("10.244.0.0/24", "10.96.0.0/12"))
        node.write("/etc/kubelet/test.conf", json.dumps(containers.KUBELET))
        node.write("/etc/systemd/system/kubelet.service", KUBELET_UNIT)
        node.write("/usr/local/bin/kubeadm", KUBEADM)
        node.run("""chmod +x /usr/local/bin/kubeadm; sysctl net.ipv4.ip_forward=1
            systemctl enable containerd kubelet; systemctl start containerd
            for image in /srv/*.image; do ctr --namespace k8s.io images import $image; done
            ln -s /srv/quorate* .""")
        self.operator.send("*.yaml backup.pub backup.credentials", node)
        node.run(self.page.block("Prepare a node"))
        return node

    def join(self, node: Host) -> None:
        first = self.nodes[0]
        key = first.run("kubeadm init phase upload-certs --upload-certs --config kubeadm.yaml").split()[-1]
        command = first.run("kubeadm token create --print-join-command").splitlines()[-1]
        flags = f"--control-plane --certificate-key {key} --apiserver-advertise-address {node.address} -v 1"
        output = node.run(f"{command} {flags}")
        assert "The learner was promoted as a voting member" in output, output

    def check(self, step: str, lost_at: float | None = None) -> None:
        """Each API server must have one object for each step."""
        self.steps += 1
        self.nodes[0].wait_for(f"kubectl create configmap step-{self.steps}")
        for node in self.nodes:
            listing = f"kubectl --server https://{node.address}:6443 get configmaps"
            node.wait_for(f"[ $({listing} | grep -c ^step) = {self.steps} ]")
        self.writer.check(step, lost_at)

    def check_backup(self, step: str, lost_at: float | None = None) -> None:
        self.writer.wait_until_well(3)
        output = self.operator.run(self.page.block("Check the backup"))
        assert "--timeline" not in output, output
        self.check(step, lost_at)

    def apply(self, steps: str) -> None:
        for node in self.nodes:
            node.wait_for("kubectl get --raw /readyz")
            node.run(self.page.block(APPLY) + steps)

    def move(self) -> None:
        for node in self.nodes:
            assert "can move" in node.run(self.page.block("Move a running cluster"))
        wrong_folder = "sed s,/var/lib/etcd,/var/lib/other, quorate.yaml >wrong.yaml; configure wrong.yaml"
        assert "must have dataDir" in self.nodes[0].attempt(self.page.block(APPLY) + wrong_folder)[1]
        self.apply(self.page.block(APPLY, 1))
        self.check_backup("check, move and backup")

    def upgrade(self) -> None:
        for node in self.nodes:
            # kubeadm restarts only a member whose manifest differs from the one that it would write.
            node.run("sed -i 's/^    tier: .*/&\\n    outdated: manifest/' /etc/kubernetes/manifests/etcd.yaml")
            node.wait_for("kubectl -n kube-system wait pod -l outdated --for condition=Ready")
            # The kubelet starts the new pod only after a call to its API server has timed out. Meanwhile, the node's
            # lease can expire, and kubeadm refuses to upgrade a node that is not ready.
            node.wait_for("kubectl wait node --all --for condition=Ready")
            node.run(f"kubeadm upgrade apply {VERSION} --force" if node is self.nodes[0] else "kubeadm upgrade node")
            node.run("! grep outdated /etc/kubernetes/manifests/etcd.yaml")
        self.check_backup("kubeadm upgrade")

    def lose_disk(self) -> None:
        node = self.nodes[2]
        node.run("grep -x '.*--initial-cluster=m3=[^,]*' /etc/kubernetes/manifests/etcd.yaml")
        node.power_off()
        shutil.rmtree(node.root / "var/lib/etcd")
        node.power_on()
        self.check_backup("a lost disk")

    def reset_and_join(self, node: Host, stops_kubelet: bool) -> None:
        node.run(self.page.block("Remove a node", 0, None if stops_kubelet else {"systemctl stop kubelet && ": ""}))
        self.nodes[0].run(f"kubectl delete node {node.name}")
        node.run(self.page.block("Prepare a node"))
        members = self.operator.run("quoratectl member list")
        assert node.address not in members, members
        self.join(node)
        self.check_backup(f"reset and join of {node.name}")

    def lose_all_nodes(self) -> None:
        self.nodes[0].run(self.page.block("Save the keys of the control plane"))
        self.nodes[0].send("authorities.tar kubeadm.yaml before.yaml", self.operator)
        lost_at = self.writer.lose(self.nodes)
        self.operator.run(self.recovery.block("All hosts are lost"))
        self.nodes = [self.install(number) for number in (1, 2, 3)]
        first, *others = self.nodes
        self.operator.send("backup.db authorities.tar", first)
        first.run(self.recovery.block("All hosts are lost", 1))
        first.run("kubectl delete node m2 m3")
        for node in others:
            self.join(node)
        self.check_backup("all nodes lost", lost_at)

    def go_back(self) -> None:
        self.apply(self.page.block("Go back"))
        self.operator.wait_for(f"[ $(quoratectl endpoint status | grep -c ', {ETCD_VERSION},') = 3 ]")
        self.check("back to etcd")
        stored = self.nodes[0].run("kubectl -n kube-system get configmap kubeadm-config -o yaml")
        assert "quorate" not in stored and "backup" not in stored, stored


def follow(site: Site) -> None:
    plane = ControlPlane(site, starts_with_etcd=True)
    plane.move()
    plane.upgrade()
    plane.lose_disk()
    plane.lose_all_nodes()
    plane.go_back()
    plane.page.assert_all_used("Remove a node")
    plane.recovery.assert_all_used()


def joins(site: Site) -> None:
    plane = ControlPlane(site, starts_with_etcd=False)
    for number, node in enumerate(plane.nodes[1:] * 5):
        # Existing scripts call `kubeadm reset` without the manual's precaution.
        plane.reset_and_join(node, stops_kubelet=number < 4)
