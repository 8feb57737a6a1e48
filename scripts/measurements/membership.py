#!/usr/bin/env python3
"""Measure the latency of clients while nodes restart, join and leave.

The load has a fixed rate: half reads and half writes of 1 KiB, from twelve tenants. It is reported
in intervals, and each change starts with an interval. The stored data consists of random letters
and digits, which LZ4 does not compress. Fails if a request fails, or if replicas differ.
"""

import argparse
import json
import secrets
import signal
import subprocess
import time
from collections import Counter
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from statistics import median
from tempfile import TemporaryDirectory
from typing import Any

from cluster import BINARY, Ranch, free_ports, row

SCROLL_BYTES = 8192
REPLICAS = 3
LAG_MAX = 1000
SETTLE_TIMEOUT_S = 600
LOAD = "bench --mode mixed --clients 48 --tenants 12 --keys 1200 --size 1024 --seconds 86400"


class Processes:
    """Nodes and a router, which are killed when `stack` closes."""

    def __init__(self, folder: Path, stack: ExitStack) -> None:
        self._folder, self._stack = folder, stack
        port, *self._peers = free_ports(6)
        self._ranch = Ranch(port, f"pmb-v1-{secrets.token_hex(16)}", 0)
        self._nodes: dict[int, subprocess.Popen[bytes]] = {}
        self._start_nodes([1, 2, 3])
        self.start("router")
        self._wait_until_settled()

    def start(self, words: str) -> subprocess.Popen[bytes]:
        """Start a command of the binary."""
        command, environment = [BINARY, *words.split()], self._ranch.environment()
        with (self._folder / "log").open("ab") as log:
            process = subprocess.Popen(
                command, cwd=self._folder, env=environment, stdout=subprocess.PIPE, stderr=log
            )
        self._stack.callback(self._stack.enter_context(process).kill)
        return process

    def run(self, words: str) -> None:
        """Run a command, which must succeed."""
        process = self.start(words)
        output, _ = process.communicate()
        if process.returncode:
            raise RuntimeError(words, output, (self._folder / "log").read_text()[-2000:])

    def restart(self) -> None:
        """Restart one node after the other, as docs/operations.md describes."""
        for number, node in self._nodes.items():
            self.run(f"node drain node{number}")
            node.terminate()
            node.wait()
            self._nodes[number] = self.start(f"node --name node{number}")
            self._wait_until_settled()
            self.run(f"node undrain node{number}")

    def grow(self) -> None:
        """Add two nodes."""
        self._start_nodes([4, 5])
        self._wait_until_settled()

    def shrink(self) -> None:
        """Remove these nodes."""
        for number in (4, 5):
            self.run(f"node remove node{number}")
            del self._nodes[number]
        self._wait_until_settled()

    def _start_nodes(self, numbers: list[int]) -> None:
        config = f"[router]\nlisten = '127.0.0.1:{self._ranch.port}'\n[log]\nlevel = 'warn'\n"
        for number in [*self._nodes, *numbers]:
            config += f"[[node]]\nid = {number}\nname = 'node{number}'\ndata_dir = 'node{number}'\n"
            config += f"addr = '127.0.0.1:{self._peers[number - 1]}'\n"
        (self._folder / "ranch.toml").write_text(config)
        self._nodes |= {number: self.start(f"node --name node{number}") for number in numbers}

    def _wait_until_settled(self) -> None:
        deadline = time.monotonic() + SETTLE_TIMEOUT_S
        while True:
            output, _ = self.start("status --json").communicate()
            if output and is_settled(json.loads(output), set(self._nodes)):
                return
            if time.monotonic() > deadline:
                raise RuntimeError(output)
            time.sleep(0.5)


def is_settled(status: Any, nodes: set[int]) -> bool:
    """Tell whether exactly these nodes are up, have equal shares, and have caught up."""
    shards = status["shards"]
    shares = Counter(node for shard in shards for node in shard["replicas"])
    return (
        {node["id"] for node in status["nodes"]} == nodes == set(shares)
        and all(node["state"] in {"up", "draining"} for node in status["nodes"])
        and max(shares.values()) - min(shares.values()) <= 1
        and all(len(shard["voters"]) == REPLICAS and not shard.get("moving") for shard in shards)
        and all(shard["lag"] is not None and shard["lag"] < LAG_MAX for shard in shards)
    )


def measure(label: str, load: subprocess.Popen[bytes], change: Callable[[], None]) -> None:
    """Print the latencies of the intervals during a change."""
    intervals, began = [], time.monotonic()
    with ThreadPoolExecutor(1) as pool:
        changing = pool.submit(change)
        for line in load.stdout or []:
            intervals.append(json.loads(line))
            if changing.done():
                break
        changing.result()
    if not intervals or any(interval["failures"] for interval in intervals):
        raise RuntimeError(label, intervals)
    kinds = [[interval["operations"][kind] for interval in intervals] for kind in ("read", "write")]
    typical = (median(float(each["p99_ms"]) for each in kind) for kind in kinds)
    slowest = (max(float(each["max_ms"]) for each in kind) for kind in kinds)
    row(label, round(time.monotonic() - began), *typical, *slowest)


def main(mib: int, rate: int, interval: int, rest: int) -> None:
    """Print a row for each change."""
    with TemporaryDirectory() as folder, ExitStack() as stack:
        processes = Processes(Path(folder), stack)
        scrolls = f"--size {SCROLL_BYTES} --keys {(mib << 20) // SCROLL_BYTES} --tenants 12"
        processes.run(f"bench --mode read {scrolls} --keep-tenants --clients 48 --seconds 1")
        # Compactions of the stored data would delay the first requests.
        time.sleep(rest)
        load = processes.start(f"{LOAD} --rate {rate} --interval {interval} --json")
        row("", "seconds", "median p99 of reads, ms", "of writes", "slowest read, ms", "write")
        measure("3 nodes at rest", load, lambda: time.sleep(rest))
        measure("rolling restart", load, processes.restart)
        measure("3 nodes become 5", load, processes.grow)
        measure("5 nodes become 3", load, processes.shrink)
        load.send_signal(signal.SIGINT)
        load.communicate()
        processes.run("verify-state")


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--mib", type=int, default=2048, help="stored data, before replication")
    parser.add_argument("--rate", type=int, default=500, help="requests per second")
    parser.add_argument("--interval", type=int, default=5, help="seconds for each p99")
    parser.add_argument("--rest", type=int, default=60, help="seconds before and at rest")
    main(**vars(parser.parse_args()))
