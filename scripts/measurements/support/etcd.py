"""A temporary etcd cluster on loopback, and its gRPC requests as bytes.

A gRPC library would hide the socket, whose timestamps are measured.
"""

import json
import socket
import subprocess
import time
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from http.client import HTTPConnection
from tempfile import TemporaryDirectory

from .client import connect
from .cluster import Servers, free_ports, urls
from .relay import delayed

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


def _find_leader(ports: list[int]) -> int:
    for port in ports * 100:
        time.sleep(0.1)
        with suppress(OSError), closing(HTTPConnection("127.0.0.1", port, timeout=5)) as http:
            http.request("POST", "/v3/maintenance/status", "{}")
            status = json.load(http.getresponse())
            if "leader" in status and status["leader"] == status["header"]["member_id"]:
                return port
    raise RuntimeError("etcd did not start")


def _timeouts(round_trip_ms: int) -> list[str]:
    """Follow https://etcd.io/docs/v3.5/tuning, and keep at least the default election timeout."""
    if round_trip_ms <= LOCAL_MS:
        return []
    election_ms = max(1000, 10 * round_trip_ms)
    return [f"--heartbeat-interval={round_trip_ms}", f"--election-timeout={election_ms}"]


@contextmanager
def start_members(round_trip_ms: int = 0) -> Iterator[Servers]:
    """Run three members with a delay between them. The first port is that of the leader."""
    ports, pids = free_ports(6), []
    clients, peers = ports[:3], ports[3:]
    with TemporaryDirectory() as data, delayed(peers, round_trip_ms) as relay, ExitStack() as stack:
        advertised = [urls("http", [port]) for port in relay.ports]
        members = ",".join(f"m{number}={url}" for number, url in enumerate(advertised))
        for number, url in enumerate(advertised):
            client, peer = urls("http", [clients[number]]), urls("http", [peers[number]])
            command = ["etcd", f"--name=m{number}", f"--initial-cluster={members}"]
            command += [f"--listen-client-urls={client}", f"--advertise-client-urls={client}"]
            command += [f"--listen-peer-urls={peer}", f"--initial-advertise-peer-urls={url}"]
            command += _timeouts(round_trip_ms)
            member = subprocess.Popen(command, cwd=data, stderr=subprocess.DEVNULL)
            stack.callback(stack.enter_context(member).kill)
            pids.append(member.pid)
        leader = _find_leader(clients)
        yield Servers(sorted(clients, key=lambda port: port != leader), pids, relay.pids)
