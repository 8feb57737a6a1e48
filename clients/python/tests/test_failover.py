"""A client with several routers leaves one that has failed (R23). See also clients/cases."""

from __future__ import annotations

import json
import socket
import ssl
from typing import TYPE_CHECKING, Any

import pytest
from server import NO_PHEXTS, SILENT, Answer, Server, json_answer, run_ranch

from ranch_client import Ranch, RanchError

if TYPE_CHECKING:
    from pathlib import Path

DONE = Answer(200, b"Updated 3 bytes", {"ETag": '"7"', "X-Ranch-Revision": "7"})
NOT_SERVING = json_answer({"status": "not serving"}, 503)
# No test waits this long.
NEVER_S = 3600


def test_an_abandoned_connection_is_reset() -> None:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        url = f"http://127.0.0.1:{listener.getsockname()[1]}"
        with Ranch(url, "oats", timeout=0.1, patience=0) as ranch, pytest.raises(RanchError):
            ranch.write("a", "hay")
        with listener.accept()[0] as connection, pytest.raises(ConnectionResetError):
            connection.makefile("rb").read()


def test_each_address_of_a_name_is_used(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def look_up(host: str, *more: Any, **options: Any) -> list[Any]:
        hosts = ["127.0.0.1", "127.0.0.2"] if host.endswith(".test") else [host]
        return [entry for it in hosts for entry in real(it, *more, **options)]

    real = socket.getaddrinfo
    monkeypatch.setattr(socket, "getaddrinfo", look_up)
    monkeypatch.setenv("no_proxy", "*")
    run_ranch("certs", "init", "--dir", tmp_path, "--san", "ranch.test")
    monkeypatch.setenv("RANCH_CA", str(tmp_path / "ca.crt"))
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(tmp_path / "router.crt", tmp_path / "router.key")
    with (
        Server(SILENT, health=NOT_SERVING, tls=tls) as bad,
        Server(DONE, tls=tls, address=("127.0.0.2", bad.port)) as good,
        Ranch(f"https://ranch.test:{bad.port}", "oats", timeout=NEVER_S) as ranch,
        Ranch(f"https://other.test:{bad.port}", "oats") as misnamed,
    ):
        ranch.write("a", "hay")
        with pytest.raises(RanchError, match="CERTIFICATE"):
            misnamed.write("a", "hay")
    assert good.received[0].headers["host"] == f"ranch.test:{bad.port}"


def test_a_stored_key_goes_only_to_its_own_routers(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("RANCH_CONFIG_DIR", str(tmp_path))
    with Server(Answer(502)) as first, Server(NO_PHEXTS, NO_PHEXTS) as second, Server() as new:
        context = {"url": first.url, "other_urls": [second.url], "key": "oats"}
        stored = {"ranch_contexts": 1, "contexts": {"home": context}}
        (tmp_path / "contexts.json").write_text(json.dumps(stored))
        assert not list(Ranch(context="home").phexts())
        with pytest.warns(UserWarning, match="ranch login"):
            assert not list(Ranch([new.url, second.url], context="home").phexts())
    assert not new.received
