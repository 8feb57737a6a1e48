"""Runs each test with each library. `$RANCH_TYPESCRIPT` names that library's built `index.js`."""

from __future__ import annotations

import os
import uuid
from contextlib import ExitStack, closing
from typing import TYPE_CHECKING, Any

import pytest
from anyio.from_thread import start_blocking_portal
from libraries import AsyncPython, Python, TypeScript
from relays import spying
from typescript import Bridge

from ranch_client import Ranch

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from libraries import Connect, Library
    from relays import Spy


@pytest.fixture(autouse=True)
def _no_contexts(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Hide the contexts of the user who runs the tests."""
    monkeypatch.setenv("RANCH_CONFIG_DIR", str(tmp_path / "no-contexts"))


@pytest.fixture(scope="session")
def bridge() -> Iterator[Bridge]:
    with closing(Bridge()) as bridge:
        yield bridge


@pytest.fixture(params=["python", "async", "typescript"])
def library(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> Iterator[Library]:
    if request.param == "python":
        yield Python(monkeypatch)
    elif request.param == "async":
        with start_blocking_portal() as portal:
            yield AsyncPython(monkeypatch, portal)
    else:
        bridge = request.getfixturevalue("bridge")
        yield TypeScript(bridge)
        bridge.ask("reset")


@pytest.fixture
def connect(library: Library) -> Iterator[Connect]:
    """Return a function that makes clients. They are closed after the test."""
    with ExitStack() as clients:

        def connect(*given: Any, **settings: Any) -> Ranch:
            return clients.enter_context(library.connect(*given, **settings))

        yield connect


@pytest.fixture
def phext() -> str:
    """Return a name that no other test uses."""
    return f"case-{uuid.uuid4()}"


@pytest.fixture
def ranch(connect: Connect, phext: str) -> Ranch:
    """Connect to the ranch at `$RANCH_URL`, with an empty phext."""
    return connect(phext=phext)


@pytest.fixture
def admin(connect: Connect) -> Ranch:
    return connect(key=os.environ["RANCH_ADMIN_KEY"])


@pytest.fixture
def other(phext: str) -> Iterator[Ranch]:
    """Return a blocking Python client for the same phext, which callbacks may use."""
    with Ranch(phext=phext) as other:
        yield other


@pytest.fixture
def spy() -> Iterator[Spy]:
    with spying() as spy:
        yield spy
