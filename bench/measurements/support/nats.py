"""A temporary NATS cluster on loopback."""

import json
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from http.client import HTTPConnection
from pathlib import Path
from tempfile import TemporaryDirectory

from .cluster import Servers, free_ports, urls
from .common import wait_until
from .peers import check_version

# An election takes under a second, but now and then a new cluster stays incomplete for a minute.
ELECTION_TIMEOUT_S, ATTEMPTS = 10, 5


def _leads_all(monitor: int) -> bool:
    """Tell whether a server is the leader, and can place a stream on both of its peers."""
    try:
        with closing(HTTPConnection("127.0.0.1", monitor)) as connection:
            connection.request("GET", "/jsz")
            peers = json.load(connection.getresponse()).get("meta_cluster", {}).get("replicas", [])
    except OSError:
        return False
    return [peer["current"] and not peer.get("offline") for peer in peers] == [True, True]


@contextmanager
def start_nats(*, syncs: bool) -> Iterator[Servers]:
    """Run three servers with JetStream, with or without an fsync for each write."""
    check_version("nats-server")
    with ExitStack() as stack:
        for _ in range(ATTEMPTS):
            with suppress(TimeoutError):
                servers = stack.enter_context(_start_once(syncs=syncs))
                break
        else:
            raise RuntimeError("the NATS servers do not form a cluster")
        yield servers


@contextmanager
def _start_once(*, syncs: bool) -> Iterator[Servers]:
    free, pids = free_ports(9), []
    ports, monitors = free[:6], free[6:]
    with TemporaryDirectory() as data, ExitStack() as stack:
        Path(data, "sync.conf").write_text("jetstream { sync_interval: always }\n")
        for number, (client, peer) in enumerate(zip(ports[:3], ports[3:], strict=True)):
            options = f"--name n{number} --jetstream --store_dir n{number} --log n{number}.log"
            options += f" --addr 127.0.0.1 --port {client} --cluster_name measure"
            options += f" --cluster {urls('nats', [peer])} --routes {urls('nats', ports[3:])}"
            options += f" --http_port {monitors[number]}"
            options += " --config sync.conf" if syncs else ""
            server = subprocess.Popen(["nats-server", *options.split()], cwd=data)
            stack.callback(stack.enter_context(server).kill)
            pids.append(server.pid)
        wait_until(lambda: any(map(_leads_all, monitors)), limit_s=ELECTION_TIMEOUT_S)
        yield Servers(urls("nats", ports[:3]), pids, [])
