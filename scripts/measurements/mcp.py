"""Compare a write through MCP with a plain one, in turn on one connection."""

from argparse import ArgumentParser
from functools import partial

from .support.client import Client, request
from .support.cluster import start_ranch
from .support.common import add_count, median_ms, percentile, row

TEXT = "x" * 100
PARAMS = {
    "name": "write_scroll",
    "arguments": {"phext": "notes", "coordinate": "mcp", "text": TEXT},
}
CALL = {"jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": PARAMS}
# The quotes of JSON are part of the plain text.
REQUESTS = {"plain": ("write/plain?p=notes", TEXT[2:]), "MCP": ("/mcp", CALL)}


def write(client: Client, message: bytes) -> None:
    """Send a write. MCP reports errors with status 200."""
    body = client.exchange(message)
    if b"error" in body or b'"isError":true' in body:
        raise RuntimeError(body)


def add_arguments(parser: ArgumentParser) -> None:
    """Add the options."""
    add_count(parser, "--writes", 2000, "writes of each kind; the first tenth warms up")


def main(writes: int) -> None:
    """Print the times of both."""
    took: dict[str, list[float]] = {name: [] for name in REQUESTS}
    with start_ranch() as ranch:
        tenant = ranch.add_tenant("agent")
        for _ in range(writes):
            for name, (path, body) in REQUESTS.items():
                message = request(tenant.key, path, body)
                took[name].append(median_ms(partial(write, tenant.client, message)))
    row("", "p50 ms", "p99 ms")
    for name, times in took.items():
        row(name, *(f"{percentile(times[writes // 10 :], percent):.3f}" for percent in (50, 99)))
