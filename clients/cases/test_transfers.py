"""Uploads and downloads continue after interruptions, and never succeed with damaged bytes."""

from __future__ import annotations

import io
import random
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime, timedelta, timezone
from functools import partial
from typing import TYPE_CHECKING

import pytest
from relays import start_relay

from ranch_client import Ranch, Read, Write

if TYPE_CHECKING:
    from collections.abc import Callable

    from libraries import Connect

VIDEO = random.Random(1).randbytes(3 << 20)  # noqa: S311 (test data)
# The relay changes a bit of this text. It is repeated, because the relay reads in pieces.
MARK = "QQQQ"
SMALL = MARK.encode() * 3
LARGE = VIDEO[:2_000_000] + SMALL + VIDEO[2_000_000:]
SIZES = pytest.mark.parametrize("data", [SMALL, LARGE], ids=["small", "large"])


def stored(ranch: Ranch, path: str = "a.bin") -> bytes | None:
    file = ranch.read_file(path)
    return file.data if file else None


def test_damaged_writes_and_reads_are_repeated(connect: Connect, phext: str) -> None:
    text = SMALL.decode()
    with start_relay() as relay, connect(relay.url, phext=phext) as ranch:
        writes: tuple[Callable[[], object], ...] = (
            partial(ranch.write, "a", text),
            partial(ranch.write_file, "a", SMALL),
            partial(ranch.batch, [Write("a", text)]),
        )
        for write in writes:
            relay.set(f"flip={MARK}")
            write()
            assert relay.set("none") > 1
            assert stored(ranch, "a") == SMALL
        reads: tuple[Callable[[], object], ...] = (
            lambda: str(ranch.read("a")),
            lambda: str(stored(ranch, "a") or b"", "utf-8"),
            lambda: ranch.batch([Read("a")])[0].text,
        )
        for read in reads:
            relay.set(f"flip-response={MARK}")
            assert read() == text
            assert relay.set("none") > 1


@SIZES
def test_a_damaged_upload_is_sent_again(
    connect: Connect, ranch: Ranch, phext: str, data: bytes
) -> None:
    with start_relay() as relay:
        relay.set(f"flip={MARK}")
        connect(relay.url, phext=phext).upload("a.bin", data)
        assert relay.set("none") > 1
    assert stored(ranch) == data
    assert len(list(ranch.history("a.bin"))) == 1


def test_equal_uploads_at_the_same_time_all_succeed(ranch: Ranch) -> None:
    with ThreadPoolExecutor() as pool:
        assert len(set(pool.map(ranch.upload, ["a.bin"] * 4, [LARGE] * 4))) == 4
    assert stored(ranch) == LARGE


@pytest.mark.parametrize("rule", ["break-after=700000", "body-limit=400000", "count"])
def test_transfers_pass_a_bad_link_and_a_move(
    other: Ranch, connect: Connect, phext: str, rule: str
) -> None:
    def move(*_: int) -> None:
        if any(other.list("videos/")):
            other.move("videos/", "films/")

    with start_relay() as relay, connect(relay.url, phext=phext) as ranch:
        relay.set(rule)
        ranch.upload("videos/ride.mp4", VIDEO)
        ranch.download("videos/ride.mp4", copy := io.BytesIO(), on_progress=move)
        assert relay.set("none") > 0
    assert (copy.getvalue(), [it.path for it in other.list()]) == (VIDEO, ["films/ride.mp4"])


@pytest.mark.parametrize("mtime_ms", [1_557_126_489_123, -1000])
def test_batches_carry_attributes_and_appends_begin_lines(ranch: Ranch, mtime_ms: int) -> None:
    mtime = datetime.fromtimestamp(0, timezone.utc) + timedelta(milliseconds=mtime_ms)
    ranch.batch([Write("todo", "hay", mtime=mtime, executable=True)])
    (read,) = ranch.batch([Read("todo")])
    assert (read.mtime, read.executable) == (mtime, True)
    ranch.append("todo", "oats\n", new_line=True)
    ranch.append("todo", "bran", new_line=True)
    assert str(ranch.read("todo")) == "hay\noats\nbran"
