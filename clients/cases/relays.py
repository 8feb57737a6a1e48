"""Relays to the ranch at `$RANCH_URL`: one behaves like a bad network, and one watches requests."""

from __future__ import annotations

import os
import socket
import socketserver
import subprocess
import threading
from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING
from urllib.parse import urlsplit

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator


class Relay:
    """The relay of `ranch-chaos`."""

    def __init__(self, process: subprocess.Popen[str]) -> None:
        assert process.stdin
        assert process.stdout
        self._rules, self._lines = process.stdin, process.stdout
        self.url = self._lines.readline().strip()

    def set(self, rule: str) -> int:
        """Replace the rule, and return how often the last one was applied."""
        print(rule, file=self._rules, flush=True)
        return int(self._lines.readline())


@contextmanager
def start_relay() -> Iterator[Relay]:
    command = [os.environ["RANCH_CHAOS"], "relay", urlsplit(os.environ["RANCH_URL"]).netloc]
    pipe = subprocess.PIPE
    with subprocess.Popen(command, stdin=pipe, stdout=pipe, text=True) as process:  # noqa: S603
        yield Relay(process)


class Spy(socketserver.ThreadingTCPServer):
    """Notes the endpoint of each request in `asked`, before it passes the request on."""

    daemon_threads = True

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), _SpyHandler)
        self.url = f"http://127.0.0.1:{self.server_address[1]}"
        self.asked: list[str] = []
        # By endpoint, what happens before its next request.
        self.before: dict[str, Callable[[], object]] = {}


class _SpyHandler(socketserver.BaseRequestHandler):
    server: Spy

    def handle(self) -> None:
        url = urlsplit(os.environ["RANCH_URL"])
        with socket.create_connection((url.hostname, url.port or 0)) as router, suppress(OSError):
            threading.Thread(target=self._respond, args=(router,), daemon=True).start()
            # Without pipelining, each request begins a piece.
            while piece := self.request.recv(1 << 16):
                _, is_request, target = piece[:100].partition(b" /api/v2/")
                if is_request:
                    endpoint = target.replace(b"?", b"/").replace(b" ", b"/").split(b"/")[0]
                    self.server.asked.append(endpoint.decode())
                    self.server.before.pop(endpoint.decode(), object)()
                router.sendall(piece)
            router.shutdown(socket.SHUT_RDWR)

    def _respond(self, router: socket.socket) -> None:
        with suppress(OSError):
            while piece := router.recv(1 << 16):
                self.request.sendall(piece)
            self.request.shutdown(socket.SHUT_RDWR)


@contextmanager
def spying() -> Iterator[Spy]:
    with Spy() as spy:
        threading.Thread(target=spy.serve_forever, args=(0.01,), daemon=True).start()
        yield spy
        spy.shutdown()
