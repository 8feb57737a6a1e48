"""The TypeScript library with the interface of the Python one. bridge.mjs has the other end.

A result must have exactly the members of its Python class, apart from those that TypeScript omits.
"""

from __future__ import annotations

import builtins
import inspect
import itertools
import json
import os
import re
import subprocess
import threading
from base64 import b64decode, b64encode
from collections.abc import Callable, Iterator
from concurrent.futures import Future
from contextlib import contextmanager
from dataclasses import dataclass, fields, is_dataclass
from datetime import datetime, timedelta, timezone
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, get_args, get_origin

import ranch_client
from ranch_client import Ranch, RanchError, WriteFile, _keys, _types

if TYPE_CHECKING:
    from typing_extensions import Self

UNDEFINED = {"$": "undefined"}
EPOCH = datetime.fromtimestamp(0, timezone.utc)
# What the library's annotations may name.
NAMES = {**vars(_keys), **vars(_types), **vars(ranch_client), "builtins": builtins}
NAMES |= {"datetime": datetime, "Iterator": Iterator}
# TypeScript's results of these classes have no member that is false.
SPARSE = {"Change", "Entry", "File", "Hit", "Scroll", "Version"}
# Members that only TypeScript's results have.
EXTRA = {"LinkChange": "coordinate", "Result": "hash", "Version": "hash"}
# Arguments that are positional only in Python.
OPTIONS = {"until"}


class ScriptError(ValueError, RuntimeError):
    """A JavaScript error that is not the library's own."""


class ScriptTypeError(ScriptError, TypeError):
    """JavaScript's `TypeError`."""


def camel(name: str) -> str:
    return re.sub("_(.)", lambda it: it[1].upper(), name)


def snake(name: str) -> str:
    return re.sub("[A-Z]", lambda it: f"_{it[0].lower()}", name)


class Bridge:
    """A Node.js process. Threads may share it, but a callback must not use it."""

    def __init__(self) -> None:
        results, self._results = os.pipe()
        script = Path(__file__).with_name("bridge.mjs")
        command = ["node", str(script), os.environ["RANCH_TYPESCRIPT"], str(results)]
        pipe = subprocess.PIPE
        self._node = subprocess.Popen(command, stdin=pipe, stdout=pipe, pass_fds=[results])  # noqa: S603
        os.close(results)
        self._ids = itertools.count(1)
        # By id: the futures of requests, callbacks, and the errors that these have raised.
        self._kept: dict[int, Any] = {}
        self._sending = threading.Lock()
        threading.Thread(target=self._receive, daemon=True).start()

    def close(self) -> None:
        """End the process."""
        assert self._node.stdin
        self._node.stdin.close()
        self._node.wait()

    def keep(self, thing: object) -> int:
        """Return an id for something that stays in this process."""
        self._kept[number := next(self._ids)] = thing
        return number

    def ask(self, operation: str, *given: object) -> Any:
        """Carry out one of the bridge's operations."""
        response: Future[dict[str, Any]] = Future()
        request = {"id": self.keep(response), "operation": operation, "given": given}
        line = json.dumps(request, default=self._encode).encode() + b"\n"
        assert self._node.stdin
        with self._sending:
            self._node.stdin.write(line)
            self._node.stdin.flush()
        # The limit only detects hangs.
        answer = response.result(300)
        if "error" in answer:
            raise self._error(**answer["error"])
        return answer["result"]

    def _receive(self) -> None:
        for line in self._node.stdout or ():
            message = json.loads(line, object_hook=_decode)
            if "id" in message:
                self._kept.pop(message["id"]).set_result(message)
                continue
            try:
                outcome = {"result": self._kept[message["callback"]](*message["values"])}
            except BaseException as error:  # noqa: BLE001 (the caller gets it)
                outcome = {"raised": self.keep(error)}
            os.write(self._results, json.dumps(outcome).encode() + b"\n")

    def _encode(self, value: Any) -> object:
        if isinstance(value, bytes):
            return {"$": "bytes", "base64": b64encode(value).decode()}
        if isinstance(value, datetime):
            return {"$": "date", "ms": (value - EPOCH) // timedelta(milliseconds=1)}
        if isinstance(value, timedelta):
            return f"{round(value.total_seconds())}s"
        if isinstance(value, _Callback):
            return {"$": "callback", "id": self.keep(value.run), "is_async": value.is_async}
        if not is_dataclass(value):
            return list(value)
        given = [(it, getattr(value, it.name)) for it in fields(value)]
        members = {camel(it.name): member for it, member in given if member != it.default}
        if isinstance(value, _types.Op):
            members["op"] = "write" if type(value) is WriteFile else type(value).__name__.lower()
        return members

    def _error(self, name: str = "", message: str = "", raised: int = 0, **more: Any) -> Exception:
        if raised:
            error: Exception = self._kept[raised]
        elif problem := more["problem"]:
            error = NAMES[name](message, status=problem["status"], problem=problem)
            assert isinstance(error, RanchError)
            vars(error)["outcome_unknown"] = problem.get("outcomeUnknown")
        else:
            error = (ScriptTypeError if name == "TypeError" else ScriptError)(message)
        # A traceback then has all that Node.js would print.
        error.__cause__ = error.__cause__ or Exception(more["shown"])
        return error


def _decode(value: dict[str, Any]) -> object:
    if value.get("$") == "bytes":
        return b64decode(value["base64"])
    return EPOCH + timedelta(milliseconds=value["ms"]) if value.get("$") == "date" else value


@dataclass
class _Callback:
    run: Callable[..., object]
    is_async: bool


class _Lock:
    def __init__(self, bridge: Bridge, path: str, number: int, token: int) -> None:
        self.path, self.number, self.token = path, number, token
        self.is_working = True
        self._bridge = bridge

    @property
    def held(self) -> bool:
        return self.is_working and self._bridge.ask("held", self.number)


class Client:
    """Stands in for `Ranch`."""

    def __init__(
        self, bridge: Bridge, url: object = None, key: object = None, **settings: Any
    ) -> None:
        settings |= {"url": url, "key": key}
        settings |= {it: settings[it] * 1000 for it in ("patience", "timeout") if it in settings}
        given = {name: value for name, value in settings.items() if value is not None}
        self._bridge = bridge
        self._id = bridge.ask("connect", given, dict(os.environ))

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._bridge.ask("dispose", self._id)

    def __repr__(self) -> str:
        return str(self._bridge.ask("inspect", self._id))

    def __getattr__(self, name: str) -> Callable[..., Any]:
        return partial(self._call, name)

    def _call(self, name: str, /, *positional: Any, **named: Any) -> Any:
        method = getattr(Ranch, name)
        given = self._arguments(inspect.signature(method), positional, named)
        result = self._bridge.ask("call", self._id, camel(name), *given)
        return self._convert(result, _evaluate(method.__annotations__["return"]))

    def _arguments(
        self, signature: inspect.Signature, positional: tuple[Any, ...], named: dict[str, Any]
    ) -> list[Any]:
        """Return the positional arguments, and then the others as options."""
        bound = signature.bind(self, *positional, **named).arguments
        bound = {name: it for name, it in bound.items() if it is not None}
        bound |= bound.pop("settings", {})
        given = []
        for name, value in bound.items():
            if callable(value) and name != "self":
                run = partial(self._on_report, value) if name == "on_progress" else value
                bound[name] = _Callback(run, is_async=name == "change")
        for name, parameter in list(signature.parameters.items())[1:]:
            if parameter.kind == parameter.POSITIONAL_OR_KEYWORD and name not in OPTIONS:
                given.append(bound.pop(name, UNDEFINED))
        del bound["self"]
        return [*given, {camel(name): value for name, value in bound.items()}]

    def _on_report(self, on_progress: Callable[..., object], *values: Any) -> None:
        is_report = isinstance(values[0], dict)
        on_progress(*([self._convert(values[0], _types.Report)] if is_report else values))

    def download(self, path: str, target: Any, **named: Any) -> Any:
        """Write a scroll to a stream."""
        _, _, options = self._arguments(inspect.signature(Ranch.download), (path, None), named)
        if found := self._bridge.ask("download", self._id, path, options):
            target.write(found.pop("body"))
        return self._convert(found, _types.Entry)

    @contextmanager
    def lock(self, path: str, **named: Any) -> Iterator[_Lock]:
        """Run the block as the lock's work, whose result or error the call must pass on."""
        bridge, options = self._bridge, {camel(name): value for name, value in named.items()}
        lock = _Lock(bridge, path, *bridge.ask("lock", self._id, path, options))
        raised = 0
        try:
            yield lock
        except BaseException as error:  # noqa: BLE001 (the library must throw it again)
            raised = bridge.keep(error)
        lock.is_working = False
        assert bridge.ask("unlock", lock.number, "done", raised) == "done"
        assert not raised

    def _iterate(self, number: int, kind: Any) -> Iterator[Any]:
        while not (step := self._bridge.ask("call", number, "next"))["done"]:
            yield self._convert(step["value"], kind)

    def _convert(self, value: Any, kind: Any) -> Any:
        """Convert a result to the type that the Python library declares."""
        assert value != UNDEFINED
        origin, inner = get_origin(kind), get_args(kind)
        if type(value) not in (dict, list):
            return value
        if origin is Iterator:
            return self._iterate(value["id"], inner[0])
        if origin is _types.Export:
            return origin(value["revision"], self._convert(value["files"], inner[0]))
        if origin in (list, tuple):
            items = value.values() if isinstance(value, dict) else value
            return origin(self._convert(it, inner[0]) for it in items)
        return self._convert(value, inner[0]) if inner else self._instance(value, kind)

    def _instance(self, value: dict[str, Any], kind: Any) -> Any:
        types = {it.name: _evaluate(it.type) for it in fields(kind)}
        given = {snake(name): it for name, it in value.items() if name != EXTRA.get(kind.__name__)}
        assert all(it is not None for it in given.values())
        assert kind.__name__ not in SPARSE or all(it is not False for it in given.values())
        absent = {name: None for name, it in types.items() if type(None) in get_args(it)}
        return kind(**absent | {name: self._convert(it, types[name]) for name, it in given.items()})


def _evaluate(annotation: Any) -> Any:
    return eval(annotation, NAMES)  # noqa: S307 (the library's own source)
