"""Routers and a proxy that behave as a case of cases.toml describes."""

from __future__ import annotations

import json
import select
import socket
import threading
import time
from contextlib import suppress
from dataclasses import dataclass, field, replace
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    import ssl

# The most that passes a path with a wrong MTU, in bytes.
PACKET_BYTES = 1280


@dataclass(frozen=True)
class Answer:
    """A response. Without a status, none is sent. With `lacks_end`, it is incomplete."""

    status: int = 0
    body: str = ""
    headers: dict[str, str] = field(default_factory=dict)
    delay_s: float = 0
    lacks_end: bool = False
    stays_open: bool = False


def _of_ranch(content: Any, status: int = 200, **headers: str) -> Answer:
    named = {name.replace("_", "-"): value for name, value in headers.items()}
    usual = {"x-request-id": "1", "content-type": "application/json"}
    return Answer(status, json.dumps(content), usual | named)


def _problem(status: int, kind: str, detail: str, **headers: str) -> Answer:
    return _of_ranch({"type": f"urn:ranch:error:{kind}", "detail": detail}, status, **headers)


def _page(status: int, headers: dict[str, str] | None = None) -> Answer:
    return Answer(status, "<html></html>", {"content-type": "text/html", **(headers or {})})


def _limit_until(hour: str) -> Answer:
    """Answer as a proxy whose clock is far ahead."""
    day = "Fri, 01 Jan 2500"
    return _page(429, {"date": f"{day} 00:00:00 GMT", "retry-after": f"{day} {hour} GMT"})


_DONE = Answer(200, "Updated", {"x-request-id": "1", "x-ranch-revision": "7"})
_SERVING = _of_ranch({"status": "serving"})
ANSWERS = {
    "done": _DONE,
    "slowly done": replace(_DONE, delay_s=7),
    "text": replace(_DONE, body="hay " * PACKET_BYTES),
    "revoked": _of_ranch({"tenant_id": "ann", "key_id": "k-1", "status": "revoked"}),
    "dropped": Answer(),
    "silent": Answer(stays_open=True),
    "stalled": replace(_DONE, lacks_end=True, stays_open=True),
    "stalled and dropped": replace(_DONE, lacks_end=True),
    "unavailable": _problem(503, "unavailable", "the ranch cannot answer", retry_after="1"),
    "outcome unknown": _problem(503, "outcome-unknown", "outcome: unknown", retry_after="1"),
    "overloaded": _problem(503, "overloaded", "too many requests are waiting", retry_after="1"),
    "rate limited": _problem(429, "rate-limited", "Too Many Requests", retry_after="1"),
    "no calls left": _problem(429, "calls-exhausted", "Too Many Requests", retry_after="7200"),
    "unauthorized": Answer(401, "Unauthorized", {"x-request-id": "1"}),
    "changed": _problem(412, "changed", "the scroll has changed"),
    "damaged body": _problem(422, "body-hash", "the body has another hash; nothing was changed"),
    "cut body": _problem(400, "broken-body", "the body ended early"),
    "quota exceeded": _problem(507, "quota-exceeded", "quota exceeded"),
    **{f"proxy {it}": _page(it) for it in (400, 403, 404, 413, 500, 502, 511, 525, 530)},
    "proxy maintenance": _page(503, {"retry-after": "7200"}),
    "proxy limit for a second": _limit_until("00:00:01"),
    "proxy limit for hours": _limit_until("02:00:00"),
    "login page": _page(200),
    "redirect": _page(302, {"location": "/login"}),
    "serving": _SERVING,
    "slowly serving": replace(_SERVING, delay_s=3),
    "not serving": _of_ranch({"status": "not serving"}, 503),
}


class _Server(ThreadingHTTPServer):
    def __init__(self, handler: type[BaseHTTPRequestHandler], *, is_ipv6: bool = False) -> None:
        self.address_family = socket.AF_INET6 if is_ipv6 else socket.AF_INET
        super().__init__(("::1" if is_ipv6 else "127.0.0.1", 0), handler)

    def server_bind(self) -> None:
        """Bind without the DNS lookup of the base class."""
        self.socket.bind(self.server_address)
        self.server_port = self.socket.getsockname()[1]

    def handle_error(self, *_: object) -> None:
        """Print nothing, because clients reset their connections."""

    def start(self) -> None:
        """Serve until the end of the `with` block."""
        threading.Thread(target=self.serve_forever, args=(0.02,), daemon=True).start()

    def __exit__(self, *_: object) -> None:
        self.shutdown()
        self.server_close()


class _Handler(BaseHTTPRequestHandler):
    def log_message(self, *_: object) -> None:
        """Print nothing."""


class Router(_Server):
    """Gives its answers in order, and records the requests."""

    def __init__(self, script: dict[str, Any], tls: ssl.SSLContext | None) -> None:
        host = script.get("host", "127.0.0.1")
        super().__init__(_RouterHandler, is_ipv6=":" in host)
        self.answers: list[str] = script.get("answers", [])
        self.probes: list[str] = list(script.get("probes", ["not serving"]))
        self.fault: str | None = script.get("fault")
        # The method and the idempotency key of each request that is not a probe.
        self.received: list[tuple[str, str | None]] = []
        self.attempts: list[int] = []
        self.authorizations: set[str | None] = set()
        self._closed = socket.socket()
        self._closed.bind(("127.0.0.1", 0))
        port = self._closed.getsockname()[1] if self.fault == "closed" else self.server_port
        self.url = f"{'https' if tls else 'http'}://{host}:{port}"
        if tls:
            self.socket = tls.wrap_socket(
                self.socket, server_side=True, do_handshake_on_connect=False
            )
        self.start()

    def server_close(self) -> None:
        """Release both ports."""
        super().server_close()
        self._closed.close()


class _RouterHandler(_Handler):
    server: Router

    def _choose(self) -> Answer:
        router = self.server
        router.authorizations.add(self.headers["authorization"])
        if self.path.startswith("/health/serving"):
            name = router.probes.pop(0) if router.probes[1:] else router.probes[0]
            if name == "serving" and "padding=" in self.path:
                return _of_ranch({"status": "serving", "padding": "x" * PACKET_BYTES})
            return ANSWERS[name]
        router.received.append((self.command, self.headers["idempotency-key"]))
        if self.command != "GET":
            router.attempts.append(int(self.headers.get("x-ranch-attempt", 0)))
        return ANSWERS[[*router.answers[len(router.received) - 1 :], "unauthorized"][0]]

    def _answer(self) -> None:
        body = self.rfile.read(int(self.headers.get("content-length", 0)))
        answer = self._choose()
        sizes = {"large requests": len(self.path) + len(body), "large responses": len(answer.body)}
        if sizes.get(self.server.fault or "", 0) > PACKET_BYTES:
            answer = ANSWERS["silent"]
        time.sleep(answer.delay_s)
        if answer.status:
            self.send_response_only(answer.status)
            length = str(len(answer.body) + answer.lacks_end)
            for name, value in {**answer.headers, "content-length": length}.items():
                self.send_header(name, value)
            self.end_headers()
            self.wfile.write(answer.body.encode())
        if answer.stays_open:
            self.rfile.read()

    do_GET = do_PUT = do_POST = do_DELETE = _answer  # noqa: N815 (names of the library)


class Proxy(_Server):
    """Connects every tunnel to one router, or else refuses it. It records the requests."""

    def __init__(self, router: Router | None) -> None:
        super().__init__(_ProxyHandler)
        self.router = router
        self.heads: list[str] = []
        self.start()


class _ProxyHandler(_Handler):
    server: Proxy

    def _answer(self) -> None:
        self.server.heads.append(f"{self.requestline}\n{self.headers}")
        if self.command != "CONNECT" or not self.server.router:
            self.send_error(403)
            return
        self.send_response(200)
        self.end_headers()
        address = self.server.router.socket.getsockname()[:2]
        with socket.create_connection(address) as router, suppress(OSError):
            other = {router: self.connection, self.connection: router}
            while data := (end := select.select(list(other), [], [])[0][0]).recv(1 << 16):
                other[end].sendall(data)

    do_CONNECT = do_GET = do_PUT = do_POST = _answer  # noqa: N815 (names of the library)
