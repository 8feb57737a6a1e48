"""The load of `ranch bench`."""

import re
from argparse import ArgumentParser
from collections.abc import Sequence

from .client import Tenant
from .cluster import Ranch
from .common import add_count, add_counts

TENANTS = 10
# Whether a client stays with one tenant, or chooses one for each request.
LOADS = ["staying", "switching"]


def add_load_arguments(parser: ArgumentParser, seconds: int) -> None:
    """Add the options of a comparison of rates."""
    add_count(parser, "--rounds", 3, "repetitions")
    add_count(parser, "--seconds", seconds, "time of each system in a round")
    add_counts(parser, "--clients", [1, 64, 256], "numbers of clients")
    add_modes(parser, ["read", "write"])


def add_modes(parser: ArgumentParser, modes: list[str]) -> None:
    """Add the option that chooses reads or writes."""
    parser.add_argument("--modes", choices=modes, nargs="+", default=modes, help="requests (both)")


def add_loads(parser: ArgumentParser) -> None:
    """Add the option that chooses how clients use tenants."""
    meaning = "whether clients stay with one tenant, or switch with each request (staying)"
    parser.add_argument("--loads", choices=LOADS, nargs="+", default=["staying"], help=meaning)


def workload(
    mode: str, clients: int, keys: int, tenants: int = TENANTS, *, switches: bool = False
) -> str:
    """Make the options for a load. Deleting its tenants would slow the next system down."""
    tenants = tenants if switches else min(clients, tenants)
    words = f"--mode {mode} --clients {clients} --tenants {tenants} --keys {tenants * keys}"
    return f"{words} --keep-tenants{' --switch-tenants' if switches else ''}"


def metrics(ranch: Ranch) -> str:
    """Read the metrics of a router and of all nodes."""
    return Tenant(ranch.port, ranch.admin_key).send("metrics").decode()


def answered(ranch: Ranch, mode: str) -> int:
    """Count the responses to reads or writes so far."""
    series = rf'ranch_http_request_seconds_count{{endpoint="{mode}",status="(\w+)"}} (\d+)'
    counts = dict(re.findall(series, metrics(ranch)))
    if set(counts) - {"2xx"}:
        raise RuntimeError(f"requests have failed: {counts}")
    return int(counts.get("2xx", 0))


def history_bytes(ranch: Ranch) -> int:
    """Sum the bytes that the histories of all shards count, on one replica of each."""
    series = r'ranch_shard_history_bytes{[^}]*group="(\d+)"[^}]*} (\d+)'
    sizes = dict(re.findall(series, metrics(ranch)))
    if not sizes:
        raise RuntimeError("the metrics lack the size of the history")
    return sum(map(int, sizes.values()))


def count_writes(routers: Sequence[Ranch]) -> tuple[int, int]:
    """Count the answered writes, and the entries in the logs of all shards."""
    if not routers:
        return 0, 0
    series = r'ranch_raft_last_index{[^}]*group="([1-9]\d*)"[^}]*} (\d+)'
    last = dict(sorted((group, int(at)) for group, at in re.findall(series, metrics(routers[0]))))
    return sum(answered(router, "(?:write|files)") for router in routers), sum(last.values())
