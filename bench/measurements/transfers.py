"""Measure the bytes and the memory that transfers of large files take.

Files have random bytes, and the cluster has three nodes. Bytes are counted in both directions
by the relay of `ranch-chaos`, which must be beside the binary or in RANCH_CHAOS.
Additional memory is the peak of anonymous resident memory, sampled 20 times a second, minus that
before the transfer. For a command, it is the whole peak.
"""

import filecmp
import os
import subprocess
from argparse import ArgumentParser
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import replace
from pathlib import Path
from tempfile import TemporaryDirectory

from .support.cluster import BINARY, CHAOS, Ranch, absolute, start_ranch
from .support.common import add_count, row, table

MIB = 1 << 20
FILE_MIB = 50
BREAK_MIB = 5
SAMPLE_S = 0.05


def write_file(path: Path, mib: int) -> Path:
    """Write random bytes."""
    with path.open("wb") as file:
        file.writelines(os.urandom(MIB) for _ in range(mib))
    return path


def anonymous_mib(process: Path) -> float:
    """Return the resident memory of a process without mapped files; 0 after its end."""
    with suppress(OSError, IndexError):
        return int((process / "status").read_text().split("RssAnon:")[1].split()[0]) / 1024
    return 0


def transfer(ranch: Ranch, key: str, verb: str, file: Path) -> dict[Path, float]:
    """Run `write` or `read`. Return the additional memory of each process."""
    before = {process: anonymous_mib(process) for process in ranch.processes()[1:]}
    copy = file.with_suffix(".copy")
    command, environment = [ranch.binary, verb, file.name], ranch.environment() | {"RANCH_KEY": key}
    with (
        file.open("rb") as source,
        copy.open("wb") as target,
        subprocess.Popen(command, cwd="/", env=environment, stdin=source, stdout=target) as client,
    ):
        before[Path(f"/proc/{client.pid}")] = 0
        added = dict.fromkeys(before, 0.0)
        while client.returncode is None:
            added = {it: max(added[it], anonymous_mib(it) - before[it]) for it in before}
            with suppress(subprocess.TimeoutExpired):
                client.wait(SAMPLE_S)
    if client.returncode or (verb == "read" and not filecmp.cmp(file, copy, shallow=False)):
        raise RuntimeError(f"`ranch {verb}` has failed")
    return added


@contextmanager
def relayed(ranch: Ranch) -> Iterator[tuple[Ranch, Callable[[str], int]]]:
    """Return the ranch behind a relay, and a function that sets a rule and returns the bytes."""
    command, pipe = [CHAOS, "relay", f"127.0.0.1:{ranch.port}"], subprocess.PIPE
    with subprocess.Popen(command, stdin=pipe, stdout=pipe, text=True) as relay:
        lines: Iterator[str] = relay.stdout or iter([])

        def set_rule(rule: str) -> int:
            print(rule, file=relay.stdin, flush=True)
            return int(next(lines))

        yield replace(ranch, port=int(next(lines).rpartition(":")[2])), set_rule


def print_bytes(ranch: Ranch, key: str, folder: Path) -> None:
    """Transfer a file over a link that breaks, and again after a line was inserted."""
    file, copy = write_file(folder / "video.bin", FILE_MIB), folder / "saved.bin"
    table(f"{FILE_MIB} MiB, bytes transferred / file size", "upload", "download")
    breaking = f"the link breaks every {BREAK_MIB} MiB", f"break-after={BREAK_MIB * MIB}"
    with relayed(ranch) as (behind, set_rule):
        for name, rule in (breaking, ("after one line was inserted", "count")):
            set_rule(rule)
            transfer(behind, key, "write", file)
            sent = set_rule(rule)
            behind.run(f"read {file.name} --output", copy, key=key)
            row(name, *(f"{count / FILE_MIB / MIB:.3f}" for count in (sent, set_rule("none"))))
            data = copy.read_bytes()
            file.write_bytes(data[: 20 * MIB] + b"a new line\n" + data[20 * MIB :])


def add_arguments(parser: ArgumentParser) -> None:
    """Add the options."""
    add_count(parser, "--mib", 1024, "MiB of the file for the memory")


def main(mib: int) -> None:
    """Print two tables."""
    with TemporaryDirectory() as place, start_ranch(binary=absolute(BINARY)) as ranch:
        key = ranch.add_tenant("transfers").key
        print_bytes(ranch, key, Path(place))
        file = write_file(Path(place, "large.bin"), mib)
        table(f"{mib:,} MiB, additional memory in MiB", "command", "router", "largest node")
        for verb in ("write", "read"):
            *servers, (_, command) = transfer(ranch, key, verb, file).items()
            added = [((it / "cmdline").read_text().split("\0")[1], n) for it, n in servers]
            peaks = (max(n for it, n in added if it == kind) for kind in ("router", "node"))
            row(f"`{verb}`", command, *peaks)
