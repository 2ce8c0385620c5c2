"""Images from local programs, and the settings with which containerd and the kubelet run in a user namespace."""

import hashlib
import io
import json
import subprocess
import tarfile
import tempfile
from pathlib import Path

from namespaces import shell

# Pods have no cgroups, so their limits have no effect.
KUBELET = {
    "apiVersion": "kubelet.config.k8s.io/v1beta1",
    "kind": "KubeletConfiguration",
    "featureGates": {"KubeletInUserNamespace": True},
    "cgroupDriver": "cgroupfs",
    "cgroupsPerQOS": False,
    "enforceNodeAllocatable": [],
    "failSwapOn": False,
    "localStorageCapacityIsolation": False,
    "makeIPTablesUtilChains": False,
    "evictionHard": {"nodefs.available": "0%"},
    "imageGCHighThresholdPercent": 100,
    "volumePluginDir": "/var/lib/plugins",
}

# The name under which kubeadm expects this image, with `imageRepository: localhost`.
PAUSE = "localhost/pause:3.10.1"


def containerd_settings(plugins: str) -> str:
    return f"""version = 2
        disabled_plugins = ["io.containerd.internal.v1.opt", "io.containerd.snapshotter.v1.aufs"]
        [plugins."io.containerd.grpc.v1.cri"]
        sandbox_image = "{PAUSE}"
        disable_cgroup = true
        disable_apparmor = true
        restrict_oom_score_adj = true
        [plugins."io.containerd.grpc.v1.cri".cni]
        bin_dir = "{plugins}"
        """


def pod_network(pods: str, services: str) -> str:
    addresses = {"type": "host-local", "subnet": pods, "routes": [{"dst": services}]}
    bridge = {"type": "bridge", "bridge": "pods", "isGateway": True, "hairpinMode": True, "ipam": addresses}
    return json.dumps({"cniVersion": "1.0.0", "name": "pods", "plugins": [bridge]})


def archive(files: dict[str, bytes]) -> bytes:
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w") as tar:
        for name, data in files.items():
            entry = tarfile.TarInfo(name)
            entry.size, entry.mode = len(data), 0o755
            tar.addfile(entry, io.BytesIO(data))
    return buffer.getvalue()


def image(tag: str, program: Path) -> bytes:
    """Returns an image with one program, the C library and its loader."""
    libraries = [word for word in shell("ldd /bin/true").split() if word.startswith("/")]
    files = {library.lstrip("/"): Path(library).read_bytes() for library in libraries}
    layer = archive({f"bin/{program.name}": program.read_bytes(), **files})
    config = {
        "os": "linux",
        "architecture": shell("dpkg --print-architecture").strip(),
        "config": {"Entrypoint": [program.name], "Env": ["PATH=/bin"]},
        "rootfs": {"type": "layers", "diff_ids": ["sha256:" + hashlib.sha256(layer).hexdigest()]},
    }
    manifest = [{"Config": "config.json", "RepoTags": [tag], "Layers": ["layer.tar"]}]
    return archive(
        {"layer.tar": layer, "config.json": json.dumps(config).encode(), "manifest.json": json.dumps(manifest).encode()}
    )


def pause_image() -> bytes:
    # kubeadm's check before an upgrade passes an argument, and waits for the exit.
    source = b"#include <unistd.h>\nint main(int count, char **words) { while (count == 1) pause(); }"
    with tempfile.TemporaryDirectory() as folder:
        program = Path(folder, "pause")
        subprocess.run(["cc", "-x", "c", "-o", program, "-"], input=source, check=True)
        return image(PAUSE, program)
