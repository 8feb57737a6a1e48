#!/usr/bin/env python3
"""Compare Ranch with etcd and NATS: three nodes of each on this machine, and values of 1 KiB.

Needs `etcd` and `nats-server` (Debian: etcd-server, nats-server).
"""

import argparse
import subprocess
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory

from cluster import BINARY, free_ports, start_ranch
from etcd import start_members

ELECTION_TIMEOUT_S = 60


def urls(scheme: str, ports: list[int]) -> str:
    """Join the addresses of a service on loopback."""
    return ",".join(f"{scheme}://127.0.0.1:{port}" for port in ports)


@contextmanager
def start_nats() -> Iterator[list[int]]:
    """Run three servers with JetStream, and return their ports for clients."""
    ports = free_ports(6)
    with TemporaryDirectory() as data, ExitStack() as stack:
        for number, (client, peer) in enumerate(zip(ports[:3], ports[3:], strict=True)):
            options = f"--name n{number} --jetstream --store_dir n{number} --log n{number}.log"
            options += f" --addr 127.0.0.1 --port {client} --cluster_name measure"
            options += f" --cluster {urls('nats', [peer])} --routes {urls('nats', ports[3:])}"
            server = subprocess.Popen(["nats-server", *options.split()], cwd=data)
            stack.callback(stack.enter_context(server).kill)
        deadline = time.monotonic() + ELECTION_TIMEOUT_S
        while not any("metadata leader" in log.read_text() for log in Path(data).glob("*.log")):
            if time.monotonic() > deadline:
                raise RuntimeError("NATS has elected no leader")
            time.sleep(0.2)
        yield ports[:3]


def main(rounds: int, seconds: int) -> None:
    """Print a table for each kind of request and number of clients."""
    with start_members() as etcd, start_nats() as nats, start_ranch(log_level="info") as ranch:
        bench = f"bench --target ranch,etcd,nats --rounds {rounds} --seconds {seconds}"
        bench += f" --etcd-url {urls('http', etcd)} --nats-url {urls('nats', nats)}"
        for mode in ("read", "write"):
            for clients in (1, 64, 256):
                print(f"{mode}, {clients} client(s)", flush=True)
                tenants = 1 if clients == 1 else 10
                load = f"--mode {mode} --clients {clients} --tenants {tenants} --keys {tenants}000"
                command = [BINARY, *bench.split(), *load.split()]
                subprocess.run(command, env=ranch.environment(), check=True)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--seconds", type=int, default=4, help="duration of each round")
    main(**vars(parser.parse_args()))
