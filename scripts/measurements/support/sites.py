"""A ranch at three sites, each with a node and its embedded router."""

from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, replace

from .cluster import Ranch, free_ports, node_section, run_ranch
from .common import wait_until
from .relay import Relay, delayed

SITES = 3


def zone(site: int) -> str:
    """Name the zone of a site. Sites count from 0."""
    return f"site{site + 1}"


@dataclass
class Sites:
    """A running ranch, the ports of its embedded routers, and the relay between its nodes."""

    ranch: Ranch
    ports: list[int]
    relay: Relay

    def at(self, site: int) -> Ranch:
        """Return the ranch as the clients at a site reach it."""
        return replace(self.ranch, port=self.ports[site])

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

    def is_balanced(self) -> bool:
        """Tell whether all shards are complete, and the sites lead equally many."""
        shards = self.at(0).admin("cluster")["shards"]
        led = Counter(shard["leader"] for shard in shards if len(shard["voters"]) == SITES)
        counts = [led[site + 1] for site in range(SITES)]
        return sum(counts) == len(shards) and max(counts) - min(counts) <= 1


@contextmanager
def start_sites(binary: str, round_trip_ms: int) -> Iterator[Sites]:
    """Run a new ranch with the default settings. Only its clients bypass the relay."""
    port, *ports = free_ports(1 + 2 * SITES)
    routers, peers = ports[:SITES], ports[SITES:]
    with delayed(peers, round_trip_ms) as relay:
        config = f"[router]\nlisten = '127.0.0.1:{port}'\n"
        for site in range(SITES):
            config += f"{node_section(site + 1, relay.ports[site])}zone = '{zone(site)}'\n"
            config += f"bind = '127.0.0.1:{peers[site]}'\nlisten = '127.0.0.1:{routers[site]}'\n"
        with run_ranch(binary, config, port) as ranch:
            sites = Sites(ranch, routers, relay)
            wait_until(sites.is_balanced, limit_s=60)
            yield sites
