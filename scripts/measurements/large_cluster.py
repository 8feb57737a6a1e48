#!/usr/bin/env python3
"""Measure how a large cluster starts, gains a node, loses one, and gets more shards.

usage: scripts/measure/large_cluster.py [NODES [SHARDS [TENANTS [ADDED_SHARDS]]]]

By default 15 nodes, 256 shards, 100,000 tenants with one scroll each, and 2 added shards. All
nodes are processes on this machine. The last two columns are sums over all processes at rest.
"""

import json
import os
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from cluster import BINARY, Client, free_ports, request, row

CONNECTIONS = 200
IDLE_S = 3
LIMIT_S = 600
ADMIN_KEY = f"pmb-v1-{os.urandom(32).hex()}"


class Cluster:
    """Nodes and a router, each in its own process."""

    def __init__(self, home: Path, stack: ExitStack, nodes: int, shards: int) -> None:
        self._home, self._stack = home, stack
        self.port, *self._peers = free_ports(nodes + 2)
        self.processes: dict[str, subprocess.Popen[bytes]] = {}
        self._config = f"[cluster]\nshards = {shards}\n[log]\nlevel = 'warn'\n"
        self._config += f"[limits]\nmemory_mb = 512\n[router]\nlisten = '127.0.0.1:{self.port}'\n"

    def list_node(self, number: int) -> None:
        """Add a node to ranch.toml."""
        self._config += f"[[node]]\nid = {number}\nname = 'node{number}'\nzone = '{number % 3}'\n"
        self._config += f"addr = '127.0.0.1:{self._peers[number - 1]}'\ndata_dir = 'n{number}'\n"
        (self._home / "ranch.toml").write_text(self._config)

    def start(self, *arguments: str) -> subprocess.Popen[bytes]:
        """Start `ranch`. It is killed at the end of the measurement."""
        environment = {"RANCH_ADMIN_KEY": ADMIN_KEY}
        command = [BINARY, *arguments]
        with (self._home / "log").open("a") as log:
            process = subprocess.Popen(
                command, cwd=self._home, env=environment, stdout=log, stderr=log
            )
        self._stack.enter_context(process)
        self._stack.callback(process.kill)
        return process

    def start_node(self, number: int) -> None:
        """Start a listed node."""
        self.processes[f"node{number}"] = self.start("node", "--name", f"node{number}")

    def wait(self, condition: Callable[[Any], object]) -> None:
        """Wait until /health satisfies a condition."""
        deadline = time.monotonic() + LIMIT_S
        while time.monotonic() < deadline:
            try:
                client = Client(self.port)
                client.socket.sendall(b"GET /health HTTP/1.1\r\nHost: localhost\r\n\r\n")
                if condition(json.loads(client.receive())):
                    return
            except (OSError, RuntimeError):
                pass
            time.sleep(0.1)
        raise TimeoutError

    def wait_until_settled(self, nodes: int) -> None:
        """Wait until this many nodes have replicas, and nothing moves."""
        self.wait(lambda health: health["nodes"] == health["nodes_up"] == nodes)
        deadline = time.monotonic() + LIMIT_S
        while time.monotonic() < deadline:
            status = Client(self.port).call(ADMIN_KEY, "admin/cluster")
            used = {node for shard in status["shards"] for node in shard["replicas"]}
            if len(used) == nodes and not (status.get("moves") or status["growth"]):
                return
            time.sleep(1)
        raise TimeoutError

    def _usage(self) -> tuple[float, float]:
        """Sum processor seconds and MiB of resident memory, without mapped files."""
        places = [Path(f"/proc/{process.pid}") for process in self.processes.values()]
        stats = [(place / "stat").read_text().rsplit(")", 1)[1].split() for place in places]
        kib = [(place / "status").read_text().split("RssAnon:")[1].split()[0] for place in places]
        ticks = sum(int(stat[11]) + int(stat[12]) for stat in stats)
        return ticks / os.sysconf("SC_CLK_TCK"), sum(map(int, kib)) / 1024

    @contextmanager
    def step(self, name: str) -> Iterator[None]:
        """Print the time of a step, and the usage at rest after it."""
        began = time.monotonic()
        yield
        seconds = time.monotonic() - began
        time.sleep(IDLE_S)
        before, _ = self._usage()
        time.sleep(IDLE_S)
        after, mib = self._usage()
        row(name, seconds, round(mib), (after - before) / IDLE_S)


def add_tenants(port: int, count: int) -> None:
    """Add tenants, and write a scroll for each."""
    clients = [Client(port) for _ in range(CONNECTIONS)]
    for start in range(0, count, CONNECTIONS):
        for number, client in enumerate(clients, start):
            tenant = {"tenant_id": f"t{number}"}
            client.socket.sendall(request(ADMIN_KEY, "admin/tenants/add", tenant))
        for client in clients:
            key = json.loads(client.receive())["api_key"]
            client.socket.sendall(request(key, "write/notes/todo", "buy hay"))
        for client in clients:
            client.receive()


def main(nodes: int = 15, shards: int = 256, tenants: int = 100_000, added: int = 2) -> None:
    """Print the table."""
    with TemporaryDirectory() as home, ExitStack() as stack:
        cluster = Cluster(Path(home), stack, nodes, shards)
        row("step", "seconds", "MiB", "idle processors")
        with cluster.step(f"start {nodes} nodes and {shards} shards"):
            for number in range(1, nodes + 1):
                cluster.list_node(number)
            for number in range(1, nodes + 1):
                cluster.start_node(number)
            cluster.processes["router"] = cluster.start("router")
            cluster.wait_until_settled(nodes)
        with cluster.step(f"add {tenants} tenants"):
            add_tenants(cluster.port, tenants)
        with cluster.step("add a node"):
            cluster.list_node(nodes + 1)
            cluster.start_node(nodes + 1)
            cluster.wait_until_settled(nodes + 1)
        with cluster.step("kill a node, until all shards have leaders"):
            cluster.processes.pop("node2").kill()
            cluster.wait(lambda health: health["nodes_up"] == nodes)
        with cluster.step("replace its replicas"):
            cluster.start("node", "remove", "node2").wait()
            cluster.wait_until_settled(nodes)
        with cluster.step(f"add {added} shards"):
            if cluster.start("cluster", "set", f"--shards={shards + added}").wait():
                raise RuntimeError("the shards were not added")
            cluster.wait_until_settled(nodes)
        cluster.wait(lambda health: health["scrolls"] >= tenants)


if __name__ == "__main__":
    main(*map(int, sys.argv[1:]))
