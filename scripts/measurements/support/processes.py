"""A ranch whose nodes are started and stopped one by one."""

import secrets
import subprocess
from collections.abc import Iterable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory

from .cluster import BINARY, Ranch, absolute, configuration, free_ports


class Processes(Ranch):
    """Nodes and a router, each in its own process."""

    def __init__(self, folder: str, stack: ExitStack, sections: str, zones: int) -> None:
        super().__init__(free_ports(1)[0], f"pmb-v1-{secrets.token_hex(32)}", BINARY, folder)
        self._stack, self._sections, self._zones = stack, sections, zones
        self._peers: dict[int, int] = {}
        self.nodes: dict[int, subprocess.Popen[bytes]] = {}
        self._router: subprocess.Popen[bytes] | None = None

    def add_nodes(self, numbers: Iterable[int]) -> None:
        """Add nodes to ranch.toml and start them, and the router with the first ones."""
        added = list(numbers)
        # The router may not have taken its port yet.
        ports = [port for port in free_ports(len(added) + 1) if port != self.port]
        self._peers |= zip(added, ports, strict=False)
        text = configuration(self.port, self._peers, self._sections, zones=self._zones)
        Path(self.folder, "ranch.toml").write_text(text)
        for number in added:
            self.start_node(number)
        self._router = self._router or self._serve("router")

    def start_node(self, number: int) -> None:
        """Start a node that ranch.toml lists."""
        self.nodes[number] = self._serve(f"node --name node{number}")

    def processes(self) -> list[Path]:
        """List the directories of the nodes and the router in /proc."""
        return [Path(f"/proc/{one.pid}") for one in [*self.nodes.values(), self._router] if one]

    def _serve(self, words: str) -> subprocess.Popen[bytes]:
        command, environment = [absolute(self.binary), *words.split()], self.environment()
        with Path(self.folder, "log").open("ab") as log:
            process = subprocess.Popen(
                command, cwd=self.folder, env=environment, stdout=log, stderr=log
            )
        self._stack.callback(self._stack.enter_context(process).kill)
        return process


@contextmanager
def start_processes(sections: str = "", zones: int = 0) -> Iterator[Processes]:
    """Return a ranch without nodes. Its processes are killed at the end of the block."""
    with TemporaryDirectory() as folder, ExitStack() as stack:
        yield Processes(folder, stack, sections, zones)
