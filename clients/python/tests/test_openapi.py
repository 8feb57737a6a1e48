"""The server describes every request of the client in its OpenAPI document."""

from __future__ import annotations

from typing import Any

import pytest

from ranch_client import Read, Write
from ranch_client._operations import Operations
from ranch_client._steps import Request

# Not a parameter in OpenAPI.
COMMON_HEADERS = {"Accept"}


def requests() -> dict[str, Request]:
    """Return the first request of each method, with all options, by the endpoint's path."""
    client = Operations("notes", 0)
    search = client.search(
        "hay", regex=False, case=True, pattern="a/", phext=None, order="newest", limit=5
    )
    watch = client.watch_params("a/", None, 5, texts=True, every=True)
    steps: dict[str, Any] = {
        "read/{c}": client.read("a", None, stale=True),
        "write/{c}": client.write("a", "x", None, 1, 60, keep_ttl=True),
        "touch/{c}": client.touch("a", 60, None, 1),
        "delete/{c}": client.delete("a", None, 0),
        "batch": client.batch([Write("a", "x"), Read("a")], atomic=False),
        "list": client.list("", None, 5).fetch(),
        "list/{prefix}": client.list("a/", None, 5, "a/b").fetch(),
        "search": search.fetch(),
        "history/{c}": client.history("a", None, 5).fetch(),
        "restore/{c}": client.restore("a", 5, None),
        "phexts": client.phexts().fetch(),
    }
    first = {path: next(step) for path, step in steps.items()}
    return {**first, "watch": Request("GET", "watch", watch)}


@pytest.mark.parametrize("path", requests())
def test_every_request_is_described(path: str, paths: dict[str, Any]) -> None:
    request = requests()[path]
    operation = paths[path][request.method.lower()]
    names = {parameter["name"] for parameter in operation["parameters"]}
    assert {*request.params, *request.headers} - COMMON_HEADERS <= names
    assert (request.content is None) or "requestBody" in operation
