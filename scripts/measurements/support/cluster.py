"""A temporary ranch on loopback for the measurements in Python.

RANCH names the binary, by default the release build. TMPDIR must be on a disk.
"""

import json
import os
import socket
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

TARGET = os.environ.get("CARGO_TARGET_DIR", Path.home() / ".cache/ranch/target")
BINARY = os.environ.get("RANCH", f"{TARGET}/release/ranch")


def row(*cells: object) -> None:
    """Print a row of a table."""
    texts = (f"{cell:.2f}" if isinstance(cell, float) else str(cell) for cell in cells)
    sys.stdout.write(f"| {' | '.join(texts)} |\n")
    sys.stdout.flush()


def positive(text: str) -> int:
    """Parse a whole number above 0."""
    if int(text) < 1:
        raise ValueError(text)
    return int(text)


def free_ports(count: int) -> list[int]:
    """Find ports that are not in use."""
    with ExitStack() as stack:
        servers = [socket.create_server(("127.0.0.1", 0)) for _ in range(count)]
        return [stack.enter_context(server).getsockname()[1] for server in servers]


def connect(port: int) -> socket.socket:
    """Connect to a server on loopback."""
    connection = socket.create_connection(("127.0.0.1", port), timeout=60)
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    return connection


def request(key: str, path: str, body: object = None) -> bytes:
    """Encode a GET, or a POST with a body in JSON."""
    method, text = ("GET", "") if body is None else ("POST", json.dumps(body))
    return (
        f"{method} /api/v2/{path} HTTP/1.1\r\nHost: localhost\r\nAuthorization: Bearer {key}\r\n"
        f"Content-Length: {len(text)}\r\n\r\n{text}"
    ).encode()


class Client:
    """An HTTP connection. `http.client` would take a large part of the measured times."""

    def __init__(self, port: int) -> None:
        self.socket = connect(port)
        self._input = self.socket.makefile("rb")

    def receive(self) -> bytes:
        """Read the body of a successful response."""
        status, length = self._input.readline(), None
        while line := self._input.readline().strip().lower():
            if line.startswith(b"content-length:"):
                length = int(line.split(b":")[1])
        parts = [self._input.read(length or 0)]
        while length is None:
            size = int(self._input.readline(), 16)
            parts.append(self._input.read(size + 2)[:size])
            length = None if size else 0
        body = b"".join(parts)
        if not status.startswith(b"HTTP/1.1 2"):
            raise RuntimeError(status + body)
        return body

    def call(self, key: str, path: str, body: object = None) -> Any:
        """Send a request, and parse the response as JSON."""
        self.socket.sendall(request(key, path, body))
        return json.loads(self.receive())


@dataclass
class Ranch:
    """A running `ranch up`."""

    port: int
    admin_key: str
    pid: int

    def environment(self) -> dict[str, str]:
        """Make the environment in which commands of the binary reach this ranch."""
        return {"RANCH_URL": f"http://127.0.0.1:{self.port}", "RANCH_ADMIN_KEY": self.admin_key}

    def add_tenant(self, name: str) -> str:
        """Add a tenant with a large quota, and return its key."""
        tenant = {"tenant_id": name, "quota_mb": 4096}
        return str(Client(self.port).call(self.admin_key, "admin/tenants/add", tenant)["api_key"])

    def processes(self) -> list[Path]:
        """List the directories of all its processes in /proc."""
        lists = Path(f"/proc/{self.pid}/task").glob("*/children")
        children = [pid for file in lists for pid in file.read_text().split()]
        return [Path(f"/proc/{pid}") for pid in [self.pid, *children]]

    def memory_mib(self) -> float:
        """Sum the resident memory of all processes, without mapped files."""
        statuses = [(process / "status").read_text() for process in self.processes()]
        return sum(int(status.split("RssAnon:")[1].split()[0]) for status in statuses) / 1024


@contextmanager
def start_ranch(
    nodes: int = 3, binary: str = BINARY, sections: str = "", log_level: str = "warn"
) -> Iterator[Ranch]:
    """Run a new ranch, with further sections in its ranch.toml."""
    port, *peers = free_ports(1 + nodes)
    config = f"[cluster]\nreplicas = {nodes}\n[log]\nlevel = '{log_level}'\n"
    config += f"[router]\nlisten = '127.0.0.1:{port}'\n{sections}"
    for number, peer in enumerate(peers, 1):
        config += f"[[node]]\nid = {number}\nname = 'node{number}'\n"
        config += f"addr = '127.0.0.1:{peer}'\ndata_dir = 'node{number}'\n"
    environment = {name: text for name, text in os.environ.items() if not name.startswith("RANCH")}
    with TemporaryDirectory() as data:
        Path(data, "ranch.toml").write_text(config)
        command = [binary, "up", "--config", f"{data}/ranch.toml", "--data-dir", data]
        with subprocess.Popen(command, stdout=subprocess.PIPE, text=True, env=environment) as up:
            try:
                if not any(line.startswith("Ctrl-C") for line in up.stdout or []):
                    raise RuntimeError("the ranch did not start")
                yield Ranch(port, Path(data, "admin.key").read_text().strip(), up.pid)
            finally:
                up.terminate()
                up.communicate()
