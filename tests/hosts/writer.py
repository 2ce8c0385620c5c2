"""A client that writes during all steps, and the checks after each step."""

import time
from itertools import pairwise

from hosts import Host
from namespaces import wait_until

# The manual promises "about a second": the backup's interval, and one upload.
LOST_SECONDS_MAX = 1.5

# Several hosts share two processors and one disk, and the steps restart leaders.
DOCTOR = "quoratectl doctor --threshold elections=99,sync-seconds=9,round-trip-seconds=9"


class Writer:
    def __init__(self, operator: Host) -> None:
        self.operator = operator
        self.lost: set[str] = set()
        self.step_started = time.time()
        # The variables can come from a file that the steps change. A certificate is cheaper than a login for each put.
        operator.write("writer", f"""while sleep 0.1; do
            {operator.variables}
            unset ETCDCTL_USER
            key=/written/$EPOCHREALTIME
            quoratectl put $key value --command-timeout 1s --dial-timeout 1s && echo $key $EPOCHREALTIME >>writes
        done &>/dev/null""")
        operator.run("touch writes; systemd-run --same-dir bash writer")
        wait_until("the first write", self.acknowledged)

    def acknowledged(self) -> dict[str, float]:
        lines = (self.operator.root / "root/writes").read_text().split("\n")[:-1]
        return {key: float(moment) for key, moment in map(str.split, lines)}

    def wait_for_writes(self) -> None:
        before = len(self.acknowledged())
        wait_until("further writes", lambda: len(self.acknowledged()) > before + 10)

    def wait_until_well(self, members: int) -> None:
        self.operator.wait_for(f"{DOCTOR} | tee verdict; grep -q 'is well. {members} of {members}' verdict")

    def check(self, step: str, lost_at: float | None = None) -> None:
        """Asserts that writes continue, and that none is missing, except shortly before a loss of hosts at `lost_at`."""
        self.wait_for_writes()
        acknowledged = self.acknowledged()
        stored = self.operator.run("quoratectl get /written/ --prefix --keys-only --command-timeout 30s").split()
        lost = set(acknowledged) - set(stored) - self.lost
        moments = [self.step_started, *(moment for moment in acknowledged.values() if moment > self.step_started)]
        pause = max(later - earlier for earlier, later in pairwise(moments))
        print(
            f"{step}: {len(lost)} of {len(acknowledged)} writes are lost; "
            f"longest pause {pause:.1f} s in {time.time() - self.step_started:.0f} s",
            flush=True,
        )
        for key in lost:
            assert lost_at and abs(lost_at - acknowledged[key]) < LOST_SECONDS_MAX, f"{key} is lost"
        self.lost |= lost
        self.step_started = time.time()

    def lose(self, hosts: list[Host]) -> float:
        """Destroys hosts under writes, and returns the time."""
        self.wait_for_writes()
        lost_at = time.time()
        for host in hosts:
            host.power_off()
        for host in hosts:
            host.destroy()
        return lost_at
