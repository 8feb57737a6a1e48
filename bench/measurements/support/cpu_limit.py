"""A CPU limit for a group of processes, as a control group of version 1 or 2."""

import os
import sys
from contextlib import ExitStack
from pathlib import Path
from tempfile import mkdtemp

ROOT = Path("/sys/fs/cgroup")
# The default limit of a machine.
CORES, PERIOD_MS = 0.16, 100
# The kernel's bounds for a limit.
QUOTA_MS_MIN, PERIOD_MS_MAX = 1, 1000


def check_limit(cores: float, period_ms: int) -> None:
    """Exit if the kernel cannot enforce the limit."""
    if not 0 < cores <= (os.cpu_count() or 1):
        sys.exit("--cores must be above 0, and at most this computer's cores")
    if cores * period_ms < QUOTA_MS_MIN or period_ms > PERIOD_MS_MAX:
        sys.exit("--cores must allow at least 1 ms in each period, and a period is at most 1 s")


class CpuLimit:
    """A new control group. It is removed with `stack`, after the processes that are added later."""

    def __init__(self, stack: ExitStack, period_ms: int) -> None:
        self.cores, self._period_us = 0.0, period_ms * 1000
        self._is_unified = (ROOT / "cgroup.controllers").exists()
        parent = Path(os.environ.get("MEASURE_CGROUP", ROOT if self._is_unified else ROOT / "cpu"))
        try:
            if self._is_unified:
                (parent / "cgroup.subtree_control").write_text("+cpu")
            self._folder = Path(mkdtemp(prefix="ranch-measure-", dir=parent))
        except OSError as error:
            sys.exit(
                f"cannot create a CPU limit in {parent}: {error.strerror}. Run as root, or set "
                "MEASURE_CGROUP to a control group that is delegated to you"
            )
        stack.callback(self._folder.rmdir)

    def set(self, cores: float) -> None:
        """Change the limit."""
        self.cores, quota_us = cores, round(cores * self._period_us)
        if self._is_unified:
            (self._folder / "cpu.max").write_text(f"{quota_us} {self._period_us}")
        else:
            (self._folder / "cpu.cfs_period_us").write_text(str(self._period_us))
            (self._folder / "cpu.cfs_quota_us").write_text(str(quota_us))

    def entering(self) -> list[str]:
        """Make the command prefix that starts a process within the limit."""
        return ["sh", "-ec", 'echo $$ >"$0"; exec "$@"', str(self._folder / "cgroup.procs")]

    def pids(self) -> list[int]:
        """List the processes within the limit."""
        return list(map(int, (self._folder / "cgroup.procs").read_text().split()))
