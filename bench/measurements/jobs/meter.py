"""The CPU time and the memory that a job takes in its client and in the servers."""

import os
import subprocess
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from tempfile import NamedTemporaryFile, TemporaryFile

from measurements.support.common import IN_MEMORY
from measurements.support.processes import (
    disk_bytes,
    is_runnable,
    peak_mib,
    processor_seconds,
    reset_peak,
    thread_seconds,
)

# Servers are busy in an interval in which they together use this share of a core.
INTERVAL_S, BUSY_SHARE = 0.02, 0.1
# The idle intervals that end a job. After a write, they outlast etcd's commit delay of 100 ms.
IDLE_INTERVALS, IDLE_INTERVALS_AFTER_WRITE = 2, 6
# The start of the names of the threads that flush and compact.
STORAGE_THREADS = "rocksdb:"
SETTLING_S_MAX = 120


@dataclass
class Cost:
    """`storage_s` is the part of `servers_s` for Ranch's flushes and compactions.

    `added_mib` is the part of the servers' peak memory that they lacked before the job.
    """

    counts_storage: bool = True
    client_s: float = 0
    servers_s: float = 0
    storage_s: float = 0
    client_mib: float = 0
    servers_mib: float = 0
    added_mib: float = 0

    @property
    def ms(self) -> float:
        """The CPU time of the client and the servers."""
        inherited_s = 0 if self.counts_storage else self.storage_s
        return 1000 * (self.client_s + self.servers_s - inherited_s)

    def add_client(self, seconds: float, mib: float = 0) -> None:
        """Count a step of the client."""
        self.client_s, self.client_mib = self.client_s + seconds, max(self.client_mib, mib)


def settle(pids: list[int], intervals: int = IDLE_INTERVALS_AFTER_WRITE) -> float:
    """Wait for the servers' background work to end. Return their CPU seconds at that moment."""
    if not pids:
        return 0
    deadline = time.monotonic() + SETTLING_S_MAX
    time.sleep(INTERVAL_S)
    readings = [processor_seconds(pids)]
    while len(readings) < intervals or any(map(is_runnable, pids)):
        if time.monotonic() > deadline:
            raise TimeoutError(f"the servers are still busy after {SETTLING_S_MAX} s")
        time.sleep(INTERVAL_S)
        now = processor_seconds(pids)
        readings = [now] if now - readings[-1] > BUSY_SHARE * INTERVAL_S else [*readings, now]
    return readings[0]


@contextmanager
def metered(cost: Cost, servers: Callable[[], list[int]]) -> Iterator[None]:
    """Count what the servers spend during the block, and afterwards until they are idle."""
    pids = servers()
    resident_mib, written = sum(map(reset_peak, pids)), disk_bytes(pids)
    storage_s, seconds = thread_seconds(pids, STORAGE_THREADS), processor_seconds(pids)
    yield
    if pids and servers() != pids:
        raise RuntimeError("a server process has exited: repeat the measurement")
    pids = servers()
    intervals = IDLE_INTERVALS if disk_bytes(pids) == written else IDLE_INTERVALS_AFTER_WRITE
    cost.servers_s = settle(pids, intervals) - seconds
    cost.storage_s = min(thread_seconds(pids, STORAGE_THREADS) - storage_s, cost.servers_s)
    cost.servers_mib = sum(map(peak_mib, pids))
    cost.added_mib = max(cost.servers_mib - resident_mib, 0)


def run_command(
    cost: Cost,
    command: Sequence[str | Path],
    folder: Path,
    variables: Mapping[str, str],
    source: Path = Path(os.devnull),
) -> str:
    """Run a command, which must succeed, without the user's settings. Return its output."""
    environment = {"PATH": os.environ["PATH"], "HOME": str(folder.parent), **variables}
    with (
        source.open("rb") as stdin,
        TemporaryFile("w+", dir=IN_MEMORY) as stdout,
        TemporaryFile("w+", dir=IN_MEMORY) as stderr,
        NamedTemporaryFile("r", dir=IN_MEMORY) as kib,
        # A direct child would inherit this process's peak memory, so GNU time starts the command.
        subprocess.Popen(
            ["time", "--format=%M", f"--output={kib.name}", *command],
            cwd=folder,
            env=environment,
            stdin=stdin,
            stdout=stdout,
            stderr=stderr,
        ) as process,
    ):
        os.waitid(os.P_PID, process.pid, os.WEXITED | os.WNOWAIT)
        overhead_s = processor_seconds([process.pid])
        _, process.returncode, usage = os.wait4(process.pid, 0)
        stdout.seek(0)
        stderr.seek(0)
        if process.returncode:
            words = " ".join(map(str, command))[:200]
            raise RuntimeError(f"`{words}` has failed: {stderr.read()[-500:]}")
        cost.add_client(usage.ru_utime + usage.ru_stime - overhead_s, int(kib.read()) / 1024)
        return stdout.read()
