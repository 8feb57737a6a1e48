"""A temporary NATS cluster on loopback."""

import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory

from .cluster import Servers, free_ports, urls
from .common import wait_until

ELECTION_TIMEOUT_S = 60


@contextmanager
def start_nats() -> Iterator[Servers]:
    """Run three servers with JetStream."""
    ports, pids = free_ports(6), []
    with TemporaryDirectory() as data, ExitStack() as stack:
        for number, (client, peer) in enumerate(zip(ports[:3], ports[3:], strict=True)):
            options = f"--name n{number} --jetstream --store_dir n{number} --log n{number}.log"
            options += f" --addr 127.0.0.1 --port {client} --cluster_name measure"
            options += f" --cluster {urls('nats', [peer])} --routes {urls('nats', ports[3:])}"
            server = subprocess.Popen(["nats-server", *options.split()], cwd=data)
            stack.callback(stack.enter_context(server).kill)
            pids.append(server.pid)
        wait_until(
            lambda: any("metadata leader" in log.read_text() for log in Path(data).glob("*.log")),
            limit_s=ELECTION_TIMEOUT_S,
        )
        yield Servers(urls("nats", ports[:3]), pids, [])
