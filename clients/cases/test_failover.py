"""A client with several routers leaves one that has failed (R23). See also cases.toml."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from server import SILENT, Server, events, json_answer

if TYPE_CHECKING:
    from libraries import Connect

NOT_SERVING = json_answer({"status": "not serving"}, 503)
# No test waits this long.
NEVER_S = 3600


def test_a_watch_moves_on(connect: Connect) -> None:
    change = {"revision": 7, "op": "write", "p": "p", "coordinate": "a", "bytes": 3}
    stream = events(("change", {**change, "modified": "2026-01-02T03:04:05Z"}))
    with Server(SILENT, health=NOT_SERVING) as bad, Server(stream) as good:
        ranch = connect(f"{bad.url}, {good.url}", "oats", timeout=NEVER_S)
        assert next(ranch.watch(since=6)).path == "a"
    assert good.received[0].params["from"] == "6"


@pytest.mark.parametrize("url", ["https://a.test,b.test", []])
def test_each_url_in_a_list_needs_its_scheme(connect: Connect, url: object) -> None:
    with pytest.raises(ValueError, match="begin it with"):
        connect(url, "oats")
