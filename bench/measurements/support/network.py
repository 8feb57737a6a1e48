"""The network between the nodes of any system, and their processes. Clients bypass it."""

import math
import subprocess
from collections.abc import Sequence
from contextlib import ExitStack
from tempfile import TemporaryDirectory, TemporaryFile
from typing import NamedTuple

from . import uplinks
from .client import LOOPBACK
from .cluster import CHAOS, Servers, free_ports
from .cpu_limit import CpuLimit

SITES = 3


class Place(NamedTuple):
    """A node's addresses: clients connect to `host` and `port`, and peers to `addr`."""

    host: str
    port: int
    addr: str
    bind: str
    # The command prefix that enters the node's network namespace.
    enter: str = ""

    @property
    def url(self) -> str:
        """The address for clients."""
        return f"http://{self.host}:{self.port}"


class Network:
    """Places for nodes, and a folder for their data. Everything ends with `stack`.

    There are three places, or one for each CPU limit. After `uplinks.isolate`, a delay applies
    between namespaces. Otherwise it comes from a TCP relay in front of each node, which would also
    delay the node's own stand-alone router.
    """

    def __init__(
        self,
        stack: ExitStack,
        round_trip_ms: int = 0,
        uplink_mbit: int = 0,
        limits: Sequence[CpuLimit] = (),
    ) -> None:
        self._stack, self.round_trip_ms = stack, round_trip_ms
        self.limits, self.sites = limits, len(limits) or SITES
        self._relay_pids: list[int] = []
        self.folder = stack.enter_context(TemporaryDirectory())
        self.nodes: dict[int, subprocess.Popen[bytes]] = {}
        self.routers: dict[int, subprocess.Popen[bytes]] = {}
        has_uplinks = uplink_mbit or (round_trip_ms and uplinks.is_isolated())
        self.places = self._on_machines(uplink_mbit) if has_uplinks else self._on_loopback()

    @classmethod
    def local(cls, stack: ExitStack) -> "Network":
        """Make an unlimited network in which each node has its own packet counters."""
        network = cls(stack)
        machines = (uplinks.add_local_machine(stack, site) for site in range(SITES))
        network.places = [
            Place(ip, 1337, f"{ip}:7100", f"{ip}:7100", uplinks.entering(pid))
            for ip, pid in machines
        ]
        return network

    @classmethod
    def limited(cls, stack: ExitStack, nodes: int, cores: float, period_ms: int) -> "Network":
        """Make a network of machines. Until `set_limits`, they have whole cores to start with."""
        network = cls(stack, limits=[CpuLimit(stack, period_ms) for _ in range(nodes)])
        network.set_limits(math.ceil(cores))
        return network

    def set_limits(self, cores: float) -> None:
        """Change the CPU limit of every machine."""
        for limit in self.limits:
            limit.set(cores)

    def _on_machines(self, uplink_mbit: int) -> list[Place]:
        machines = [uplinks.add_machine(self._stack, it, uplink_mbit) for it in range(self.sites)]
        self._relay_pids.append(uplinks.connect(self._stack, machines, self.round_trip_ms))
        return [
            Place(it.local_ip, 1337, f"{it.uplink_ip}:7100", f"{it.uplink_ip}:7100", it.enter)
            for it in machines
        ]

    def _on_loopback(self) -> list[Place]:
        ports = free_ports(2 * self.sites)
        addrs = binds = [f"{LOOPBACK}:{port}" for port in ports[1::2]]
        if self.round_trip_ms:
            command = [CHAOS, "delay", f"--round-trip-ms={self.round_trip_ms}", *binds]
            relay = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
            self._relay_pids.append(self._stack.enter_context(relay).pid)
            addrs = [relay.stdout.readline().decode().strip() for _ in binds if relay.stdout]
        return [Place(LOOPBACK, *each) for each in zip(ports[::2], addrs, binds, strict=True)]

    def _spawn(
        self, site: int, command: list[str], variables: dict[str, str] | None, *, is_limited: bool
    ) -> subprocess.Popen[bytes]:
        limit = self.limits[site].entering() if self.limits and is_limited else []
        command = [*limit, *self.places[site].enter.split(), *command]
        with TemporaryFile() as log:
            child = subprocess.Popen(
                command, cwd=self.folder, env=variables, stdout=log, stderr=log
            )
        self._stack.callback(self._stack.enter_context(child).kill)
        return child

    def start(self, site: int, command: list[str], variables: dict[str, str] | None = None) -> None:
        """Start a site's node. It logs to a file, as it would in production."""
        self.nodes[site] = self._spawn(site, command, variables, is_limited=True)

    def start_router(
        self, site: int, command: list[str], variables: dict[str, str], *, is_limited: bool
    ) -> None:
        """Start a site's stand-alone router."""
        self.routers[site] = self._spawn(site, command, variables, is_limited=is_limited)

    def servers(self, first: int = 0) -> Servers:
        """Describe the running nodes, starting with the address of the site `first`."""
        urls = ",".join(place.url for place in self.places[first:] + self.places[:first])
        pids = [it.pid for it in (*self.nodes.values(), *self.routers.values())]
        return Servers(urls, pids, self._relay_pids)
