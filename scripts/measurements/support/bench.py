"""The load of `ranch bench`."""

import re
from argparse import ArgumentParser

from .client import Tenant
from .cluster import Ranch
from .common import add_count, add_counts

TENANTS = 10


def add_load_arguments(parser: ArgumentParser, seconds: int) -> None:
    """Add the options of a comparison of rates."""
    add_count(parser, "--rounds", 3, "repetitions")
    add_count(parser, "--seconds", seconds, "time of each system in a round")
    add_counts(parser, "--clients", [1, 64, 256], "numbers of clients")
    add_modes(parser, ["read", "write"])


def add_modes(parser: ArgumentParser, modes: list[str]) -> None:
    """Add the option that chooses reads or writes."""
    parser.add_argument("--modes", choices=modes, nargs="+", default=modes, help="requests (both)")


def workload(mode: str, clients: int, keys: int, tenants: int = TENANTS) -> str:
    """Make the options for a load. Deleting its tenants would slow the next system down."""
    tenants = min(clients, tenants)
    words = f"--mode {mode} --clients {clients} --tenants {tenants} --keys {tenants * keys}"
    return f"{words} --keep-tenants"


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
