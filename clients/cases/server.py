"""A server that answers as a test tells it to, for what a ranch does not do on demand."""

from __future__ import annotations

import json
import os
import subprocess
import threading
import time
from contextlib import suppress
from dataclasses import dataclass, field
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import TYPE_CHECKING, Any
from urllib.parse import parse_qsl, urlsplit

if TYPE_CHECKING:
    import ssl
    from collections.abc import Callable
    from pathlib import Path
    from types import TracebackType

    from typing_extensions import Self


@dataclass
class Answer:
    """An answer. With `breaks`, the connection is closed before the promised end.

    Without a status, nothing is sent. `before` is called when the request has arrived.
    """

    status: int = 200
    body: bytes = b""
    headers: dict[str, str] = field(default_factory=dict)
    breaks: bool = False
    before: Callable[[], object] = object


@dataclass
class Received:
    """A request."""

    method: str
    path: str
    params: dict[str, str]
    headers: dict[str, str]
    body: bytes


DROPPED = Answer(0)
# Waits until the client closes the connection.
SILENT = Answer(0)
HEALTHY = Answer(200, b'{"status": "serving"}')


def json_answer(content: Any, status: int = 200) -> Answer:
    kind = "application/json" if status < 400 else "application/problem+json"
    return Answer(status, json.dumps(content).encode(), {"Content-Type": kind})


WRITTEN = Answer(200, b"Updated 3 bytes", {"X-Ranch-Revision": "7"})
FREE = json_answer({"type": "urn:ranch:error:no-scroll"}, 404)
NO_PHEXTS = json_answer({"results": [], "next": None})


def run_ranch(*arguments: str | Path) -> None:
    subprocess.run([os.environ["RANCH_BINARY"], *arguments], check=True)  # noqa: S603


def wait_until(condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + 30
    while not condition():
        assert time.monotonic() < deadline
        time.sleep(0.05)


def claude_message(*content: Any, stop: str) -> Answer:
    """Answer as Anthropic's API does."""
    usage = {"input_tokens": 1, "output_tokens": 1}
    about = {"id": "m", "type": "message", "role": "assistant", "model": "m", "usage": usage}
    return json_answer({**about, "content": content, "stop_reason": stop, "stop_sequence": None})


def events(*items: tuple[str, dict[str, Any]]) -> Answer:
    """Answer with server-sent events, then close the connection."""
    text = "".join(
        f"event: {name}\nid: {data['revision']}\ndata: {json.dumps(data, ensure_ascii=False)}\n\n"
        for name, data in items
    )
    return Answer(200, text.encode(), {"Content-Type": "text/event-stream"})


class Server:
    """Gives each answer once, in order, and keeps the requests."""

    def __init__(
        self,
        *answers: Answer,
        tls: ssl.SSLContext | None = None,
        health: Answer = HEALTHY,
        address: tuple[str, int] = ("127.0.0.1", 0),
    ) -> None:
        self.answers = list(answers)
        self.received: list[Received] = []
        server = self

        class Handler(BaseHTTPRequestHandler):
            def answer(self) -> None:
                url = urlsplit(self.path)
                length = int(self.headers.get("Content-Length", 0))
                params = dict(parse_qsl(url.query, keep_blank_values=True))
                headers = {name.lower(): value for name, value in self.headers.items()}
                body = self.rfile.read(length)
                received = Received(self.command, url.path, params, headers, body)
                self.close_connection = True
                answer = health
                if url.path != "/health/serving":
                    server.received.append(received)
                    answer = server.answers.pop(0)
                answer.before()
                if answer is SILENT:
                    with suppress(ConnectionResetError):
                        self.rfile.read()
                if not answer.status:
                    return
                self.send_response(answer.status)
                for name, value in answer.headers.items():
                    self.send_header(name, value)
                self.send_header("Content-Length", str(len(answer.body) + answer.breaks))
                self.end_headers()
                self.wfile.write(answer.body)

            do_GET = do_HEAD = do_PUT = do_POST = do_DELETE = answer  # noqa: N815 (names of the library)

            def log_message(self, format: str, *args: Any) -> None:  # noqa: A002
                """Print nothing."""

        self._http = ThreadingHTTPServer(address, Handler)
        self.port = self._http.server_port
        if tls:
            self._http.socket = tls.wrap_socket(self._http.socket, server_side=True)
        self.url = f"{'https' if tls else 'http'}://{address[0]}:{self.port}"

    def __enter__(self) -> Self:
        threading.Thread(target=self._http.serve_forever, args=(0.01,), daemon=True).start()
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: object, trace: TracebackType | None
    ) -> None:
        self._http.shutdown()
        self._http.server_close()
        if kind is None:
            assert not self.answers, "all answers were asked for"
