"""Paths are read as the server reads them. It is tested with the same examples."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from ranch_client import canonical, literal
from ranch_client._paths import encode

VECTORS = Path(__file__).parents[2] / "vectors.json"


def test_vectors() -> None:
    vectors = json.loads(VECTORS.read_text(encoding="utf-8"))
    assert len(vectors) > 50
    for vector in vectors:
        given = vector["given"]
        if vector.get("error"):
            with pytest.raises(ValueError, match="malformed"):
                canonical(given)
        else:
            assert (canonical(given), encode(given)) == (vector["canonical"], vector["url"])


def test_names_are_literal() -> None:
    names = ("notes/a.md", "a*/", "1.2/", "v1.2", "%2A")
    assert list(map(literal, names)) == ["notes/a.md", "./a*/", "./1.2/", "./v1.2", "./%2A"]
    assert (encode("./a*/"), encode("/1.2.*"), encode("/notes/")) == (
        ".%2Fa*/",
        "%2F1.2.*",
        "notes/",
    )


def test_no_path_leads_to_another_endpoint() -> None:
    for path in ("../delete/notes", "a/../../x", "..", "", "/"):
        with pytest.raises(ValueError, match="malformed path"):
            encode(path)
