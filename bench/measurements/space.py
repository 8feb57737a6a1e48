"""Measure what deleted data costs a node in disk space, written bytes and files.

Each case runs on a new node. An erasure is counted from its request until the node reports its
end, and includes the log. Files have 1 MiB and belong to three tenants in turn. Notes have 500
random characters, and are stored in a random order.
"""

import base64
import os
import random
import time
from argparse import ArgumentParser
from pathlib import Path

from .file_moves import written_bytes, written_when_quiet
from .support.client import Tenant, request
from .support.cluster import Ranch, start_ranch
from .support.common import add_count, row, table, wait_until

MIB = 1 << 20
ERASE_SOON = "[storage]\nerase_within_s = 4\n"


def send(tenant: Tenant, method: str, path: str, body: object = None) -> None:
    """Send a request on a new connection, because the pauses are long."""
    tenant.another().client.exchange(request(tenant.key, path, body, method))


def text(length: int) -> bytes:
    """Make a text that does not compress."""
    return base64.b64encode(os.urandom(length))[:length]


def state_files(ranch: Ranch, pattern: str = "*") -> list[Path]:
    """List the files of the state database."""
    return list(Path(ranch.folder).glob(f"*/state/db/{pattern}"))


def erasure_mib(ranch: Ranch, tenant: Tenant, path: str) -> float:
    """Send a deletion that erases, and count the bytes that are written because of it."""

    def rounds() -> int:
        logs = Path(ranch.folder).glob("**/node*.log")
        return sum(log.read_text().count("deleted data are erased") for log in logs)

    before, earlier = written_when_quiet(ranch), rounds()
    send(tenant, "DELETE", path)
    wait_until(lambda: rounds() > earlier)
    return (written_bytes(ranch) - before) / MIB


def erase_and_purge(ranch: Ranch, owner: Tenant, note: str, where: str) -> None:
    """Erase the history of a note, and purge the tenant `guest`."""
    send(owner, "PUT", f"write/{note}", b"public")
    row(f"MiB written to erase a note {where}", erasure_mib(ranch, owner, f"history/{note}"))
    admin, purge = Tenant(ranch.port, ranch.admin_key), "admin/tenants/guest?purge=true"
    row(f"MiB written to purge 12 kB {where}", erasure_mib(ranch, admin, purge))


def files(count: int) -> None:
    """Erase next to many files, and then delete more and more of them."""
    with start_ranch(nodes=1, sections=ERASE_SOON, log_level="info") as ranch:
        names = ["ann", "bob", "cat"]
        tenants, guest = [ranch.add_tenant(name) for name in names], ranch.add_tenant("guest")
        for number in range(count):
            send(tenants[number % 3], "PUT", f"files/{number}.jpg", os.urandom(MIB))
            if owner := {count // 2: tenants[0], count * 3 // 4: guest}.get(number):
                send(owner, "PUT", "write/setup.md", text(12_000))
        erase_and_purge(ranch, tenants[0], "setup.md", f"next to {count:,} MiB of files")
        for name in names:
            admin = Tenant(ranch.port, ranch.admin_key)
            send(admin, "PATCH", f"admin/tenants/{name}", {"history_s": 0})
        left = random.Random(1).sample(range(count), count)
        for percent in [10, 25, 50]:
            while len(left) > count * (100 - percent) // 100:
                number = left.pop()
                send(tenants[number % 3], "DELETE", f"delete/{number}.jpg")
            written_when_quiet(ranch)
            ratio = sum(file.stat().st_size for file in state_files(ranch)) / (len(left) * MIB)
            row(f"state against live data after deleting a random {percent} %", f"{ratio:.2f}")


def notes(count: int) -> None:
    """Erase among many notes, of which one in a thousand has been edited."""
    with start_ranch(nodes=1, sections=ERASE_SOON, log_level="info") as ranch:
        owner = ranch.add_tenant("ann")
        send(ranch.add_tenant("guest"), "PUT", "write/setup.md", text(12_000))
        order = random.Random(1).sample(range(count), count)
        paths = [f"notes/{number}.md" for number in order + order[1::1000]]
        for start in range(0, len(paths), 300):
            some = paths[start : start + 300]
            owner.batch([{"op": "write", "c": at, "text": text(500).decode()} for at in some])
        erase_and_purge(ranch, owner, paths[0], f"among {count:,} notes")


def flushes(count: int) -> None:
    """Save one note between any two flushes, which are at least half a second apart."""
    with start_ranch(nodes=1, sections="[storage]\nflush_interval_ms = 100\n") as ranch:
        owner = ranch.add_tenant("ann")
        for number in range(count):
            send(owner, "PUT", f"write/{number}.md", text(10_000))
            time.sleep(0.5)
        blobs = len(state_files(ranch, "*.blob"))
        row(f"blob files after {count:,} separately flushed notes of 10 kB", blobs)


def add_arguments(parser: ArgumentParser) -> None:
    """Add the options."""
    parser.add_argument("--only", choices=["files", "notes", "flushes"], help="run a single case")
    add_count(parser, "--percent", 100, "size of the data")


def main(only: str | None, percent: int) -> None:
    """Run the cases."""
    table("", "result")
    for case, count in [(files, 3_000), (notes, 1_000_000), (flushes, 3_000)]:
        if only in (None, case.__name__):
            case(count * percent // 100)
