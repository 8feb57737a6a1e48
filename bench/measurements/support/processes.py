"""The CPU time, memory, disk writes and state of running processes."""

import os
import resource
import time
from collections.abc import Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from pathlib import Path
from threading import Event

POLL_S = 0.25
# By a process's state in /proc.
FAULTS = {"T": "was paused", "Z": "exited", "X": "exited"}


def _stat(pid: int | str) -> list[str]:
    """Read the fields that follow the process's name, which may contain spaces."""
    return Path(f"/proc/{pid}/stat").read_text().rsplit(")", 1)[1].split()


def processor_seconds(pids: Iterable[int]) -> float:
    """Sum the processor time of processes."""
    # The ids from clock_getcpuclockid(3), which Python lacks. /proc counts only in steps of 10 ms.
    return sum(time.clock_gettime(~pid << 3 | 2) for pid in pids)


def thread_seconds(pids: Iterable[int], name_prefix: str) -> float:
    """Sum the processor time of the running threads whose names have a prefix."""
    ns = 0
    for thread in (it for pid in pids for it in Path(f"/proc/{pid}/task").iterdir()):
        with suppress(FileNotFoundError, ProcessLookupError):
            if (thread / "comm").read_text().startswith(name_prefix):
                ns += int((thread / "schedstat").read_text().split()[0])
    return ns / 1e9


def is_runnable(pid: int) -> bool:
    """Tell whether one of a process's threads runs, or waits for a core or the disk."""
    for thread in Path(f"/proc/{pid}/task").iterdir():
        with suppress(FileNotFoundError, ProcessLookupError):
            if _stat(f"{pid}/task/{thread.name}")[0] in {"R", "D"}:
                return True
    return False


def peak_mib(pid: int) -> float:
    """Return a process's highest resident memory since `reset_peak`."""
    return int(Path(f"/proc/{pid}/status").read_text().split("VmHWM:")[1].split()[0]) / 1024


def reset_peak(pid: int) -> float:
    """Lower a process's peak to its current resident memory, and return that in MiB."""
    Path(f"/proc/{pid}/clear_refs").write_text("5")
    return peak_mib(pid)


def raise_file_limit() -> None:
    """Let this process and its future children open as many files as the system allows."""
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))


def idle_seconds() -> float:
    """Sum the time in which the computer's cores were idle, or waited for the disk."""
    _, _user, _nice, _system, idle, waiting, *_ = Path("/proc/stat").read_text().split()
    return (int(idle) + int(waiting)) / os.sysconf("SC_CLK_TCK")


def disk_bytes(pids: Iterable[int]) -> int:
    """Sum the bytes that processes have written to disk, in whole pages."""
    counters = (Path(f"/proc/{pid}/io").read_text().split() for pid in pids)
    return sum(int(it[it.index("write_bytes:") + 1]) for it in counters)


def _check(pids: list[int]) -> None:
    for pid in pids:
        try:
            state = _stat(pid)[0]
        except (FileNotFoundError, ProcessLookupError):
            state = "X"
        if state in FAULTS:
            raise RuntimeError(f"server process {pid} {FAULTS[state]}: repeat the measurement")


@contextmanager
def undisturbed(pids: list[int]) -> Iterator[None]:
    """Fail at the end of the block if one of the servers has exited or been paused.

    A cluster keeps answering without one member, so its load generator would not notice.
    """
    done = Event()

    def watch() -> None:
        while not done.wait(POLL_S):
            _check(pids)

    with ThreadPoolExecutor(1) as pool:
        try:
            watcher = pool.submit(watch)
            yield
        except Exception:
            # A lost server explains the error better.
            _check(pids)
            raise
        finally:
            done.set()
    watcher.result()
    _check(pids)
