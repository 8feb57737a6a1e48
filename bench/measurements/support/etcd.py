"""A temporary etcd cluster, and its gRPC requests as bytes."""

import json
import math
import time
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from http import HTTPStatus
from http.client import HTTPConnection
from typing import Any

from .grpc import END_STREAM, encode, encode_call
from .network import SITES, Network
from .peers import check_version
from .processes import undisturbed

# The longest round trip for which etcd keeps its timeouts, which are meant for a local network.
LOCAL_MS = 10
KV, WATCH = b"etcdserverpb.KV/", b"etcdserverpb.Watch/Watch"


def put(number: int, key: bytes, value: bytes) -> bytes:
    """Encode the put with this number on its connection."""
    return encode_call(2 * number + 1, KV + b"Put", encode({1: key, 2: value}), END_STREAM)


def watch(key: bytes) -> bytes:
    """Encode a watch as the first call of a connection."""
    return encode_call(1, WATCH, encode({1: encode({1: key})}), 0)


def _timeouts(round_trip_ms: int) -> list[str]:
    """Follow https://etcd.io/docs/v3.5/tuning, and keep at least the default election timeout."""
    if round_trip_ms <= LOCAL_MS:
        return []
    election_ms = max(1000, 10 * round_trip_ms)
    return [f"--heartbeat-interval={round_trip_ms}", f"--election-timeout={election_ms}"]


class Etcd:
    """A running member at each site."""

    def __init__(self, network: Network) -> None:
        check_version("etcd")
        self._network = network
        for site in range(self._network.sites):
            self.start(site)
        self.leader()

    def start(self, site: int) -> None:
        """Start or restart a member."""
        places = self._network.places
        members = ",".join(f"m{number}=http://{it.addr}" for number, it in enumerate(places))
        place, limits = places[site], self._network.limits
        # Go would start a thread for each of the computer's cores.
        threads = f"env GOMAXPROCS={math.ceil(limits[site].cores)}" if limits else ""
        words = f"""
            {threads}
            etcd --name=m{site} --initial-cluster={members} --quota-backend-bytes={8 << 30}
            --listen-client-urls={place.url} --advertise-client-urls={place.url}
            --listen-peer-urls=http://{place.bind} --initial-advertise-peer-urls=http://{place.addr}
        """
        self._network.start(site, words.split() + _timeouts(self._network.round_trip_ms))

    def call(self, site: int, path: str, body: object) -> Any:
        """Send a request to a member's JSON gateway."""
        place = self._network.places[site]
        with closing(HTTPConnection(place.host, place.port, timeout=10)) as http:
            http.request("POST", f"/v3/{path}", json.dumps(body))
            response = http.getresponse()
            if response.status != HTTPStatus.OK:
                raise ConnectionError(response.read())
            return json.load(response)

    def leader(self) -> int:
        """Wait until all members respond, and return the leader's site."""
        for _ in range(300):
            with suppress(OSError, ValueError):
                statuses = [
                    self.call(site, "maintenance/status", {}) for site in range(self._network.sites)
                ]
                return [it.get("leader") == it["header"]["member_id"] for it in statuses].index(
                    True
                )
            time.sleep(0.1)
        raise RuntimeError("etcd did not start")


@contextmanager
def start_members() -> Iterator[list[int]]:
    """Run three members on loopback, and return their ports. The leader's comes first."""
    with ExitStack() as stack:
        network = Network(stack)
        leader = Etcd(network).leader()
        stack.enter_context(undisturbed(network.servers().pids))
        yield [network.places[(leader + step) % SITES].port for step in range(SITES)]
