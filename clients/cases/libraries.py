"""The libraries that the shared tests run with. Each has the interface of Python's `Ranch`."""

from __future__ import annotations

import time
from collections.abc import AsyncIterator, Callable
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Any, cast

from typescript import Bridge, Client, snake

import ranch_client
from ranch_client import AsyncRanch, Export, Ranch, _lock

if TYPE_CHECKING:
    from collections.abc import Iterator

    import pytest
    from anyio.from_thread import BlockingPortal
    from typing_extensions import Self

HOUR = 3600
# Takes the arguments of `Ranch`.
Connect = Callable[..., Ranch]


class Python:
    """The blocking Python client."""

    # The error for an invalid argument.
    invalid: type[Exception] = ValueError

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self._monkeypatch = monkeypatch

    def connect(self, *given: Any, **settings: Any) -> Ranch:
        """Make a client."""
        return Ranch(*given, **settings)

    def methods(self) -> set[str]:
        """Return the client's public methods."""
        return {name for name in vars(Ranch) if not name.startswith("_")}

    def function(self, name: str) -> Callable[[str], str]:
        """Return a function that the library exports."""
        return cast("Callable[[str], str]", getattr(ranch_client, name))

    def show(self, client: Ranch) -> str:
        """Return what a debugger prints for a client."""
        return repr(vars(client))

    def sleep_machine(self) -> None:
        """Advance only the wall clock by an hour."""
        later = time.time() + HOUR
        self._monkeypatch.setattr(time, "time", lambda: later)

    def renew_quickly(self) -> None:
        """Renew locks of an hour immediately, so that no test has to race their expiry."""
        pause = _lock.Lease.pause

        def shortened(lease: _lock.Lease) -> float | None:
            seconds = pause(lease)
            # A renewal that is scheduled too late stays late, and fails the test.
            return 0.05 if seconds and seconds < HOUR / 2 else seconds

        self._monkeypatch.setattr(_lock.Lease, "pause", shortened)


class AsyncPython(Python):
    """The asynchronous Python client. Each call is a task in another thread's event loop."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch, portal: BlockingPortal) -> None:
        super().__init__(monkeypatch)
        self._portal = portal

    def connect(self, *given: Any, **settings: Any) -> Ranch:
        """Make a client."""
        return cast("Ranch", _Blocking(self._portal, AsyncRanch(*given, **settings)))

    def show(self, client: Ranch) -> str:
        """Return what a debugger prints for a client."""
        return repr(vars(vars(client)["_client"]))


class _Blocking:
    def __init__(self, portal: BlockingPortal, client: AsyncRanch) -> None:
        self._portal, self._client = portal, client

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *error: object) -> None:
        self._portal.call(self._client.__aexit__, *error)

    def __getattr__(self, name: str) -> Callable[..., Any]:
        def call(*given: Any, **named: Any) -> Any:
            result = self._portal.call(partial(getattr(self._client, name), *given, **named))
            if name == "lock":
                return self._portal.wrap_async_context_manager(result)
            if isinstance(result, Export):
                return replace(result, files=self._iterate(result.files))
            return self._iterate(result) if isinstance(result, AsyncIterator) else result

        return call

    def _iterate(self, items: AsyncIterator[Any]) -> Iterator[Any]:
        async def step() -> Any:
            return await anext(items, None)

        while (item := self._portal.call(step)) is not None:
            yield item


class TypeScript:
    """The TypeScript client. The methods are those of `Python`."""

    # ruff: noqa: D102

    invalid: type[Exception] = TypeError

    def __init__(self, bridge: Bridge) -> None:
        self._bridge = bridge

    def connect(self, *given: Any, **settings: Any) -> Ranch:
        return cast("Ranch", Client(self._bridge, *given, **settings))

    def methods(self) -> set[str]:
        return {snake(name) for name in self._bridge.ask("methods")} - {"constructor"}

    def function(self, name: str) -> Callable[[str], str]:
        return partial(self._bridge.ask, "function", name)

    def show(self, client: Ranch) -> str:
        return repr(client)

    def sleep_machine(self) -> None:
        self._bridge.ask("advanceClock", HOUR)

    def renew_quickly(self) -> None:
        self._bridge.ask("shortenTimers", 1000 * HOUR / 4, 1000 * HOUR / 2)


Library = Python | TypeScript
