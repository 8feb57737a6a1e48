"""A temporary ranch on loopback."""

import json
import os
import shutil
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager, nullcontext
from dataclasses import dataclass
from pathlib import Path
from tempfile import TemporaryDirectory, TemporaryFile
from typing import Any, NamedTuple

from .client import LOOPBACK, Tenant, exchange_all, request
from .processes import processor_seconds

TARGET = os.environ.get("CARGO_TARGET_DIR", Path.home() / ".cache/ranch/target")
BINARY = os.environ.get("RANCH", f"{TARGET}/release/ranch")
CHAOS = os.environ.get("RANCH_CHAOS", f"{BINARY}-chaos")
# Connections with which many tenants are added.
CONNECTIONS = 200


def free_ports(count: int) -> list[int]:
    """Find free ports, which the system assigns to nothing else until this process ends."""
    ports: list[int] = []
    for _ in range(count):
        holder = socket.socket()
        holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        holder.bind((LOOPBACK, 0))
        ports.append(holder.getsockname()[1])
        holder.detach()
    return ports


def urls(scheme: str, ports: list[int]) -> str:
    """Join the addresses of a service on loopback."""
    return ",".join(f"{scheme}://127.0.0.1:{port}" for port in ports)


def absolute(binary: str) -> str:
    """Return the path of a program that also holds in another directory."""
    return str(Path(shutil.which(binary) or binary).absolute())


def builds(baselines: Sequence[str]) -> dict[str, str]:
    """Name RANCH and its baselines. Several baselines are named by their differing paths."""
    paths = list(dict.fromkeys(map(absolute, baselines)))
    names = [os.path.relpath(it, os.path.commonpath(paths)) for it in paths]
    labels = [f"`{it}`" for it in names] if len(paths) > 1 else ["baseline"]
    return {"Ranch": BINARY} | dict(zip(labels, paths, strict=False))


def output_of(process: subprocess.Popen[bytes]) -> bytes:
    """Wait for a command, which must succeed, and return its output."""
    output, _ = process.communicate()
    if process.returncode:
        raise subprocess.CalledProcessError(process.returncode, process.args, output)
    return output


def node_section(number: int, addr: str) -> str:
    """Make the section of a node in ranch.toml."""
    text = f"[[node]]\nid = {number}\nname = 'node{number}'\ndata_dir = 'node{number}'\n"
    return f"{text}addr = '{addr}'\n"


def configuration(port: int, peers: Mapping[int, str], sections: str, log_level: str) -> str:
    """Make a ranch.toml. `peers` has the addresses of the nodes by their numbers."""
    text = f"[log]\nlevel = '{log_level}'\n[router]\nlisten = '127.0.0.1:{port}'\n{sections}"
    return text + "".join(node_section(number, addr) for number, addr in peers.items())


class Servers(NamedTuple):
    """A system's comma-separated client addresses, its processes, and its relay, if any."""

    urls: str
    pids: list[int]
    relay_pids: list[int]


@dataclass
class Ranch:
    """A running ranch. Its commands run in `folder`, and `pid` is that of `ranch up`."""

    port: int
    admin_key: str
    binary: str
    folder: str
    pid: int = 0
    host: str = LOOPBACK

    def environment(self) -> dict[str, str]:
        """Make the environment in which commands of the binary reach this ranch."""
        return {"RANCH_URL": f"http://{self.host}:{self.port}", "RANCH_ADMIN_KEY": self.admin_key}

    @contextmanager
    def start(
        self, words: str, *paths: Path | str, key: str = "", binary: str = "", enter: str = ""
    ) -> Iterator[subprocess.Popen[bytes]]:
        """Start a command, with the key of a tenant. It is killed at the end of the block.

        Its messages would interrupt a table, so they are printed only if the block fails.
        `enter` is a command prefix that enters a network namespace.
        """
        command = [absolute(binary or self.binary), *words.split(), *map(str, paths)]
        command = [*enter.split(), *command]
        environment = self.environment() | ({"RANCH_KEY": key} if key else {})
        # An older binary would reject a newer ranch.toml in its directory.
        folder = "/" if binary else self.folder
        with (
            TemporaryFile() as messages,
            subprocess.Popen(
                command, cwd=folder, env=environment, stdout=subprocess.PIPE, stderr=messages
            ) as process,
        ):
            try:
                yield process
            except Exception:
                messages.seek(0)
                sys.stderr.buffer.write(messages.read())
                raise
            finally:
                process.kill()

    def run(
        self, words: str, *paths: Path | str, key: str = "", binary: str = ""
    ) -> tuple[float, bytes]:
        """Run a command, which must succeed. Return its seconds and its output."""
        began = time.monotonic()
        with self.start(words, *paths, key=key, binary=binary) as process:
            output = output_of(process)
        return time.monotonic() - began, output

    def admin(self, path: str, body: object = None) -> Any:
        """Send a request to a path below /api/v2/admin, and parse the response."""
        return Tenant(self.port, self.admin_key, self.host).call(f"admin/{path}", body)

    def add_tenant(self, name: str) -> Tenant:
        """Add a tenant with a large quota."""
        added = self.admin("tenants/add", {"tenant_id": name, "quota_mb": 4096})
        return Tenant(self.port, added["api_key"], self.host)

    def add_tenants(self, count: int) -> list[str]:
        """Add many tenants, and return their keys."""
        tenants = ({"tenant_id": f"t{number}"} for number in range(count))
        adds = [request(self.admin_key, "admin/tenants/add", tenant) for tenant in tenants]
        return [json.loads(one)["api_key"] for one in exchange_all(self.port, adds, CONNECTIONS)]

    def send_as_each(self, keys: list[str], path: str, body: object = None) -> None:
        """Send the same request with each key."""
        exchange_all(self.port, [request(key, path, body) for key in keys], CONNECTIONS)

    def pids(self) -> list[int]:
        """List all its processes."""
        lists = Path(f"/proc/{self.pid}/task").glob("*/children")
        return [self.pid, *(int(pid) for file in lists for pid in file.read_text().split())]

    def router_pids(self) -> list[int]:
        """List its stand-alone routers."""
        return [
            it for it in self.pids() if b"\0router\0" in Path(f"/proc/{it}/cmdline").read_bytes()
        ]

    def processes(self) -> list[Path]:
        """List the directories of all its processes in /proc."""
        return [Path(f"/proc/{pid}") for pid in self.pids()]

    def processor_seconds(self) -> float:
        """Sum the processor time of all processes."""
        return processor_seconds(self.pids())

    def memory_mib(self) -> float:
        """Sum the resident memory of all processes, without mapped files."""
        statuses = [(process / "status").read_text() for process in self.processes()]
        return sum(int(status.split("RssAnon:")[1].split()[0]) for status in statuses) / 1024


def local_configuration(
    nodes: int = 3, sections: str = "", log_level: str = "warn"
) -> tuple[str, int]:
    """Make a ranch.toml with free ports. Return it with its router's port."""
    port, *peers = free_ports(1 + nodes)
    sections = f"[cluster]\nreplicas = {nodes}\n{sections}"
    addrs = {number: f"{LOOPBACK}:{peer}" for number, peer in enumerate(peers, 1)}
    return configuration(port, addrs, sections, log_level), port


def start_ranch(
    nodes: int = 3, binary: str = BINARY, sections: str = "", log_level: str = "warn"
) -> AbstractContextManager[Ranch]:
    """Run a new ranch, with further sections in its ranch.toml."""
    return run_ranch(binary, *local_configuration(nodes, sections, log_level))


@contextmanager
def run_ranch(binary: str, config: str, port: int, folder: str = "") -> Iterator[Ranch]:
    """Run `ranch up` with a ranch.toml whose stand-alone router has this port.

    The data is temporary, unless it is in `folder`.
    """
    environment = {name: text for name, text in os.environ.items() if not name.startswith("RANCH")}
    with nullcontext(folder) if folder else TemporaryDirectory() as data:
        Path(data, "ranch.toml").write_text(config)
        # A closing terminal would end `ranch up` while its nodes still write into the folder.
        command = ["env", "--ignore-signal=HUP", binary, "up"]
        command += ["--config", f"{data}/ranch.toml", "--data-dir", data]
        with subprocess.Popen(command, stdout=subprocess.PIPE, text=True, env=environment) as up:
            try:
                if not any(line.startswith("Ctrl-C") for line in up.stdout or []):
                    raise RuntimeError(f"`{binary} up` did not start")
                admin_key = Path(data, "admin.key").read_text().strip()
                yield Ranch(port, admin_key, binary, data, up.pid)
            finally:
                # The second signal skips the orderly stop, which no measurement needs.
                up.terminate()
                up.send_signal(signal.SIGINT)
                up.communicate()
