"""HTTP clients that add little to the measured times."""

import json
import socket
from collections.abc import Mapping, Sequence
from typing import Any

LOOPBACK = "127.0.0.1"


def connect(port: int, host: str = LOOPBACK) -> socket.socket:
    """Connect to a server."""
    connection = socket.create_connection((host, port), timeout=60)
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    return connection


def request(key: str, path: str, body: object = None, method: str = "", header: str = "") -> bytes:
    """Encode a request, by default a GET or a POST. A path is relative to /api/v2.

    A body is sent as JSON, unless it consists of bytes. `header` is one more header line.
    """
    usual, data, media_type = "POST", body, "application/octet-stream"
    if not isinstance(data, bytes):
        usual, data = ("GET", b"") if body is None else ("POST", json.dumps(body).encode())
        media_type = "application/json"
    target = path if path.startswith("/") else f"/api/v2/{path}"
    header += "\r\n" if header else ""
    return (
        f"{method or usual} {target} HTTP/1.1\r\nHost: localhost\r\n"
        f"Authorization: Bearer {key}\r\n{header}"
        f"Content-Type: {media_type}\r\nContent-Length: {len(data)}\r\n\r\n"
    ).encode() + data


class Client:
    """An HTTP connection. `http.client` would take a large part of the measured times."""

    def __init__(self, port: int, host: str = LOOPBACK) -> None:
        self.socket = connect(port, host)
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

    def exchange(self, message: bytes) -> bytes:
        """Send an encoded request, and return the body of its response."""
        self.socket.sendall(message)
        return self.receive()


class Tenant:
    """A connection with a key, that of a tenant or the admin key."""

    def __init__(self, port: int, key: str, host: str = LOOPBACK) -> None:
        self.key, self.client, self._port, self._host = key, Client(port, host), port, host

    def another(self) -> "Tenant":
        """Open another connection, for another thread or after a long pause."""
        return Tenant(self._port, self.key, self._host)

    def send(self, path: str, body: object = None, method: str = "", header: str = "") -> bytes:
        """Send a request, and return the body of its response."""
        return self.client.exchange(request(self.key, path, body, method, header))

    def call(self, path: str, body: object = None, method: str = "", header: str = "") -> Any:
        """Send a request, and parse the response as JSON."""
        return json.loads(self.send(path, body, method, header))

    def batch(self, ops: Sequence[Mapping[str, object]], size: int = 10_000) -> None:
        """Send operations in batches of this size."""
        for start in range(0, len(ops), size):
            self.send("batch", {"ops": ops[start : start + size]})


def exchange_all(port: int, messages: Sequence[bytes], connections: int) -> list[bytes]:
    """Send encoded requests on several connections at a time, and return the responses."""
    clients = [Client(port) for _ in messages[:connections]]
    responses = []
    for start in range(0, len(messages), connections):
        pairs = list(zip(clients, messages[start : start + connections], strict=False))
        for client, message in pairs:
            client.socket.sendall(message)
        responses += [client.receive() for client, _ in pairs]
    return responses
