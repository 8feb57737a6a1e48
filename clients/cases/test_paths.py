"""Paths are read as the server reads them. It is tested with the same examples."""

from __future__ import annotations

import json
from pathlib import Path
from typing import TYPE_CHECKING

import pytest
from server import NO_PHEXTS, WRITTEN, Server

if TYPE_CHECKING:
    from libraries import Connect, Library

    from ranch_client import Ranch

VECTORS = Path(__file__).parents[1] / "vectors.json"


def test_vectors(library: Library, connect: Connect) -> None:
    canonical = library.function("canonical")
    vectors = json.loads(VECTORS.read_text(encoding="utf-8"))
    assert len(vectors) > 50
    for vector in vectors:
        given = vector["given"]
        if vector.get("error"):
            with pytest.raises(ValueError, match="malformed"):
                canonical(given)
        else:
            assert canonical(given) == vector["canonical"]
    valid = [vector for vector in vectors if not vector.get("error")]
    with Server(*[WRITTEN] * len(valid)) as server, connect(server.url) as ranch:
        for vector in valid:
            ranch.read(vector["given"])
    urls = [it.path.removeprefix("/api/v2/read/") for it in server.received]
    assert urls == [vector["url"] for vector in valid]


def test_names_are_literal(library: Library, connect: Connect) -> None:
    names = ("notes/a.md", "a*/", "1.2/", "v1.2", "%2A")
    assert list(map(library.function("literal"), names)) == [
        "notes/a.md",
        "./a*/",
        "./1.2/",
        "./v1.2",
        "./%2A",
    ]
    with Server(*[NO_PHEXTS] * 3) as server, connect(server.url) as ranch:
        assert not [it for pattern in ("./a*/", "/1.2.*", "/notes/") for it in ranch.list(pattern)]
    urls = [it.path.removeprefix("/api/v2/list/") for it in server.received]
    assert urls == [".%2Fa*/", "%2F1.2.*", "notes/"]


def test_no_path_leads_to_another_endpoint(ranch: Ranch) -> None:
    for path in ("../delete/notes", "a/../../x", "..", "", "/"):
        with pytest.raises(ValueError, match="malformed path"):
            ranch.read(path)
