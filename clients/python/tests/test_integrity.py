"""No transfer of a local file succeeds with damaged or mixed bytes. See also clients/cases."""

from __future__ import annotations

import io
from typing import TYPE_CHECKING

import pytest
from relays import start_relay
from test_transfers import VIDEO, stop_in_the_middle

from ranch_client import Ranch, RanchError

if TYPE_CHECKING:
    from pathlib import Path

# The relay changes a bit of this text. It is repeated, because the relay reads in pieces.
MARK = "QQQQ"
SMALL = MARK.encode() * 3
LARGE = VIDEO[:2_000_000] + SMALL + VIDEO[2_000_000:]
OTHER = VIDEO[::-1]


def stored(ranch: Ranch, path: str = "a.bin") -> bytes | None:
    file = ranch.read_file(path)
    return file.data if file else None


def test_an_upload_that_has_ended_on_the_server_starts_over(ranch: Ranch) -> None:
    arrived: list[int] = []

    def overtake_once(done: int, _size: int) -> None:
        if done and not any(arrived):
            ranch.upload("a.bin", LARGE)
        arrived.append(done)

    ranch.upload("a.bin", LARGE, on_progress=overtake_once)
    assert stored(ranch) == LARGE
    assert len(list(ranch.history("a.bin"))) == 2


@pytest.mark.parametrize("kind", ["small", "large", "appended"])
def test_a_damaged_download_is_repaired_or_fails(phext: str, tmp_path: Path, kind: str) -> None:
    file = tmp_path / "a.bin"
    data = {"small": SMALL, "large": LARGE, "appended": b"hay\n" * (1 << 20) + SMALL}[kind]
    with start_relay() as relay, Ranch(relay.url, phext=phext) as ranch:
        ranch.upload("a.bin", data.removesuffix(SMALL) if kind == "appended" else data)
        if kind == "appended":
            ranch.append("a.bin", SMALL.decode())
        relay.set(f"flip-response={MARK}")
        entry = ranch.download("a.bin", file)
        assert entry
        assert (entry.hash is None) == (kind == "appended")
        assert file.read_bytes() == data
        assert relay.set(f"flip-response={MARK}") > 1
        stream = io.BytesIO()
        with pytest.raises(RanchError) as raised:
            ranch.download("a.bin", stream)
    assert raised.value.kind == "damaged"
    assert stream.tell() < len(data)
    assert list(tmp_path.iterdir()) == [file]


def test_the_bytes_of_a_disturbed_attempt_are_not_stored(ranch: Ranch, tmp_path: Path) -> None:
    def disturb(done: int, size: int) -> None:
        if done:
            file.write_bytes(OTHER)
        stop_in_the_middle(done, size)

    file = tmp_path / "a.bin"
    file.write_bytes(VIDEO)
    with pytest.raises(InterruptedError):
        ranch.upload("a.bin", file, on_progress=disturb)
    file.write_bytes(VIDEO)
    ranch.upload("a.bin", file)
    assert stored(ranch) == VIDEO


def test_a_file_that_is_changed_and_changed_back_is_not_mixed(ranch: Ranch, tmp_path: Path) -> None:
    def disturb(done: int, _: int) -> None:
        if done and versions:
            file.write_bytes(versions.pop())

    file, versions = tmp_path / "a.bin", [VIDEO, OTHER]
    file.write_bytes(VIDEO)
    ranch.upload("a.bin", file, on_progress=disturb)
    assert stored(ranch) == VIDEO


def test_a_small_file_that_changes_while_it_is_read_is_not_stored(ranch: Ranch) -> None:
    class Changing(io.BytesIO):
        def read(self, size: int | None = -1, /) -> bytes:
            data = super().read(size)
            self.getbuffer()[0] += 1
            return data

    with pytest.raises(RanchError, match="has changed"):
        ranch.upload("a.bin", Changing(b"hay"))
    assert stored(ranch) is None


def test_equal_uploads_at_the_same_time_all_succeed(ranch: Ranch) -> None:
    def overtake(done: int, size: int) -> None:
        if done == size and not stored(ranch):
            ranch.upload("a.bin", VIDEO)

    ranch.upload("a.bin", VIDEO, on_progress=overtake)
    assert stored(ranch) == VIDEO


def test_two_downloads_to_one_file_do_not_mix(ranch: Ranch, tmp_path: Path) -> None:
    def overtake(*_: int) -> None:
        if not file.exists():
            ranch.upload("a.bin", OTHER)
            with pytest.raises(InterruptedError):
                ranch.download("a.bin", file, on_progress=stop_in_the_middle)
            ranch.download("a.bin", file)
            assert file.read_bytes() == OTHER

    file = tmp_path / "a.bin"
    ranch.upload("a.bin", VIDEO)
    ranch.download("a.bin", file, on_progress=overtake)
    assert file.read_bytes() == VIDEO
    assert list(tmp_path.iterdir()) == [file]


def test_a_download_resumes_with_another_version(ranch: Ranch, tmp_path: Path) -> None:
    file = tmp_path / "a.bin"
    ranch.upload("a.bin", VIDEO)
    for data in (OTHER, VIDEO[:1_000_000], SMALL):
        with pytest.raises(InterruptedError):
            ranch.download("a.bin", file, on_progress=stop_in_the_middle)
        ranch.upload("a.bin", data)
        ranch.download("a.bin", file)
        assert file.read_bytes() == data
        file.unlink()


def test_a_stream_that_takes_few_bytes_at_a_time_gets_all(ranch: Ranch) -> None:
    class Narrow(io.RawIOBase):
        def write(self, data: object, /) -> int:
            assert isinstance(data, bytes)
            return received.write(data[:5])

    received = io.BytesIO()
    ranch.upload("a.bin", SMALL)
    ranch.download("a.bin", Narrow())  # type: ignore[arg-type]
    assert received.getvalue() == SMALL
