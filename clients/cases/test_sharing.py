"""Merges, and the changes of one key."""

from __future__ import annotations

import pytest

from ranch_client import ChangedError, Ranch, RanchError


def test_an_edit_is_merged_or_changes_nothing(ranch: Ranch) -> None:
    base = ranch.merge("a.md", "hay\n", 0).revision
    ranch.append("a.md", "oats\n")
    merged = ranch.merge("a.md", "Hay\n", base)
    assert merged.text == "Hay\noats\n"
    with pytest.raises(ChangedError):
        ranch.merge("a.md", "straw\n", base)
    assert ranch.read("a.md") == merged


def test_an_undo_by_key_lists_what_it_keeps(ranch: Ranch) -> None:
    first, until = ranch.write("a", "hay"), ranch.write("b", "hay")
    ranch.write("b", "oats")
    by = next(ranch.history("a")).key_id
    with pytest.raises(RanchError, match="label"):
        ranch.restore_all("*", first - 1, by="")
    assert [it.kept for it in ranch.diff("*", first - 1, until, by=by)] == [None, "changed-later"]
    report = ranch.restore_all("*", first - 1, until=until, by=by)
    assert (report.deleted, [it.path for it in report.kept]) == (1, ["b"])
