"""Contexts that `ranch login` has stored, and `$RANCH_CA`."""

from __future__ import annotations

import json
import ssl
from typing import TYPE_CHECKING, Any

import pytest
from server import NO_PHEXTS, WRITTEN, Server, run_ranch

from ranch_client import UnavailableError

if TYPE_CHECKING:
    from pathlib import Path

    from libraries import Connect


@pytest.fixture(params=["HOME", "XDG_CONFIG_HOME"])
def home(request: pytest.FixtureRequest, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Log in with the command line in an empty home, and remove the variables."""
    monkeypatch.setenv("HOME", str(tmp_path))
    for name in ("RANCH_CONFIG_DIR", "XDG_CONFIG_HOME"):
        monkeypatch.delenv(name, raising=False)
    if request.param != "HOME":
        monkeypatch.setenv("HOME", str(tmp_path / "elsewhere"))
        monkeypatch.setenv(request.param, str(tmp_path / ".config"))
    run_ranch("login", "--name", "real")
    for name in ("RANCH_URL", "RANCH_KEY"):
        monkeypatch.delenv(name)
    return tmp_path


def store(home: Path, encoding: str = "utf-8", **context: Any) -> None:
    stored = {"ranch_contexts": 1, "current": "mock", "contexts": {"mock": context}}
    (home / ".config/ranch/contexts.json").write_text(json.dumps(stored), encoding)


def key_sent_to(connect: Connect, server: Server, **settings: Any) -> str | None:
    server.answers.append(NO_PHEXTS)
    with connect(**settings) as ranch:
        list(ranch.phexts())
    return server.received[-1].headers.get("authorization")


def test_a_stored_key_goes_only_to_its_address(
    connect: Connect, home: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with Server() as own, Server() as other:
        store(home, "utf-16", url=own.url, key="stored")
        assert key_sent_to(connect, own, url=f"{own.url}/") == "Bearer stored"
        assert key_sent_to(connect, other, url=other.url) is None
        assert key_sent_to(connect, own, url=f"{own.url}/other") is None
        for url in (other.url, f"{own.url}/other"):
            with pytest.raises(ValueError, match="is only for"):
                connect(url, context="mock")
        store(home, "utf-8-sig", url=own.url, key="stored", admin=True)
        assert key_sent_to(connect, own, url=own.url) is None
        monkeypatch.setenv("RANCH_URL", other.url)
        monkeypatch.setenv("RANCH_KEY", "variable")
        assert key_sent_to(connect, other) == "Bearer variable"
        assert key_sent_to(connect, own, context="mock") == "Bearer stored"


def test_a_damaged_file_is_named_without_its_keys(connect: Connect, home: Path) -> None:
    store(home, key="secret")
    with pytest.raises(ValueError, match=r"contexts\.json") as raised:
        connect()
    assert "secret" not in str(raised.value)
    connect(key="own").close()
    connect("http://127.0.0.1:1", "own").close()


def test_the_ca_is_that_of_the_variable_or_context(
    connect: Connect, home: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    run_ranch("certs", "init", "--dir", home)
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(home / "router.crt", home / "router.key")
    with Server(tls=tls) as server:
        with (
            connect(server.url, "own") as ranch,
            pytest.raises(UnavailableError, match=r"(?i)certificate"),
        ):
            list(ranch.phexts())
        store(home, url=server.url, key="stored", ca=(home / "ca.crt").read_text())
        assert key_sent_to(connect, server) == "Bearer stored"
        monkeypatch.setenv("RANCH_CA", str(home / "ca.crt"))
        assert key_sent_to(connect, server, url=server.url, key="own") == "Bearer own"
        server.answers.append(WRITTEN)
        assert connect().write("a", "oats" * 100_000) == 7
        assert server.received[-1].body == b"oats" * 100_000
        monkeypatch.setenv("RANCH_CA", str(home / "missing.crt"))
        with pytest.raises(ValueError, match=r"missing\.crt"):
            connect()


@pytest.mark.usefixtures("home")
def test_a_login_is_all_that_a_program_needs(connect: Connect, phext: str) -> None:
    connect(phext=phext).write("a", "hay")
    assert str(connect(context="real", phext=phext).read("a")) == "hay"
    with pytest.raises(ValueError, match="there are: real"):
        connect(context="rael")
