"""The configurations of nginx and Caddy in docs/how-to/reverse-proxy.md, with HTTPS.

Only addresses and the paths of certificates are replaced.
"""

from __future__ import annotations

import os
import re
import shutil
import signal
import socket
import ssl
import subprocess
import time
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import TYPE_CHECKING

import httpx
import pytest
from ports import reserve_port
from server import Server, json_answer

from ranch_client import Ranch

if TYPE_CHECKING:
    from collections.abc import Iterator

DOCUMENT = (Path(__file__).parents[3] / "docs/how-to/reverse-proxy.md").read_text(encoding="utf-8")
START_MAX_S = 60
EVENTS = {"Accept": "text/event-stream"}


def documented(language: str) -> str:
    (block,) = re.findall(rf"^```{language}\n(.*?)^```", DOCUMENT, re.MULTILINE | re.DOTALL)
    return str(block)


def program(name: str) -> str:
    found = shutil.which(name, path=f"{os.environ['PATH']}:/usr/sbin")
    assert found, f"{name} is missing: run scripts/deps proxies"
    return found


def is_listening(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


def nginx(folder: Path, settings: str) -> list[str]:
    """Write a configuration with these settings in its `http` block, and return the command."""
    kinds = ("client_body", "proxy", "fastcgi", "scgi", "uwsgi")
    temporary = " ".join(f"{kind}_temp_path {kind};" for kind in kinds)
    (folder / "nginx.conf").write_text(
        "daemon off; master_process off; pid nginx.pid; events {}\n"
        f"http {{ access_log off; {temporary}\n{settings}}}\n"
    )
    return [program("nginx"), "-e", "stderr", "-p", str(folder), "-c", "nginx.conf"]


def caddy(folder: Path, site: str) -> list[str]:
    """Write a configuration with this site, and return the command."""
    options = "{\n    admin off\n    auto_https off\n    ocsp_stapling off\n}\n"
    (folder / "Caddyfile").write_text(options + site)
    return [program("caddy"), "run", "--config", "Caddyfile"]


@contextmanager
def running(command: list[str], folder: Path, port: int) -> Iterator[None]:
    """Run a web server, and wait until it listens."""
    # Varnish calls the C compiler.
    env = {"HOME": str(folder), "PATH": os.environ["PATH"]}
    with subprocess.Popen(command, cwd=folder, env=env, start_new_session=True) as process:  # noqa: S603
        try:
            deadline = time.monotonic() + START_MAX_S
            while not is_listening(port):
                assert process.poll() is None
                assert time.monotonic() < deadline
                time.sleep(0.02)
            yield
        finally:
            # The process group includes the worker process of Varnish.
            with suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)


class Proxy:
    """A web server with its files."""

    def __init__(self, name: str, folder: Path) -> None:
        self.name, self.folder = name, folder
        self.certificate = folder / "ranch.pem"
        request = (
            "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=ranch "
            "-addext subjectAltName=DNS:localhost -keyout ranch.key -out ranch.pem"
        )
        command = [program("openssl"), *request.split()]
        subprocess.run(command, cwd=folder, check=True, capture_output=True)  # noqa: S603
        self.trust = ssl.create_default_context(cafile=self.certificate)

    def _nginx(self, port: int, router: str) -> list[str]:
        server = documented("nginx").replace("listen 443", f"listen 127.0.0.1:{port}")
        server = server.replace("/etc/ssl", str(self.folder)).replace("127.0.0.1:1337", router)
        return nginx(self.folder, server)

    def _caddy(self, port: int, router: str) -> list[str]:
        address = f"https://localhost:{port} {{\n    bind 127.0.0.1\n    tls ranch.pem ranch.key"
        site = documented("caddyfile").replace("ranch.example.org {", address)
        return caddy(self.folder, site.replace("127.0.0.1:1337", router))

    @contextmanager
    def before(self, router_url: str) -> Iterator[httpx.Client]:
        """Run in front of a router, and return a client with a tenant's key."""
        port, router = reserve_port(), router_url.removeprefix("http://")
        command = (self._nginx if self.name == "nginx" else self._caddy)(port, router)
        headers = {"Authorization": f"Bearer {os.environ['RANCH_KEY']}"}
        url = f"https://localhost:{port}"
        with (
            running(command, self.folder, port),
            httpx.Client(
                base_url=url, headers=headers, verify=self.trust, timeout=60, trust_env=False
            ) as http,
        ):
            yield http


@pytest.fixture(params=["nginx", "caddy"])
def proxy(request: pytest.FixtureRequest, tmp_path: Path) -> Proxy:
    return Proxy(request.param, tmp_path)


def test_tenants_write_read_and_watch(proxy: Proxy, phext: str) -> None:
    with (
        proxy.before(os.environ["RANCH_URL"]) as http,
        Ranch(str(http.base_url), phext=phext, verify=proxy.trust) as ranch,
    ):
        large = "hay " * 500_000
        ranch.write("a/100% tödo?", large)
        assert str(ranch.read("a/100% tödo?")) == large
        # An event that the proxy buffered would not arrive.
        assert next(ranch.watch(since=0)).path == "a/100% tödo?"
        write = f"/api/v2/update?p={phext}&c=long&s={'x' * 60_000}"
        assert http.get(write).text == "Updated 60000 bytes"
        curl = [program("curl"), "--silent", "--cacert", str(proxy.certificate), "--http2"]
        curl += ["--noproxy", "*", "--write-out", " by HTTP/%{http_version}"]
        curl += ["--header", f"Authorization: {http.headers['Authorization']}"]
        url = str(http.base_url.join(write[:20_000]))
        printed = subprocess.check_output([*curl, url], text=True)  # noqa: S603
        assert re.fullmatch(r"Updated 19\d+ bytes by HTTP/2", printed)
        ping = http.post("/mcp", json={"jsonrpc": "2.0", "id": 1, "method": "ping"})
        assert ping.json()["result"] == {}


def test_only_clients_that_ask_for_gzip_cause_compression(proxy: Proxy, phext: str) -> None:
    text, target = "hay " * 50_000, f"/api/v2/files/feed.csv?p={phext}"
    with proxy.before(os.environ["RANCH_URL"]) as http:
        http.put(target, content=text).raise_for_status()
        packed = http.get(target, headers={"Accept-Encoding": "gzip"})
        assert (packed.headers["Content-Encoding"], packed.text) == ("gzip", text)
        # curl sends no such header by default.
        del http.headers["Accept-Encoding"]
        plain = http.get(target)
        assert plain.text == text
        assert plain.headers.get("Content-Length") == str(len(text))
        assert plain.headers.get("Accept-Ranges") == "bytes"


def test_administration_is_closed(proxy: Proxy) -> None:
    admin = {"Authorization": f"Bearer {os.environ['RANCH_ADMIN_KEY']}"}
    targets = ["admin/cluster", "metrics", "list?tenant=demo", "list?%74enant=demo"]
    targets += ["watch?tenant=demo&wait=0"]
    with proxy.before(os.environ["RANCH_URL"]) as http:
        for target in targets:
            direct = httpx.get(f"{os.environ['RANCH_URL']}/api/v2/{target}", headers=admin)
            public = http.get(f"/api/v2/{target}", headers=admin)
            assert (direct.status_code, public.status_code) == (200, 403), target
        assert http.post("/api/v2/reload").status_code == 403


def check_asks_to_reconnect(response: httpx.Response) -> None:
    assert (response.status_code, response.text) == (200, "retry: 2000\n\n")
    assert response.headers["Content-Type"] == "text/event-stream"


def test_event_sources_reconnect_while_the_router_is_down(proxy: Proxy) -> None:
    with proxy.before(f"http://127.0.0.1:{reserve_port()}") as http:
        check_asks_to_reconnect(http.get("/api/v2/watch", headers=EVENTS))
        assert http.get("/api/v2/watch?wait=1").status_code == 502
        assert http.get("/api/v2/update?s=x", headers=EVENTS).status_code == 502


def test_only_event_sources_miss_that_the_router_is_unavailable(proxy: Proxy) -> None:
    busy, gone = json_answer({"detail": "no leader"}, 503), json_answer({}, 410)
    busy.headers["Retry-After"] = "1"
    with Server(busy, gone, busy, busy) as router, proxy.before(router.url) as http:
        check_asks_to_reconnect(http.get("/api/v2/watch", headers=EVENTS))
        assert http.get("/api/v2/watch", headers=EVENTS).status_code == 410
        for response in (http.get("/api/v2/watch?wait=1"), http.put("/api/v2/write/a")):
            assert (response.status_code, response.json()) == (503, {"detail": "no leader"})
            assert response.headers.get_list("Retry-After") == ["1"]


def test_nginx_waits_longer_than_any_long_poll() -> None:
    """Caddy has no timeout. Waiting for that of nginx would take minutes."""
    (seconds,) = re.findall(r"proxy_read_timeout (\d+)s;", documented("nginx"))
    headers = {"Authorization": f"Bearer {os.environ['RANCH_KEY']}"}
    response = httpx.get(f"{os.environ['RANCH_URL']}/api/v2/watch?wait={seconds}", headers=headers)
    assert (response.status_code, response.json()["field"]) == (400, "wait")
