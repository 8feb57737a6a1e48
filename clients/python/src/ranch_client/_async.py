"""The client with asynchronous calls."""

from __future__ import annotations

import inspect
from contextlib import asynccontextmanager
from typing import TYPE_CHECKING, Any, TypeVar, cast

import anyio
import httpx

from . import _keys, _operations
from ._events import SILENCE_MAX_S, Follower
from ._lock import Lease
from ._operations import Operations, Pages
from ._steps import Pause, Reply, Request, Steps

if TYPE_CHECKING:
    import builtins
    import ssl
    from collections.abc import AsyncIterator, Awaitable, Callable, Iterable
    from datetime import datetime

    from typing_extensions import Self

    from ._keys import Key, Role, Rule
    from ._lock import Lock
    from ._operations import At, Match, Order
    from ._ranges import OnProgress
    from ._types import Change, Difference, Entry, Hit, Op, Phext, Report, Result, Scroll, Version

T = TypeVar("T")


class AsyncRanch:
    """`Ranch` for asyncio and Trio, with the same arguments and methods."""

    def __init__(
        self,
        url: str | None = None,
        key: str | None = None,
        *,
        phext: str | None = None,
        patience: float = 30.0,
        timeout: float = 30.0,
        verify: ssl.SSLContext | bool = True,
    ) -> None:
        self._operations = Operations(phext, patience)
        self._http = httpx.AsyncClient(
            base_url=_operations.address(url),
            headers=_operations.headers(key),
            timeout=timeout,
            verify=verify,
        )

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def close(self) -> None:
        """Close all connections."""
        await self._http.aclose()

    async def read(
        self,
        path: str,
        *,
        phext: str | None = None,
        at: At | None = None,
        stale: bool = False,
    ) -> Scroll | None:
        """See `Ranch.read`."""
        return await self._run(self._operations.read(path, phext, at, stale=stale))

    async def write(
        self,
        path: str,
        text: str,
        *,
        phext: str | None = None,
        if_revision: int | None = None,
        ttl_s: int | None = None,
    ) -> int:
        """See `Ranch.write`."""
        return await self._run(self._operations.write(path, text, phext, if_revision, ttl_s))

    async def append(
        self, path: str, text: str, *, phext: str | None = None, ttl_s: int | None = None
    ) -> int:
        """See `Ranch.append`."""
        return await self._run(self._operations.append(path, text, phext, ttl_s))

    async def touch(
        self, path: str, ttl_s: int, *, phext: str | None = None, if_revision: int | None = None
    ) -> bool:
        """See `Ranch.touch`."""
        return await self._run(self._operations.touch(path, ttl_s, phext, if_revision))

    @asynccontextmanager
    async def lock(
        self, path: str, *, ttl_s: int = 15, wait_s: float | None = None, phext: str | None = None
    ) -> AsyncIterator[Lock]:
        """See `Ranch.lock`. A task renews the lock, so the block must not stall the event loop."""
        lease = Lease(self._operations, path, ttl_s, phext)
        lock = await self._run(lease.acquire(wait_s))
        failure: Exception | None = None

        async def keep() -> None:
            while pause := lease.pause():
                await anyio.sleep(pause)
                await self._run(lease.renew())

        try:
            async with anyio.create_task_group() as tasks:
                tasks.start_soon(keep)
                try:
                    yield lock
                except Exception as error:  # noqa: BLE001 (the task group would wrap it)
                    failure = error
                tasks.cancel_scope.cancel()
        finally:
            with anyio.CancelScope(shield=True):
                lost = await self._run(lease.release())
        if failure := failure or lost:
            raise failure

    async def edit(
        self,
        path: str,
        change: Callable[[str], str | Awaitable[str]],
        *,
        phext: str | None = None,
    ) -> int:
        """See `Ranch.edit`. `change` may be asynchronous."""
        return await self._run(self._operations.edit(path, change, phext))

    async def delete(
        self, path: str, *, phext: str | None = None, if_revision: int | None = None
    ) -> bool:
        """See `Ranch.delete`."""
        return await self._run(self._operations.delete(path, phext, if_revision))

    def list(
        self,
        pattern: str = "",
        *,
        phext: str | None = None,
        limit: int | None = None,
        after: str | None = None,
        at: At | None = None,
        deleted: bool = False,
    ) -> AsyncIterator[Entry]:
        """See `Ranch.list`."""
        return self._each(
            self._operations.list(pattern, phext, limit, after, at=at, deleted=deleted)
        )

    async def batch(
        self, ops: Iterable[Op], *, atomic: bool = True, at: At | None = None
    ) -> builtins.list[Result]:
        """See `Ranch.batch`."""
        return await self._run(self._operations.batch(ops, atomic=atomic, at=at))

    def search(
        self,
        query: str,
        *,
        regex: bool = False,
        case: bool = False,
        pattern: str | None = None,
        phext: str | None = None,
        order: Order = "rank",
        limit: int | None = 20,
        match: Match = "all",
        language: str | None = None,
        prefix: bool = False,
        field: str | None = None,
    ) -> AsyncIterator[Hit]:
        """See `Ranch.search`."""
        pages = self._operations.search(
            query,
            regex=regex,
            case=case,
            pattern=pattern,
            phext=phext,
            order=order,
            limit=limit,
            match=match,
            language=language,
            prefix=prefix,
            field=field,
        )
        return self._each(pages)

    async def watch(
        self,
        pattern: str | None = None,
        *,
        phext: str | None = None,
        since: int | str | None = None,
        texts: bool = False,
        every: bool = False,
        on_ready: Callable[[int], object] | None = None,
    ) -> AsyncIterator[Change]:
        """See `Ranch.watch`."""
        params = self._operations.watch_params(pattern, phext, since, texts=texts, every=every)
        follower = Follower(params, self._operations.patience, on_ready)
        while True:
            reply: Reply | None = None
            try:
                async with self._stream(follower.request()) as response:
                    if follower.is_open(response):
                        async for data in response.aiter_bytes():
                            for change in follower.receive(data):
                                yield change
                    else:
                        await response.aread()
                        reply = response
            except httpx.TransportError as error:
                reply = error
            await anyio.sleep(follower.pause(reply))

    def history(
        self, path: str, *, phext: str | None = None, limit: int | None = None
    ) -> AsyncIterator[Version]:
        """See `Ranch.history`."""
        return self._each(self._operations.history(path, phext, limit))

    async def restore(self, path: str, at: At, *, phext: str | None = None) -> int:
        """See `Ranch.restore`."""
        return await self._run(self._operations.restore(path, at, phext))

    async def move(
        self,
        source: str,
        target: str | None = None,
        *,
        phext: str | None = None,
        to_phext: str | None = None,
        overwrite: bool = False,
        dry_run: bool = False,
        on_progress: OnProgress = None,
    ) -> Report:
        """See `Ranch.move`."""
        return await self._run(
            self._operations.transfer(
                "move",
                source,
                target,
                phext=phext,
                to_phext=to_phext,
                overwrite=overwrite,
                dry_run=dry_run,
                on_progress=on_progress,
            )
        )

    async def copy(
        self,
        source: str,
        target: str | None = None,
        *,
        phext: str | None = None,
        to_phext: str | None = None,
        overwrite: bool = False,
        dry_run: bool = False,
        on_progress: OnProgress = None,
    ) -> Report:
        """See `Ranch.copy`."""
        return await self._run(
            self._operations.transfer(
                "copy",
                source,
                target,
                phext=phext,
                to_phext=to_phext,
                overwrite=overwrite,
                dry_run=dry_run,
                on_progress=on_progress,
            )
        )

    async def delete_all(
        self,
        pattern: str,
        *,
        phext: str | None = None,
        dry_run: bool = False,
        on_progress: OnProgress = None,
    ) -> Report:
        """See `Ranch.delete_all`."""
        return await self._run(
            self._operations.delete_all(pattern, phext, on_progress, dry_run=dry_run)
        )

    async def restore_all(
        self,
        pattern: str,
        at: At,
        *,
        phext: str | None = None,
        dry_run: bool = False,
        skip_lost: bool = False,
        on_progress: OnProgress = None,
    ) -> Report:
        """See `Ranch.restore_all`."""
        return await self._run(
            self._operations.restore_all(
                pattern, at, phext, on_progress, dry_run=dry_run, skip_lost=skip_lost
            )
        )

    async def erase_history(self, path: str, *, phext: str | None = None) -> int:
        """See `Ranch.erase_history`."""
        return await self._run(self._operations.erase_history(path, phext))

    def diff(
        self, pattern: str, at: At, until: At | None = None, *, phext: str | None = None
    ) -> AsyncIterator[Difference]:
        """See `Ranch.diff`."""
        return self._each(self._operations.diff(pattern, at, until, phext))

    def phexts(self) -> AsyncIterator[Phext]:
        """See `Ranch.phexts`."""
        return self._each(self._operations.phexts())

    async def add_key(
        self,
        tenant: str,
        *,
        role: Role = "rw",
        scope: Iterable[Rule] | None = None,
        label: str | None = None,
        expires_at: datetime | None = None,
    ) -> Key:
        """See `Ranch.add_key`."""
        steps = _keys.add(
            tenant,
            role=role,
            scope=scope,
            label=label,
            expires_at=expires_at,
            patience=self._operations.patience,
        )
        return await self._run(steps)

    async def keys(self, tenant: str) -> builtins.list[Key]:
        """See `Ranch.keys`."""
        return await self._run(_keys.list_all(tenant, self._operations.patience))

    async def revoke_key(self, tenant: str, key_id: str) -> bool:
        """See `Ranch.revoke_key`."""
        return await self._run(_keys.revoke(tenant, key_id, self._operations.patience))

    def _stream(self, request: Request) -> Any:
        timeout = httpx.Timeout(self._http.timeout.connect, read=SILENCE_MAX_S)
        return self._http.stream(
            request.method,
            request.path,
            params=request.params,
            headers=request.headers,
            timeout=timeout,
        )

    async def _send(self, request: Request) -> Reply:
        try:
            return await self._http.request(
                request.method,
                request.path,
                params=request.params,
                headers=request.headers,
                content=request.content,
            )
        except httpx.TransportError as error:
            return error

    async def _run(self, steps: Steps[T]) -> T:
        answer: Any = None
        while True:
            try:
                step = steps.send(answer)
            except StopIteration as end:
                return cast("T", end.value)
            if isinstance(step, Request):
                answer = await self._send(step)
            elif isinstance(step, Pause):
                await anyio.sleep(step.seconds)
            else:
                answer = step.function(step.text)
                if inspect.isawaitable(answer):
                    answer = await answer

    async def _each(self, pages: Pages[T]) -> AsyncIterator[T]:
        while not pages.is_complete:
            for item in await self._run(pages.fetch()):
                yield item
