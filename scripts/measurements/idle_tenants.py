#!/usr/bin/env python3
"""Measure the memory of a node and a router with 100,000 idle tenants of one scroll each.

usage: scripts/measure/idle_tenants.py [BASELINE]

In one ranch, each tenant has searched, watched and listed a history. In the second, a few tenants
have made as many such requests. In the third, each has made plain reads instead.
BASELINE is the binary for the third, such as a release without these features.
"""

import json
import sys
import time

from cluster import BINARY, Client, request, row, start_ranch

TENANTS = 100_000
CONNECTIONS = 200
# Larger caches would be filled to different degrees.
SMALL_CACHES = "[storage]\nblock_cache_mb = 8\nwrite_buffer_mb = 8\n"


def exchange(clients: list[Client], requests: list[bytes]) -> list[bytes]:
    """Send one request on each connection, and return the responses."""
    for client, encoded in zip(clients, requests, strict=True):
        client.socket.sendall(encoded)
    return [client.receive() for client in clients]


def memory_mib(binary: str, paths: list[str], *, by_all: bool = True) -> float:
    """Return the memory after each tenant has written a scroll and requested these paths."""
    with start_ranch(1, binary, SMALL_CACHES) as ranch:
        clients = [Client(ranch.port) for _ in range(CONNECTIONS)]
        asking: list[str] = []
        for start in range(0, TENANTS, CONNECTIONS):
            tenants = [{"tenant_id": f"t{start + number}"} for number in range(CONNECTIONS)]
            adds = [request(ranch.admin_key, "admin/tenants/add", tenant) for tenant in tenants]
            keys = [json.loads(added)["api_key"] for added in exchange(clients, adds)]
            exchange(clients, [request(key, "write/notes/todo", "buy hay") for key in keys])
            asking = keys if by_all or not asking else asking
            for path in paths:
                exchange(clients, [request(key, path) for key in asking])
        clients.clear()
        # The state is flushed, and idle threads end.
        time.sleep(15)
        return ranch.memory_mib()


if __name__ == "__main__":
    features = ["search?q=hay", "watch?from=0&wait=0", "history/notes/todo"]
    used = memory_mib(BINARY, features)
    row("with search, watch and history, MiB", used)
    few = memory_mib(BINARY, features, by_all=False)
    row("the same requests by 200 of the tenants", few, "ratio", used / few)
    unused = memory_mib(sys.argv[1] if sys.argv[1:] else BINARY, ["read/notes/todo"] * 3)
    row("without", unused, "ratio", used / unused)
