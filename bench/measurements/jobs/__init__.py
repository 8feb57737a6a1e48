"""Compare everyday jobs through each interface with the tool that a user would otherwise pick.

Each job runs at two sizes, ten times apart, and its result is checked. A cell such as
`2.1× (120 ms, ↑9.8, 45 MiB)` has medians for the larger size:

  2.1×    the CPU time divided by the peer's in the same round; bold above 12
  120 ms  the CPU time of the client and all servers, until the servers are idle again
  ↑9.8    the growth: the CPU time divided by that for the smaller size; bold above 15
  45 MiB  the client's peak resident memory, plus the rise of the servers' memory to its peak

Ranch has three nodes and a router, and etcd three members. The other peers keep one copy. SQLite
and rsync's large files are on disk, and all other local files in memory. Notes have about 2 KB.

In each round, the jobs of a size share new clusters. Ranch postpones flushes and compactions by
seconds, so they may hit a later job. They count only for jobs that write in bulk, because any other
job would merely inherit them. --details shows them for all jobs, as "storage".

HTTP, MCP and etcd's gRPC have minimal clients, whose memory does not count. A library's program
starts before each job, and warms up with a few requests and the smaller size. Commands count with
their start. If a job has one for each call, they are compared with etcdctl or sqlite3. MCP cannot
watch with texts, and always searches with match=auto. For latency, see `transfer-times` and
`watch`, and for semantic search, `meaning`.

Needs etcd, git, rsync, ripgrep, sqlite3, GNU time, and the tools that scripts/clients installs.
"""

import gc
import shutil
import sys
import time
from argparse import ArgumentParser
from collections import deque
from collections.abc import Iterator
from contextlib import ExitStack, nullcontext
from dataclasses import replace
from pathlib import Path
from subprocess import CalledProcessError
from tempfile import TemporaryDirectory

from measurements.support.common import add_count
from measurements.support.peers import check_version
from measurements.support.processes import raise_file_limit

from .catalogue import BULK_WRITES, INTERFACES, JOBS, Job
from .inputs import Inputs
from .interfaces import application
from .report import Sizes, print_details, print_summary
from .trial import LIBRARIES, Trial, World

# With fewer notes, the smaller size would have no calls.
NOTES_MIN = 2_000
PROGRAMS = {"git": "git", "rsync": "rsync", "ripgrep": "rg", "sqlite3": "sqlite3"}
PROGRAMS |= {"etcd": "etcd", "etcdctl": "etcd"}


def add_arguments(parser: ArgumentParser) -> None:
    """Add the options."""
    names, choices = [job.name for job in JOBS], list(INTERFACES)
    add_count(parser, "--notes", 10_000, "notes of the larger size, with which all inputs grow")
    add_count(parser, "--rounds", 3, "rounds for each median")
    add_count(parser, "--seed", 1, "seed of the inputs")
    meaning = f"only these jobs: {', '.join(names)}"
    parser.add_argument("--only", nargs="+", choices=names, metavar="JOB", help=meaning)
    meaning = "only these interfaces"
    parser.add_argument("--interfaces", nargs="+", choices=choices, default=choices, help=meaning)
    meaning = "also print a row for each job and client, with ranges"
    parser.add_argument("--details", action="store_true", help=meaning)


def clients_of(job: Job, interfaces: list[str]) -> list[str]:
    """List the selected interfaces that offer a job, and then their peers."""
    ours = [it for it in job.interfaces.split() if it in interfaces]
    return [*ours, *dict.fromkeys(map(job.peer, ours))]


def rotated(jobs: list[Job], interfaces: list[str], steps: int) -> Iterator[tuple[Job, str]]:
    """Order a round so that flushes and compactions hit other clients than in the last one."""
    for job in jobs:
        clients = deque(clients_of(job, interfaces))
        clients.rotate(2 * steps)
        yield from ((job, client) for client in clients)


def measure(job: Job, client: str, worlds: list[World], programs: Path) -> Sizes:
    """Run a job at both sizes."""
    began = time.monotonic()
    with application(client, programs) if client in LIBRARIES else nullcontext() as process:
        trials = [Trial(world, client, process) for world in worlds]
        for trial in trials:
            job.run(trial)
    sizes = Sizes(*(replace(it.cost, counts_storage=job.name in BULK_WRITES) for it in trials))
    figures = f"{sizes.small.ms:,.1f} and {sizes.large.ms:,.1f} ms"
    print(f"{job.name}, {client}: {figures}, in {time.monotonic() - began:.1f} s", file=sys.stderr)
    return sizes


def check_programs(clients: set[str]) -> None:
    """Exit if a program is missing."""
    if not shutil.which("time"):
        sys.exit("GNU time must be on the PATH: install the Debian package `time`")
    for program in sorted({PROGRAMS[it] for it in clients & PROGRAMS.keys()}):
        check_version(program)


def main(
    notes: int,
    rounds: int,
    seed: int,
    only: list[str] | None,
    interfaces: list[str],
    *,
    details: bool,
) -> None:
    """Print the table. If a job fails, the others still run."""
    jobs = [it for it in JOBS if (not only or it.name in only) and clients_of(it, interfaces)]
    cells = [(job, client) for job in jobs for client in clients_of(job, interfaces)]
    if notes % NOTES_MIN:
        sys.exit(f"--notes must be a multiple of {NOTES_MIN:,}")
    if not jobs:
        sys.exit("these interfaces offer none of these jobs")
    check_programs({client for _, client in cells})
    raise_file_limit()
    # A collection would walk all inputs, and count for the client that happens to trigger it.
    gc.disable()
    sizes = [Inputs(notes // 10, seed), Inputs(notes, seed)]
    results = {(job.name, client): list[Sizes]() for job, client in cells}
    for number in range(rounds):
        with ExitStack() as stack:
            programs = Path(stack.enter_context(TemporaryDirectory()))
            worlds = [World(stack, inputs) for inputs in sizes]
            for job, client in rotated(jobs, interfaces, number):
                try:
                    results[job.name, client].append(measure(job, client, worlds, programs))
                except (OSError, RuntimeError, CalledProcessError) as error:
                    if sys.flags.dev_mode:
                        raise
                    print(f"{job.name}, {client}: {error}", file=sys.stderr)
                gc.collect()
    complete = {cell: costs for cell, costs in results.items() if len(costs) == rounds}
    print_summary(jobs, interfaces, sizes[1], complete)
    if details:
        print_details(jobs, complete)
    if failed := [" with ".join(cell) for cell in results if cell not in complete]:
        sys.exit(f"these jobs have failed: {', '.join(failed)}")
