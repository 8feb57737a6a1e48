"""Compare the delay of events with that of etcd's watches. Needs etcd.

Both clusters have three nodes, and each watcher has its own connection. The kernel records when
responses arrive while this program sleeps, so the speed of the client does not count.
"""

import socket
import struct
import time
from argparse import ArgumentParser
from collections.abc import Callable
from statistics import median

from .support import etcd, grpc
from .support.client import connect, request
from .support.cluster import start_ranch
from .support.common import add_count, row, table
from .support.processes import raise_file_limit

# From Linux's asm-generic/socket.h.
SO_TIMESTAMPNS = 35
TEXT = "x" * 100

Check = Callable[[bytes], bool]


def arrival_ns(connection: socket.socket, is_complete: Check) -> int | None:
    """Read a message, and return when it arrived; None if a bookmark obscures that."""
    received, ancillary = b"", list[tuple[int, int, bytes]]()
    while not is_complete(received):
        data, ancillary, _, _ = connection.recvmsg(1 << 16, 64)
        if not data:
            raise ConnectionError(received)
        received += data
    if not ancillary or b"bookmark" in received:
        return None
    seconds, nanoseconds = struct.unpack("ll", ancillary[0][2])
    return int(seconds * 10**9 + nanoseconds)


def delay_ms(
    writer: socket.socket,
    watchers: list[socket.socket],
    writes: list[bytes],
    pause: float,
    is_acknowledgement: Check,
) -> float:
    """Return the median time from sending a write until a watcher receives its event."""
    for connection in [writer, *watchers]:
        connection.setsockopt(socket.SOL_SOCKET, SO_TIMESTAMPNS, 1)
    delays = []
    for write in writes:
        sent = time.time_ns()
        writer.sendall(write)
        time.sleep(pause)
        arrival_ns(writer, is_acknowledgement)
        for watcher in watchers:
            arrived = arrival_ns(watcher, lambda event: TEXT.encode() in event)
            if arrived:
                delays.append(arrived - sent)
    for connection in [writer, *watchers]:
        connection.close()
    return median(delays) / 1e6


def add_arguments(parser: ArgumentParser) -> None:
    """Add the options."""
    add_count(parser, "--watchers", 1000, "watchers in the second round")


def main(watchers: int) -> None:
    """Measure one system after the other."""
    # Watchers, writes, and seconds between writes.
    rounds = [(1, 400, 0.01), (watchers, 60, 0.06)]
    raise_file_limit()
    table("system", "watchers", "from the write to its event, median ms")
    with start_ranch() as ranch:
        key = ranch.add_tenant("watched").key
        for count, writes, pause in rounds:
            sockets = [connect(ranch.port) for _ in range(count)]
            for watcher in sockets:
                watcher.sendall(request(key, "watch?texts=true"))
                arrival_ns(watcher, lambda events: b"event: ready" in events)
            puts = [request(key, "write/notes/key", TEXT)] * writes
            writer = connect(ranch.port)
            delay = delay_ms(writer, sockets, puts, pause, lambda text: b"Updated" in text)
            row("Ranch", count, f"{delay:.3f}")
    with etcd.start_members() as (port, *_):
        for count, writes, pause in rounds:
            sockets = [grpc.connect_grpc(port) for _ in range(count)]
            for watcher in sockets:
                watcher.sendall(etcd.watch(b"key"))
                arrival_ns(watcher, grpc.has_message)
            puts = [etcd.put(number, b"key", TEXT.encode()) for number in range(writes)]
            delay = delay_ms(grpc.connect_grpc(port), sockets, puts, pause, grpc.has_message)
            row("etcd", count, f"{delay:.3f}")
