"""What the client does not leave to the defaults of httpx: pools and CAs."""

from __future__ import annotations

import asyncio
import io
import pickle
import ssl
import threading
from contextlib import ExitStack
from typing import TYPE_CHECKING

import pytest
from server import NO_PHEXTS, Server, run_ranch

from ranch_client import AsyncRanch, Ranch, UnavailableError, _pools

if TYPE_CHECKING:
    from pathlib import Path
# More than httpx allows by default.
MANY = 110


@pytest.mark.anyio
async def test_asynchronous_watches_do_not_block_other_calls(phext: str) -> None:
    async with AsyncRanch(phext=phext, timeout=20, patience=0) as ranch:
        await ranch.write("a", "hay")
        watches = [ranch.watch(since=0) for _ in range(MANY)]
        await asyncio.gather(*map(anext, watches))
        changes = asyncio.gather(*map(anext, watches))
        await ranch.write("b", "oats")
        assert {change.path for change in await changes} == {"b"}


def test_waits_and_locks_need_no_free_connection(
    phext: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(_pools, "_CALLS_MAX", 1)
    with Ranch(phext=phext, timeout=5, patience=0) as ranch, ExitStack() as slow_call:
        with ranch.lock("lock"):
            pools = ranch._pools.get()  # noqa: SLF001
            pool = pools.pool(pools.routers.routes()[0], is_queued=True)
            slow_call.enter_context(pool.stream("GET", "watch"))
            assert ranch.wait("0" * 32) is None
        slow_call.close()
        assert ranch.read("lock") is None


@pytest.mark.anyio
async def test_silent_pipes_do_not_block_other_transfers(phext: str) -> None:
    class Silent(io.RawIOBase):
        def read(self, _: int = -1, /) -> bytes:
            ended.wait()
            raise InterruptedError

    ended = threading.Event()
    async with AsyncRanch(phext=phext) as ranch:
        # anyio has 40 threads.
        uploads = [ranch.upload("a", Silent()) for _ in range(45)]  # type: ignore[arg-type]
        waiting = asyncio.gather(*uploads, return_exceptions=True)
        try:
            assert await asyncio.wait_for(ranch.upload("b", b"hay"), 60)
        finally:
            ended.set()
            await waiting


def test_the_cas_of_the_system_are_trusted(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def load_system(context: ssl.SSLContext, *_: object) -> None:
        context.load_verify_locations(tmp_path / "ca.crt")

    run_ranch("certs", "init", "--dir", tmp_path)
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(tmp_path / "router.crt", tmp_path / "router.key")
    for name in ("SSL_CERT_FILE", "SSL_CERT_DIR", "RANCH_CA"):
        monkeypatch.delenv(name, raising=False)
    with Server(NO_PHEXTS, NO_PHEXTS, tls=tls) as server:
        with pytest.raises(UnavailableError, match="CERTIFICATE"):
            list(Ranch(server.url).phexts())
        with monkeypatch.context() as system:
            system.setattr(ssl.SSLContext, "load_default_certs", load_system)
            assert not list(Ranch(server.url).phexts())
        monkeypatch.setenv("RANCH_CA", str(tmp_path / "ca.crt"))
        pickled = pickle.dumps(Ranch(server.url))
        monkeypatch.delenv("RANCH_CA")
        assert not list(pickle.loads(pickled).phexts())  # noqa: S301
