"""Measure a cluster with many tenants, each with two keys and a note.

Three nodes and a stand-alone router run with default limits. The tenants are added through node 1's
embedded router. Traffic is counted on the loopback interface, so it includes the traffic between
the servers; the rate of the idle cluster is subtracted. The write rate is compared with that of a
second cluster that has only the active tenants, in 15 alternating rounds. With --baseline, that
build adds the tenants.
"""

import itertools
import json
import shutil
import statistics
import subprocess
import time
from argparse import ArgumentParser
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory

from .support.client import LOOPBACK, Tenant, exchange_all, request
from .support.cluster import BINARY, CONNECTIONS, Ranch, absolute, configuration, free_ports
from .support.common import add_baseline, add_count, row, table, wait_until

ADMIN_KEY = "pmb-v1-admin-key-of-a-measurement"
NODES = [f"node --name node{number}" for number in (1, 2, 3)]
ROUTER = "router"


def add_arguments(parser: ArgumentParser) -> None:
    """Add the options."""
    add_count(parser, "--tenants", 100_000, "tenants")
    add_count(parser, "--active", 1_000, "tenants that write")
    add_baseline(parser)
    parser.add_argument("--no-restore", action="store_true", help="skip the restore")


def key_of(number: int) -> str:
    """Return a tenant's first key."""
    return f"key-of-customer-{number:07}-0123456789"


def id_of(number: int) -> str:
    """Return a tenant's id."""
    return f"customer-{number:07}"


class Cluster:
    """Servers that can be restarted one by one. Each is named by its command."""

    def __init__(self, folder: str) -> None:
        port, self.embedded, *peers = free_ports(2 + len(NODES))
        addrs = {number: f"{LOOPBACK}:{peer}" for number, peer in enumerate(peers, 1)}
        listen = f"name = 'node1'\nlisten = '{LOOPBACK}:{self.embedded}'\n"
        config = configuration(port, addrs, "", "error").replace("name = 'node1'\n", listen)
        Path(folder, "ranch.toml").write_text(config)
        self.ranch = Ranch(port, ADMIN_KEY, BINARY, folder)
        self.servers: dict[str, subprocess.Popen[bytes]] = {}

    def start(self, binary: str, *names: str) -> None:
        """Start servers."""
        for name in names:
            command = ["env", f"RANCH_ADMIN_KEY={ADMIN_KEY}", absolute(binary), *name.split()]
            # The audit lines would bury the table.
            with Path(self.ranch.folder, "log").open("ab") as log:
                self.servers[name] = subprocess.Popen(command, cwd=self.ranch.folder, stderr=log)

    def stop(self, *names: str) -> None:
        """Stop servers."""
        stopping = [self.servers.pop(name) for name in names]
        for server in stopping:
            server.terminate()
        for server in stopping:
            server.wait()

    def answers(self, key: str, path: str, port: int = 0) -> bool:
        """Tell whether a request succeeds, by default at the stand-alone router."""
        try:
            Tenant(port or self.ranch.port, key).send(path)
        except (OSError, RuntimeError, ValueError):
            return False
        return True

    def settle(self) -> None:
        """Wait until all nodes have caught up."""
        wait_until(lambda: self.answers("", "/health/ready?settled=true", self.embedded), 1)

    def add_tenants(self, numbers: range) -> None:
        """Add tenants with two keys and a note each."""
        for start in range(0, len(numbers), 10_000):
            some = numbers[start : start + 10_000]
            tenants = [
                {"tenant_id": id_of(n), "key": key_of(n), "admin_email": f"{id_of(n)}@example.org"}
                for n in some
            ]
            for messages in (
                [request(ADMIN_KEY, "admin/tenants/add", tenant) for tenant in tenants],
                [request(ADMIN_KEY, f"admin/tenants/{id_of(n)}/keys", {}) for n in some],
                [request(key_of(n), "write/todo.md", b"feed horse %d" % n, "PUT") for n in some],
            ):
                exchange_all(self.embedded, messages, CONNECTIONS)

    def time_writes(self, active: int) -> float:
        """Return the seconds for five writes by each of the first tenants."""
        keys = itertools.islice(itertools.cycle(range(active)), 5 * active)
        messages = [request(key_of(n), "write/log.md", b"hay", "PUT") for n in keys]
        return seconds(lambda: exchange_all(self.ranch.port, messages, 64))

    def memory_mb(self, name: str) -> str:
        """Return a server's resident memory, without mapped files."""
        status = Path(f"/proc/{self.servers[name].pid}/status").read_text()
        return f"{int(status.split('RssAnon:')[1].split()[0]) / 1000:.0f} MB"


@contextmanager
def run_cluster(binary: str) -> Iterator[Cluster]:
    """Run an empty cluster."""
    with TemporaryDirectory() as folder:
        cluster = Cluster(folder)
        try:
            cluster.start(binary, *NODES, ROUTER)
            cluster.settle()
            yield cluster
        finally:
            cluster.stop(*cluster.servers)


def seconds(action: Callable[[], object]) -> float:
    """Time an action."""
    began = time.monotonic()
    action()
    return time.monotonic() - began


def traffic(action: Callable[[], object]) -> str:
    """Format the bytes that an action adds to the loopback interface, and its time."""

    def loopback_bytes() -> int:
        return int(Path("/proc/net/dev").read_text().split("lo:")[1].split()[0])

    before = loopback_bytes()
    idle_s = seconds(lambda: time.sleep(10))
    start = loopback_bytes()
    busy_s = seconds(action)
    added = loopback_bytes() - start - (start - before) * busy_s / idle_s
    return f"{added / 1e6:.2f} MB, {busy_s:.1f} s"


def measure_writes(cluster: Cluster, active: int) -> None:
    """Print the row about the write rate."""
    with run_cluster(BINARY) as small:
        small.add_tenants(range(active))
        ratios = [small.time_writes(active) / cluster.time_writes(active) for _ in range(15)]
    spread = f"{statistics.median(ratios):.2f} ({min(ratios):.2f} to {max(ratios):.2f})"
    row(f"relative write rate of {active:,} tenants", spread)


def measure_routers(cluster: Cluster, last: int) -> None:
    """Print the rows about the stand-alone router."""
    cluster.stop(ROUTER)
    cluster.start(BINARY, ROUTER)
    serves_s = wait_until(lambda: cluster.answers(key_of(last), "read/todo.md"))
    row("a restarted router serves", f"{serves_s:.1f} s")
    row("its memory", cluster.memory_mb(ROUTER))
    admin, keys = Tenant(cluster.embedded, ADMIN_KEY), f"admin/tenants/{id_of(last)}/keys"
    added = admin.call(keys, {})
    wait_until(lambda: cluster.answers(added["api_key"], "identity"))
    admin.client.exchange(request(ADMIN_KEY, f"{keys}/{added['key_id']}", method="DELETE"))
    revoked_s = wait_until(lambda: not cluster.answers(added["api_key"], "identity"), 0.001)
    row("a revocation reaches it", f"{revoked_s * 1000:.0f} ms")
    row("`ranch status`", traffic(lambda: cluster.ranch.run("status")))


def measure_backups(cluster: Cluster, repository: Path) -> None:
    """Print the rows about backups."""

    def back_up() -> None:
        cluster.ranch.run("backup --rate-mb-s 0", repository)

    def stored_bytes() -> int:
        return sum(file.stat().st_size for file in repository.rglob("*") if file.is_file())

    row("the first backup", traffic(back_up))
    cluster.ranch.admin(f"tenants/{id_of(0)}/keys", {})
    exchange_all(cluster.ranch.port, [request(key_of(1), "write/todo.md", b"rest", "PUT")], 1)
    before = stored_bytes()
    row("a backup after one new key and one changed note", traffic(back_up))
    row("what it adds to the repository", f"{(stored_bytes() - before) / 1e6:.2f} MB")
    row("the router's memory afterwards", cluster.memory_mb(ROUTER))


def restart_nodes(cluster: Cluster, names: list[str], *, loses_disk: bool = False) -> None:
    """Restart nodes one after another."""
    for name in names:
        cluster.stop(name)
        if loses_disk:
            shutil.rmtree(Path(cluster.ranch.folder, f"node{name[-1]}"))
        cluster.start(BINARY, name)
        cluster.settle()


def main(tenants: int, active: int, baseline: str | None, *, no_restore: bool) -> None:
    """Print the table."""
    table(f"{tenants:,} tenants", "")
    with TemporaryDirectory() as folder:
        repository, last = Path(folder, "backups"), tenants - 1
        with run_cluster(baseline or BINARY) as cluster:
            if baseline:
                cluster.stop(ROUTER)
                cluster.add_tenants(range(tenants))
                cluster.stop(*NODES)
                cluster.start(BINARY, *NODES, ROUTER)
                cluster.settle()
            else:
                cluster.add_tenants(range(tenants))
            measure_writes(cluster, active)
            measure_routers(cluster, last)
            measure_backups(cluster, repository)
            row("a rolling restart", f"{seconds(lambda: restart_nodes(cluster, NODES)):.0f} s")
            refill_s = seconds(lambda: restart_nodes(cluster, NODES[-1:], loses_disk=True))
            row("filling an empty node", f"{refill_s:.0f} s")
            row("its memory", cluster.memory_mb(NODES[-1]))
        if not no_restore:
            with run_cluster(BINARY) as cluster:
                restore_s, output = cluster.ranch.run("restore --json --rate-mb-s 0", repository)
                if json.loads(output)["restored"] != tenants:
                    raise RuntimeError(output)
                Tenant(cluster.ranch.port, key_of(last)).send("read/todo.md")
                row("a restore", f"{restore_s:.0f} s")
