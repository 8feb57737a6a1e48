"""Proxies that cache or compress, and whose operator has not thought of Ranch.

Keys are in `X-SQ-API-Key`, which a cache does not recognize as a credential.
"""

from __future__ import annotations

import os
import uuid
from contextlib import contextmanager
from typing import TYPE_CHECKING

import httpx
import pytest
from ports import reserve_port
from test_proxies import caddy, documented, nginx, program, running

from ranch_client import Ranch

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

NGINX_CACHE = """
proxy_cache_path cache keys_zone=all:1m;
proxy_cache all;
proxy_cache_valid any 10m;
gzip on;
gzip_types text/plain;
"""
# Long enough to be compressed.
TEXT = "hay " * 500


def command(name: str, folder: Path, port: int, router: str) -> list[str]:
    listen = f"127.0.0.1:{port}"
    if name == "caddy":
        site = f"http://{listen} {{\nbind 127.0.0.1\nencode zstd gzip\nreverse_proxy {router}\n}}\n"
        return caddy(folder, site)
    if name == "nginx":
        server = f"server {{ listen {listen}; location / {{ proxy_pass http://{router}; }} }}"
        return nginx(folder, NGINX_CACHE + server)
    if name == "documented nginx":
        lines = [line for line in documented("nginx").splitlines() if "ssl" not in line]
        server = "\n".join(lines).replace("server {", f"server {{ listen {listen};")
        return nginx(folder, NGINX_CACHE + server.replace("127.0.0.1:1337", router))
    vcl = f'vcl 4.1;\nbackend router {{ .host = "{router}"; }}\n'
    (folder / "ranch.vcl").write_text(vcl + (documented("vcl") if "documented" in name else ""))
    files = ["-n", str(folder / "varnish"), "-f", str(folder / "ranch.vcl")]
    return [program("varnishd"), "-F", "-j", "none", "-T", "none", "-a", listen, *files]


@contextmanager
def behind(name: str, folder: Path) -> Iterator[httpx.Client]:
    port, router = reserve_port(), os.environ["RANCH_URL"].removeprefix("http://")
    with (
        running(command(name, folder, port, router), folder, port),
        httpx.Client(
            base_url=f"http://127.0.0.1:{port}/api/v2/",
            # The forwarding header keeps requests without a key away from the open tenant.
            headers={"X-SQ-API-Key": os.environ["RANCH_KEY"], "X-Forwarded-For": "127.0.0.1"},
            params={"p": f"cache-{uuid.uuid4()}"},
            timeout=60,
            trust_env=False,
            verify=False,  # noqa: S501
        ) as http,
    ):
        yield http


@pytest.fixture(scope="module", params=["varnish", "nginx", "caddy"])
def http(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[httpx.Client]:
    with behind(request.param, tmp_path_factory.mktemp("cache")) as client:
        yield client


@pytest.fixture(scope="module")
def other_key() -> str:
    """Return the key of a second tenant."""
    key = f"key-{uuid.uuid4()}"
    added = httpx.post(
        f"{os.environ['RANCH_URL']}/api/v2/admin/tenants/add",
        headers={"Authorization": f"Bearer {os.environ['RANCH_ADMIN_KEY']}"},
        json={"tenant_id": f"other-{uuid.uuid4().hex[:8]}", "key": key},
    )
    assert added.is_success, added.text
    return key


@pytest.mark.parametrize("route", ["read/todo", "files/todo", "select", "list"])
def test_each_key_gets_its_own_response(http: httpx.Client, other_key: str, route: str) -> None:
    other = {"X-SQ-API-Key": other_key}
    query = {"c": "todo"} if route == "select" else {}
    http.put("write/todo", content="secret").raise_for_status()
    own = http.get(route, params=query)
    assert ("todo" if route == "list" else "secret") in own.text
    assert http.get(route, params=query, headers=other).text != own.text
    assert http.get(route, params=query, headers={"X-SQ-API-Key": "wrong"}).status_code == 401


def test_no_response_is_outdated(http: httpx.Client) -> None:
    assert http.get("read/repeated").status_code == 404
    for text in ("hay", "oats", "hay"):
        assert http.get("update", params={"c": "repeated", "s": text}).is_success
        assert http.get("read/repeated").text == text


def test_the_tag_of_a_compressed_response_is_a_condition(http: httpx.Client) -> None:
    http.put("write/long", content=TEXT).raise_for_status()
    read = http.get("read/long", headers={"Accept-Encoding": "gzip"})
    tag = read.headers["ETag"]
    # Varnish compresses nothing by default.
    assert "X-Varnish" in read.headers or read.headers["Content-Encoding"] == "gzip"
    for status in (200, 412):
        written = http.put("write/long", content=TEXT, headers={"If-Match": tag})
        assert written.status_code == status
    assert http.put("write/long", content=TEXT, headers={"If-Match": "*"}).status_code == 200
    since = {"If-Unmodified-Since": read.headers["Last-Modified"]}
    assert http.put("write/long", content="lost", headers=since).status_code == 400


def test_the_client_works(http: httpx.Client, phext: str) -> None:
    with Ranch(str(http.base_url.join("/")), phext=phext, verify=False) as ranch:
        for text in (TEXT, TEXT * 2):
            ranch.write("note", text)
            assert str(ranch.read("note")) == text


@pytest.mark.parametrize("name", ["documented varnish", "documented nginx"])
def test_documented_settings_keep_methods_and_headers(name: str, tmp_path: Path) -> None:
    """Without these settings, both caches would send each request as a plain GET."""
    with behind(name, tmp_path) as http:
        http.put("write/note", content="hay").raise_for_status()
        write = {"c": "note", "s": "lost"}
        assert http.head("update", params=write).status_code == 405
        assert http.get("update", params=write, headers={"If-None-Match": "*"}).status_code == 412
        part = http.get("files/note", headers={"Range": "bytes=1-"})
        assert (part.status_code, part.text) == (206, "ay")
