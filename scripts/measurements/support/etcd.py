"""A temporary etcd cluster, and its gRPC requests as bytes.

A gRPC library would hide the socket, whose timestamps are measured.
"""

import json
import math
import socket
import time
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from http import HTTPStatus
from http.client import HTTPConnection
from typing import Any

from .client import connect
from .network import SITES, Network
from .peers import check_version
from .processes import undisturbed

DATA, HEADERS, SETTINGS, WINDOW_UPDATE = 0, 1, 4, 8
END_STREAM, ACK, END_HEADERS = 1, 1, 4
# The longest round trip for which etcd keeps its timeouts, which are meant for a local network.
LOCAL_MS = 10


def _frame(kind: int, flags: int, stream: int, payload: bytes) -> bytes:
    head = len(payload).to_bytes(3, "big") + bytes([kind, flags]) + stream.to_bytes(4, "big")
    return head + payload


def _short(value: bytes) -> bytes:
    """Encode fewer than 127 bytes with their length, for HPACK or protobuf."""
    return bytes([len(value)]) + value


def _call(stream: int, method: bytes, message: bytes, flags: int) -> bytes:
    headers = {
        b":method": b"POST",
        b":scheme": b"http",
        b":path": b"/etcdserverpb." + method,
        b":authority": b"localhost",
        b"content-type": b"application/grpc",
    }
    block = b"".join(b"\0" + _short(name) + _short(value) for name, value in headers.items())
    body = len(message).to_bytes(5, "big") + message
    return _frame(HEADERS, END_HEADERS, stream, block) + _frame(DATA, flags, stream, body)


def put(number: int, key: bytes, value: bytes) -> bytes:
    """Encode the put with this number on its connection."""
    message = b"\x0a" + _short(key) + b"\x12" + _short(value)
    return _call(2 * number + 1, b"KV/Put", message, END_STREAM)


def watch(key: bytes) -> bytes:
    """Encode a watch as the first call of a connection."""
    return _call(1, b"Watch/Watch", b"\x0a" + _short(b"\x0a" + _short(key)), 0)


def has_message(frames: bytes) -> bool:
    """Tell whether received frames include a message."""
    while frames and frames[3] != DATA:
        frames = frames[9 + int.from_bytes(frames[:3], "big") :]
    return bool(frames)


def connect_grpc(port: int) -> socket.socket:
    """Open an HTTP/2 connection whose windows never fill."""
    connection, window = connect(port), (1 << 30).to_bytes(4, "big")
    preface = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + _frame(SETTINGS, 0, 0, b"\0\x04" + window)
    connection.sendall(preface + _frame(WINDOW_UPDATE, 0, 0, window))
    connection.recv(4096)
    connection.sendall(_frame(SETTINGS, ACK, 0, b""))
    return connection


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
