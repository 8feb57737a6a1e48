"""The CPU time, disk writes and state of running processes."""

import os
from collections.abc import Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from threading import Event

POLL_S = 0.25
# By a process's state in /proc.
FAULTS = {"T": "was paused", "Z": "exited", "X": "exited"}


def _stat(pid: int) -> list[str]:
    """Read the fields that follow the process's name, which may contain spaces."""
    return Path(f"/proc/{pid}/stat").read_text().rsplit(")", 1)[1].split()


def processor_seconds(pids: Iterable[int]) -> float:
    """Sum the processor time of processes."""
    return sum(int(it[11]) + int(it[12]) for it in map(_stat, pids)) / os.sysconf("SC_CLK_TCK")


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
