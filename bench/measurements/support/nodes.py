"""A temporary cluster whose nodes start and stop one by one."""

import secrets
from collections.abc import Sequence
from contextlib import ExitStack, suppress
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import TYPE_CHECKING

from .client import LOOPBACK
from .cluster import BINARY, Ranch, configuration, free_ports
from .common import wait_until
from .network import Place

if TYPE_CHECKING:
    from subprocess import Popen


class Nodes:
    """The processes of a cluster. They end with `stack`, and `sections` go into ranch.toml.

    Nodes without a place run on loopback.
    """

    def __init__(self, stack: ExitStack, sections: str = "", places: Sequence[Place] = ()) -> None:
        self._stack = stack
        self._sections = sections + ("[tls]\nallow_plaintext = true\n" if places else "")
        self._addrs: dict[int, str] = {}
        self.places = dict(enumerate(places, 1))
        self.processes: dict[int, Popen[bytes]] = {}
        self.folder = Path(stack.enter_context(TemporaryDirectory()))
        self.ranch = Ranch(free_ports(1)[0], secrets.token_hex(16), BINARY, str(self.folder))

    def start(self, *numbers: int) -> None:
        """Start nodes, and wait until the cluster has settled."""
        self.launch(*numbers)
        wait_until(self.is_settled, 0.5)

    def launch(self, *numbers: int) -> None:
        """Start nodes without waiting."""
        for number, port in zip(numbers, free_ports(len(numbers)), strict=True):
            addr = f"{LOOPBACK}:{port}"
            place = self.places.setdefault(number, Place(LOOPBACK, self.ranch.port, addr, addr))
            self._addrs[number] = place.addr
        config = configuration(self.ranch.port, self._addrs, self._sections, "warn")
        (self.folder / "ranch.toml").write_text(config)
        if not self.processes:
            self._stack.enter_context(self.ranch.start("router --config ranch.toml"))
        for number in numbers:
            command = f"node --config ranch.toml --name node{number}"
            node = self.ranch.start(command, enter=self.places[number].enter)
            self.processes[number] = self._stack.enter_context(node)

    def is_settled(self) -> bool:
        """Tell whether all nodes are up and in sync, and nothing is moving."""
        with suppress(OSError, RuntimeError):
            status = self.ranch.admin("cluster")
            is_busy = status["problems"] or status.get("moves") or status.get("growth")
            is_in_sync = all(shard.get("lag") == 0 for shard in status["shards"])
            return len(status["nodes"]) == len(self._addrs) and is_in_sync and not is_busy
        return False
