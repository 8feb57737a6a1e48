"""Transfers of local files and streams skip what the other side has. See also clients/cases."""

from __future__ import annotations

import io
import os
import random
from datetime import datetime, timezone
from typing import TYPE_CHECKING

import pytest
from relays import start_relay
from server import Answer, Server

from ranch_client import AsyncRanch, ChangedError, Ranch, RanchError, _parts

if TYPE_CHECKING:
    from pathlib import Path

VIDEO = random.Random(1).randbytes(3 << 20)  # noqa: S311 (test data)
EDITED = VIDEO[:1_500_000] + b"a new line\n" + VIDEO[1_500_000:]
MTIME = datetime(2019, 5, 6, 7, 8, 9, 123_000, tzinfo=timezone.utc)


def noise(length: int) -> bytes:
    """Return the bytes of the generator in proto/src/parts.rs."""
    state, data = 1, bytearray()
    for _ in range(length):
        state = (state * 1_664_525 + 1_013_904_223) % 2**32
        data.append(state >> 24)
    return bytes(data)


def stop_in_the_middle(done: int, size: int) -> None:
    if done > size // 2:
        raise InterruptedError


@pytest.mark.parametrize("plain_searches", [0, 1000], ids=["NumPy", "plain"])
def test_positions_match_the_golden_ones(
    monkeypatch: pytest.MonkeyPatch, plain_searches: int
) -> None:
    monkeypatch.setattr(_parts, "_plain_searches", iter(range(plain_searches)))

    def lengths(data: bytes) -> list[int]:
        return [size for _, size, _ in _parts.match(io.BytesIO(data), 0, [])]

    assert lengths(noise(400_000)) == [84_832, 56_512, 47_292, 37_670, 127_552, 46_142]
    assert lengths(bytes(600_000)) == [262_144, 262_144, 75_712]
    assert _parts.last_cut(VIDEO) == sum(lengths(VIDEO)[:-1])


def test_both_searches_agree_at_the_edges_of_steps() -> None:
    plain, with_numpy = _parts._search, _parts._search_with_numpy  # noqa: SLF001
    cut = plain(VIDEO)
    assert cut
    for end in (*range(40), *range((16 << 10) - 2, (16 << 10) + 40)):
        data = (bytes(end) + VIDEO[:cut])[-end - 1 :]
        assert with_numpy(data) == plain(data)
    assert with_numpy(b"") is None


def test_only_what_the_other_side_lacks_is_transferred(phext: str, tmp_path: Path) -> None:
    file = tmp_path / "ride.mp4"
    with start_relay() as relay, Ranch(relay.url, phext=phext) as ranch:
        with pytest.raises(InterruptedError):
            ranch.upload("ride.mp4", VIDEO, on_progress=stop_in_the_middle)
        arrived: list[int] = []
        ranch.upload("ride.mp4", VIDEO, on_progress=lambda done, _: arrived.append(done))
        assert arrived[0] > len(VIDEO) // 2
        with pytest.raises(InterruptedError):
            ranch.download("ride.mp4", file, on_progress=stop_in_the_middle)
        assert not file.exists()
        relay.set("count")
        ranch.download("ride.mp4", file)
        assert file.read_bytes() == VIDEO
        assert relay.set("count") < len(VIDEO) * 0.6
        ranch.upload("ride.mp4", EDITED)
        ranch.download("ride.mp4", file)
        assert relay.set("none") < 1 << 20
    assert file.read_bytes() == EDITED
    assert list(tmp_path.iterdir()) == [file]


@pytest.mark.anyio
async def test_a_download_continues_through_a_move(ranch: Ranch, phext: str) -> None:
    def move(*_: int) -> None:
        if any(ranch.list("videos/")):
            ranch.move("videos/", "films/")

    async with AsyncRanch(phext=phext, verify=False) as other:
        await other.upload("videos/ride.mp4", io.BytesIO(VIDEO))
        await other.download("videos/ride.mp4", copy := io.BytesIO(), on_progress=move)
    assert copy.getvalue() == VIDEO


@pytest.mark.parametrize("data", [b"", b"#!/bin/sh\n", VIDEO], ids=["empty", "small", "large"])
def test_attributes_travel_with_a_file(ranch: Ranch, tmp_path: Path, data: bytes) -> None:
    file, copy = tmp_path / "run.sh", tmp_path / "copy.sh"
    file.write_bytes(data)
    file.chmod(0o700)
    os.utime(file, ns=(0, 1_557_126_489_123_000_000))
    ranch.upload("run.sh", file, if_revision=0)
    (listed,) = ranch.list()
    assert (listed.mtime, listed.executable) == (MTIME, True)
    downloaded = ranch.download("run.sh", copy)
    assert downloaded
    assert downloaded.hash == listed.hash is not None
    assert (copy.read_bytes(), copy.stat().st_mtime_ns) == (data, file.stat().st_mtime_ns)
    assert os.access(copy, os.X_OK)
    with pytest.raises(ChangedError):
        ranch.upload("run.sh", file, if_revision=0)
    assert ranch.download("missing", copy) is None


def test_a_file_that_changes_is_not_stored(ranch: Ranch, tmp_path: Path) -> None:
    def change(*_: int) -> None:
        with file.open("r+b") as opened:
            opened.write(b"changed")

    file = tmp_path / "ride.mp4"
    file.write_bytes(VIDEO)
    with pytest.raises(RanchError, match="has changed"):
        ranch.upload("ride.mp4", file, on_progress=change)
    assert not list(ranch.list())


def test_a_small_pipe_is_sent_in_one_request() -> None:
    written = Answer(200, b"Updated", {"X-Ranch-Revision": "7"})
    read_end, write_end = os.pipe()
    os.write(write_end, b"hay")
    os.close(write_end)
    with (
        Server(written) as server,
        Ranch(server.url) as ranch,
        os.fdopen(read_end, "rb") as pipe,
    ):
        assert ranch.upload("todo", pipe) == 7
    assert [request.body for request in server.received] == [b"hay"]
