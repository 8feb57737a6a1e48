"""A ranch at several sites, each with a node and a router."""

import secrets
from collections import Counter
from functools import partial
from pathlib import Path

from .cluster import Ranch, absolute, node_section
from .common import wait_until
from .network import Network

REPLICAS = 3
ROUTERS = ["stand-alone", "embedded", "unlimited"]
# As in deploy/ranch-node.service.
MALLOC_TUNING = (
    "glibc.malloc.mmap_threshold=1048576:glibc.malloc.trim_threshold=4194304"
    ":glibc.malloc.arena_max=2"
)


def zone(site: int) -> str:
    """Name the zone of a site. Sites count from 0."""
    return f"site{site + 1}"


class Sites:
    """A running ranch with the default settings, and without TLS."""

    def __init__(self, binary: str, network: Network, routers: str = "stand-alone") -> None:
        self._binary, self._network = absolute(binary), network
        self._admin_key = secrets.token_hex(16)
        config = "[tls]\nallow_plaintext = true\n"
        for site, place in enumerate(network.places):
            config += f"{node_section(site + 1, place.addr)}zone = '{zone(site)}'\n"
            config += f"bind = '{place.bind}'\n"
            config += f"listen = '{place.host}:{place.port}'\n" if routers == "embedded" else ""
        Path(network.folder, "ranch.toml").write_text(config)
        variables = {"RANCH_ADMIN_KEY": self._admin_key}
        for site in range(network.sites):
            command = [self._binary, "node", "--config=ranch.toml", f"--name=node{site + 1}"]
            network.start(site, command, variables | {"GLIBC_TUNABLES": MALLOC_TUNING})
        for site, place in enumerate([] if routers == "embedded" else network.places):
            command = [self._binary, "router", f"--listen={place.host}:{place.port}"]
            network.start_router(site, command, variables, is_limited=routers != "unlimited")
        for site in range(network.sites):
            wait_until(partial(self._is_balanced, site), limit_s=60)

    def at(self, site: int) -> Ranch:
        """Return the ranch as the clients at a site reach it."""
        place, folder = self._network.places[site], self._network.folder
        return Ranch(place.port, self._admin_key, self._binary, folder, host=place.host)

    def leaders(self) -> dict[str, int]:
        """Find the site that leads each tenant. Omits tenants that move or have no leader."""
        cluster = self.at(0).admin("cluster")
        nodes = {shard["id"]: shard["leader"] for shard in cluster["shards"]}
        moving = {move["tenant"] for move in cluster["tenant_moves"]}
        return {
            tenant["id"]: node - 1
            for tenant in cluster["tenants"]
            if tenant["id"] not in moving and (node := nodes[tenant["shard"]])
        }

    def _is_balanced(self, router: int) -> bool:
        """Tell whether all shards are complete, and the sites lead equally many."""
        try:
            shards = self.at(router).admin("cluster")["shards"]
        except (OSError, RuntimeError):
            return False
        led = Counter(shard["leader"] for shard in shards if len(shard["voters"]) == REPLICAS)
        counts = [led[site + 1] for site in range(self._network.sites)]
        return 0 < sum(counts) == len(shards) and max(counts) - min(counts) <= 1
