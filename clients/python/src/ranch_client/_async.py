"""The client with asynchronous calls. After a change, run clients/generate_sync.py."""

from __future__ import annotations

from contextlib import asynccontextmanager, closing
from functools import partial
from typing import TYPE_CHECKING, Any, Literal, TypeVar, cast

import anyio
import httpx

from . import (
    _compression,
    _download,
    _export,
    _keys,
    _listings,
    _process,
    _ranges,
    _tenants,
    _upload,
)
from ._connection import connection
from ._errors import RanchError
from ._events import Follower, with_text
from ._lock import Lease
from ._monitor import Attempt
from ._operations import Operations
from ._pools import Pools, closed
from ._steps import UNCONNECTED, Pause, Reply, Request, Steps, Work, is_untrusted, verified
from ._types import Export, WriteFile

if TYPE_CHECKING:
    import builtins
    import ssl
    from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Sequence
    from datetime import datetime

    from typing_extensions import Self, Unpack

    from ._keys import Key, Role, Rule
    from ._link import OnBytes
    from ._lock import Lock
    from ._operations import At, Match, Order
    from ._pages import Paged
    from ._ranges import OnProgress
    from ._routers import Route
    from ._tenants import NewTenant, Tenant, TenantSettings, TenantStats
    from ._types import (
        Change,
        Child,
        Difference,
        Entry,
        ExportedFile,
        File,
        Hit,
        Meaning,
        Op,
        Operation,
        Phext,
        Report,
        Result,
        Scroll,
        Snapshot,
        Usage,
        Version,
    )

T = TypeVar("T")


class AsyncRanch:
    """A connection to a ranch with the key of a tenant. Tasks of asyncio or Trio may share it.

    `url` and `key` are `$RANCH_URL` and `$RANCH_KEY` by default. Without a key, the current context
    of `ranch login` applies. `context` names another one, which replaces the variables. `verify`
    decides which CAs are trusted: by default those in `$RANCH_CA`, the context or the system.

    `url` may be a list, or several URLs separated by commas. The client fails over among them, and
    among the addresses of each host name.

    Methods that are given no `phext` use that of the client. After a failure, a request is repeated
    for up to `patience` seconds while the server cannot be reached or asks to come back later; a
    write is still applied only once. `timeout` is the maximum time without a byte in either
    direction, in seconds.

    A change with the same `idempotency_key` applies only once, even if another process repeats it.
    For at least ten minutes, a repetition gets the first result. A refused change runs again.

    A client can be used after a `fork`, and can be pickled with its key. Each process then opens
    its own connections.
    """

    def __init__(
        self,
        url: str | Sequence[str] | None = None,
        key: str | None = None,
        *,
        context: str | None = None,
        phext: str | None = None,
        patience: float = 60.0,
        timeout: float = 60.0,
        verify: ssl.SSLContext | bool = True,
    ) -> None:
        self._operations = Operations(phext, patience)
        found = connection(url, key, context, verify=verify)
        self._pools: _process.PerProcess[Pools[httpx.AsyncClient]] = _process.PerProcess(
            partial(Pools, httpx.AsyncClient, found, timeout)
        )

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def close(self) -> None:
        """End the watches of this process without an error, and close its connections."""
        for pool in self._pools.get().retire():
            await pool.aclose()

    async def read(
        self,
        path: str,
        *,
        phext: str | None = None,
        at: At | None = None,
        stale: bool = False,
    ) -> Scroll | None:
        """Read a text; `None` if there is no scroll. A file is an error: use `read_file`.

        `at` reads it as it was at a revision or time. With `stale`, any replica may answer, which
        may lack the latest writes.
        """
        return await self._run(self._operations.read(path, phext, at, stale=stale))

    async def write(
        self,
        path: str,
        text: str,
        *,
        phext: str | None = None,
        if_revision: int | None = None,
        ttl_s: int | None = None,
        keep_ttl: bool = False,
        idempotency_key: str | None = None,
    ) -> int:
        """Replace a scroll and return its revision. An empty text deletes it.

        With `if_revision`, raises `ChangedError` unless the scroll has this revision; 0 requires
        that there is no scroll. With `ttl_s`, the scroll expires after so many seconds. With
        `keep_ttl`, it keeps its expiry.
        """
        steps = self._operations.write(
            path, text, phext, if_revision, ttl_s, keep_ttl=keep_ttl, key=idempotency_key
        )
        return await self._run(steps)

    async def merge(
        self,
        path: str,
        text: str,
        base: int,
        *,
        phext: str | None = None,
        idempotency_key: str | None = None,
    ) -> Scroll:
        """Write an edit of the revision `base`, merged with what others have written since.

        Returns the stored scroll, on which further edits must be based. The expiry stays. If the
        changes conflict, raises `ChangedError` and writes nothing.
        """
        return await self._run(self._operations.merge(path, text, base, phext, idempotency_key))

    async def read_file(
        self,
        path: str,
        *,
        phext: str | None = None,
        at: At | None = None,
        stale: bool = False,
    ) -> File | None:
        """Read the bytes of a file or a text. The arguments are those of `read`."""
        return await self._run(self._operations.read_file(path, phext, at, stale=stale))

    async def write_file(
        self,
        path: str,
        data: bytes,
        *,
        media_type: str | None = None,
        phext: str | None = None,
        if_revision: int | None = None,
        ttl_s: int | None = None,
        keep_ttl: bool = False,
        idempotency_key: str | None = None,
    ) -> int:
        """Store any bytes, even none, and return the revision.

        Without `media_type`, a valid text is stored as a text, and anything else as a file with
        the type of its extension. The other arguments are those of `write`.
        """
        op = WriteFile(path, data, phext, if_revision, ttl_s, keep_ttl, media_type)
        return await self._run(self._operations.write_file(op, idempotency_key))

    async def upload(
        self,
        path: str,
        source: _upload.Source,
        *,
        media_type: str | None = None,
        phext: str | None = None,
        if_revision: int | None = None,
        ttl_s: int | None = None,
        keep_ttl: bool = False,
        mtime: datetime | None = None,
        executable: bool | None = None,
        on_progress: OnBytes = None,
        idempotency_key: str | None = None,
    ) -> int:
        """Store a local file, a binary stream or bytes of any size, and return the revision.

        Sends only the parts that the scroll lacks. The same call continues an interrupted upload,
        also in another process. `mtime` and `executable` are those of a local file by default.
        Raises an error if the file changes meanwhile.
        `on_progress` gets the bytes that have arrived, and the size. The other arguments are those
        of `write_file`.
        """
        op = WriteFile(
            path, b"", phext, if_revision, ttl_s, keep_ttl, media_type, mtime, executable
        )
        return await self._run(
            _upload.upload(self._operations, op, source, on_progress, idempotency_key)
        )

    async def download(
        self,
        path: str,
        target: _download.Target,
        *,
        phext: str | None = None,
        at: At | None = None,
        on_progress: OnBytes = None,
    ) -> Entry | None:
        """Write a scroll to a local file or a binary stream; `None` if there is no scroll.

        A file is replaced once it is complete and verified, and gets the scroll's attributes. Only
        the parts that it lacks are fetched. The same call continues an interrupted download. A
        stream cannot be repaired: if its bytes were damaged, the error has the kind `damaged`.
        """
        steps = _download.download(
            self._operations, path, target, phext=phext, at=at, on_progress=on_progress
        )
        return await self._run(steps)

    async def append(
        self,
        path: str,
        text: str,
        *,
        phext: str | None = None,
        ttl_s: int | None = None,
        new_line: bool = False,
        idempotency_key: str | None = None,
    ) -> int:
        """Append to a scroll and return its revision. Creates the scroll if there is none.

        Without `ttl_s`, the scroll keeps its expiry. With `new_line`, a line break comes first,
        unless the scroll is empty or ends with one.
        """
        steps = self._operations.append(
            path, text, phext, ttl_s, new_line=new_line, key=idempotency_key
        )
        return await self._run(steps)

    async def touch(
        self,
        path: str,
        ttl_s: int,
        *,
        phext: str | None = None,
        if_revision: int | None = None,
        idempotency_key: str | None = None,
    ) -> bool:
        """Let a scroll expire in `ttl_s` seconds, or never with 0. Return whether there is one."""
        return await self._run(
            self._operations.touch(path, ttl_s, phext, if_revision, idempotency_key)
        )

    @asynccontextmanager
    async def lock(
        self, path: str, *, ttl_s: int = 15, wait_s: float | None = None, phext: str | None = None
    ) -> AsyncIterator[Lock]:
        """Hold a lock for a `with` block. It is the scroll at `path`, which a task renews.

        If this process ends or cannot renew the lock, the lock is free after `ttl_s` seconds.
        Raises `LockTimeoutError` if it is not free within `wait_s` seconds, and `LockLostError` at
        the end of a block that has lost it. A cancelled or interrupted call releases the lock.
        The block must not stall the event loop.
        """
        lease = Lease(self._operations, path, ttl_s, phext)
        run = partial(self._run, is_queued=False)
        try:
            await self._run(lease.acquire(wait_s))
            async with lease.async_hold(run) as lock:
                yield lock
        except RanchError:
            raise
        except BaseException:
            await lease.async_abandon(run)
            raise

    async def edit(
        self, path: str, change: Callable[[str], str | Awaitable[str]], *, phext: str | None = None
    ) -> int:
        """Change a scroll without losing the changes of others, and return its revision.

        Calls `change` with the current text, `""` if there is none, and writes what it returns. If
        the scroll was changed meanwhile, `change` is called again with the new text.
        `change` may be asynchronous.
        """
        return await self._run(self._operations.edit(path, change, phext))

    async def delete(
        self,
        path: str,
        *,
        phext: str | None = None,
        if_revision: int | None = None,
        idempotency_key: str | None = None,
    ) -> bool:
        """Delete a scroll. Return whether there was one."""
        return await self._run(self._operations.delete(path, phext, if_revision, idempotency_key))

    def list(
        self,
        pattern: str = "",
        *,
        phext: str | None = None,
        limit: int | None = None,
        after: str | None = None,
        at: At | None = None,
        deleted: bool = False,
        hashes: bool = False,
        texts: bool = False,
    ) -> AsyncIterator[Entry]:
        """List scrolls in order: `notes/` covers a folder, `1.5.*` a part of the coordinates.

        The list begins behind the path `after`, which need not have a scroll. `at` lists the
        scrolls as they were. `deleted` lists deleted scrolls with their last revisions, since `at`
        if given. `hashes` also computes the hashes that the server does not know yet. `texts` adds
        the `text` of each scroll that is not a file.
        """
        if deleted and texts:
            raise ValueError("deleted scrolls have no texts: use `read` with `at` instead")
        pages = self._operations.list(
            pattern, phext, limit, after, at=at, deleted=deleted, hashes=hashes
        )
        return self._each(_listings.WithTexts(self._operations, pages, phext) if texts else pages)

    async def list_folder(
        self, folder: str = "", *, phext: str | None = None, at: At | None = None
    ) -> builtins.list[Child]:
        """List one level: the scrolls and subfolders in a folder, or at the top of the phext.

        `folder` is a name, in which no character is a wildcard.
        """
        return await self._run(_listings.folder(self._operations, folder, phext, at))

    async def snapshot(
        self, pattern: str = "", *, phext: str | None = None, texts: bool = False
    ) -> Snapshot:
        """List scrolls at one `revision`. A watch `since` that revision misses no later change.

        If the history cannot keep what is replaced meanwhile, entries may be newer than the
        revision, and the watch repeats these changes. The arguments are those of `list`, but the
        phext cannot be `*`. As in any list of the past, entries may lack `ttl_s` and `hash`.
        """
        return await self._run(_listings.snapshot(self._operations, pattern, phext, texts=texts))

    async def export(
        self, pattern: str, *, phext: str | None = None, at: At | None = None
    ) -> Export[AsyncIterator[ExportedFile]]:
        """Read the texts and files of a folder or pattern at one revision, whatever changes.

        The phext `*` stands for all. `at` exports an earlier state. The result's `files` are
        fetched a few MiB at a time, and a larger one whole. They raise `GoneError` if the history
        has lost that revision meanwhile.
        """
        files = await self._run(_export.begin(self._operations, pattern, phext, at))
        return Export(files.revision, self._each(files))

    async def batch(
        self,
        ops: Iterable[Op],
        *,
        atomic: bool = True,
        at: At | None = None,
        files: bool = False,
        idempotency_key: str | None = None,
    ) -> builtins.list[Result]:
        """Carry out up to 10,000 operations in one request, with a result for each.

        With `atomic`, either all writes are applied or none: the error has the index of the
        operation that `failed`. Otherwise, each result says whether its operation succeeded. A
        batch of reads can read the scrolls as they were `at` a revision or time. Reading a file is
        an error without `files`.
        """
        steps = self._operations.batch(ops, atomic=atomic, at=at, files=files, key=idempotency_key)
        return await self._run(steps)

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
        titles: bool = False,
        meaning: bool = True,
        on_meaning: Callable[[Meaning], object] | None = None,
        min_similarity: float | None = None,
    ) -> AsyncIterator[Hit]:
        """Search the texts of one phext. With `*`, or if the client has none, search all.

        `query` consists of words, `"phrases"`, `-exclusions` and `beginnings*`, or is a regular
        expression with `regex`. Case and accents only count with `case`.

        With `match="any"`, `query` is plain text such as a question, and any form of any word
        matches. `"auto"` returns the results of `"all"` first, then those of `"any"`. With
        `prefix`, the last word may be incomplete. `field` names the only member of JSON objects
        that is searched. With `titles`, words may also be in the last part of the path. Files are
        only found by that part.

        If the tenant has embeddings, `"any"` and `"auto"` also rank by meaning, unless `meaning`
        is false. `on_meaning` is then called for each page, and tells whether the vectors lag.
        `min_similarity` omits less similar scrolls, and `order="similarity"` ignores words.
        """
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
            titles=titles,
            meaning=meaning,
            on_meaning=on_meaning,
            min_similarity=min_similarity,
        )
        return self._each(pages)

    def watch(
        self,
        pattern: str | None = None,
        *,
        phext: str | None = None,
        since: int | str | None = None,
        texts: bool = False,
        every: bool = False,
        on_ready: Callable[[int], object] | None = None,
    ) -> AsyncIterator[Change]:
        """Follow changes, from the first iteration on, or since a revision or a change's cursor.

        0 begins with all scrolls that there are; when they are complete, `on_ready` is called with
        the revision. The watch reconnects by itself. It delivers the latest change of each scroll,
        and all changes with `every`. Raises `GoneError` if changes since the revision may be
        missing: begin again with 0. Closing the client ends the watch.

        A watch covers the same phext as `read`. The phext `*` stands for all.
        """
        params = self._operations.watch_params(pattern, phext, since, texts=texts, every=every)
        self._pools.get().check_open()
        return self._follow(Follower(params, self._operations.patience, on_ready))

    def history(
        self, path: str, *, phext: str | None = None, limit: int | None = None
    ) -> AsyncIterator[Version]:
        """List the versions of a scroll, newest first, for `read` and `restore`."""
        return self._each(self._operations.history(path, phext, limit))

    async def restore(
        self, path: str, at: At, *, phext: str | None = None, idempotency_key: str | None = None
    ) -> int:
        """Write the version that a scroll had at a revision or time again. Return its revision."""
        return await self._run(self._operations.restore(path, at, phext, idempotency_key))

    async def move(
        self,
        source: str,
        target: str | None = None,
        *,
        phext: str | None = None,
        to_phext: str | None = None,
        overwrite: bool = False,
        update_links: bool = False,
        dry_run: bool = False,
        on_progress: OnProgress = None,
        idempotency_key: str | None = None,
    ) -> Report:
        """Move a scroll and all below it, a folder (`notes/`), or a prefix of coordinates (`2.1`).

        A `target` that ends with a slash is a folder to move into; `/` is a whole phext. Up to
        10,000 scrolls move atomically. With more, `on_progress` is called about every second.
        Without `overwrite`, an existing target is an error. A `dry_run` changes nothing.
        `update_links` also changes the Markdown links to the moved notes and in them.
        """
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
                key=idempotency_key,
                update_links=update_links,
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
        idempotency_key: str | None = None,
    ) -> Report:
        """Copy scrolls. The arguments are those of `move`, except for `update_links`."""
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
                key=idempotency_key,
            )
        )

    async def delete_all(
        self,
        pattern: str,
        *,
        phext: str | None = None,
        erase: bool = False,
        dry_run: bool = False,
        on_progress: OnProgress = None,
        idempotency_key: str | None = None,
    ) -> Report:
        """Delete all scrolls that `list` shows for a pattern; `*` is the whole phext.

        `erase` also erases the pattern's history, so nothing can be restored. `erasure` of the
        result then names the copies that stay.
        """
        return await self._run(
            self._operations.delete_all(
                pattern, phext, on_progress, dry_run=dry_run, key=idempotency_key, erase=erase
            )
        )

    async def restore_all(
        self,
        pattern: str,
        at: At,
        *,
        phext: str | None = None,
        dry_run: bool = False,
        skip_lost: bool = False,
        until: At | None = None,
        operation: bool = False,
        by: str | None = None,
        on_progress: OnProgress = None,
        idempotency_key: str | None = None,
    ) -> Report:
        """Put the scrolls of a pattern back as they were, and delete those created since then.

        The phext `*` stands for all phexts. Raises `GoneError` if the history lacks some of them;
        `skip_lost` leaves out those whose text was erased or too large to keep. With `until`, only
        the changes up to that moment are undone. With `operation`, only those of the operation
        whose `undo_at` is `at`. With `by`, only those of the key with this id or label.
        """
        return await self._run(
            self._operations.restore_all(
                pattern,
                at,
                phext,
                on_progress,
                dry_run=dry_run,
                skip_lost=skip_lost,
                until=until,
                operation=operation,
                by=by,
                key=idempotency_key,
            )
        )

    async def operations(self) -> builtins.list[Operation]:
        """List the moves, copies, deletions, restores and erasures that are running."""
        return await self._run(_ranges.running(self._operations.patience))

    async def wait(self, operation_id: str, *, timeout_s: float | None = None) -> Operation | None:
        """Wait until an operation has ended, or for `timeout_s`; `None` if it is unknown."""
        steps = _ranges.wait(operation_id, timeout_s, self._operations.patience)
        return await self._run(steps, is_queued=False)

    async def cancel(self, operation_id: str) -> Operation | None:
        """End an operation after its current step; `None` if it is unknown."""
        return await self._run(_ranges.cancel(operation_id, self._operations.patience))

    async def erase_versions(
        self,
        path: str,
        *,
        phext: str | None = None,
        recursive: bool | None = None,
        idempotency_key: str | None = None,
    ) -> Report:
        """Erase the earlier versions of a scroll permanently, also under its other names.

        `erasure` of the result names these addresses, and the copies that stay.

        With `recursive=True`, `path` is a folder or pattern as for `delete_all`, and its deleted
        scrolls are erased too. Otherwise, a folder is an error. If a scroll and a folder share a
        name, `recursive=False` names the scroll.
        """
        steps = self._operations.erase_versions(
            path, phext, recursive=recursive, key=idempotency_key
        )
        return await self._run(steps)

    async def erase_history(
        self,
        path: str,
        *,
        phext: str | None = None,
        recursive: bool | None = None,
        idempotency_key: str | None = None,
    ) -> int:
        """Erase as `erase_versions` does, and return only the number of versions."""
        report = await self.erase_versions(
            path, phext=phext, recursive=recursive, idempotency_key=idempotency_key
        )
        return report.scrolls

    def diff(
        self,
        pattern: str,
        at: At,
        until: At | None = None,
        *,
        phext: str | None = None,
        by: str | None = None,
    ) -> AsyncIterator[Difference]:
        """List the scrolls whose texts differ between `at` and `until`, which is now by default.

        With `by`, only the changes of the key with this id or label count.
        """
        return self._each(self._operations.diff(pattern, at, until, phext, by))

    def phexts(self) -> AsyncIterator[Phext]:
        """List the phexts of the tenant."""
        return self._each(self._operations.phexts())

    async def usage(self) -> Usage:
        """Return the storage of the tenant, and how far back its history is complete."""
        return await self._run(self._operations.usage())

    async def add_tenant(
        self, tenant: str, *, idempotency_key: str | None = None, **settings: Unpack[TenantSettings]
    ) -> NewTenant:
        """Create a tenant with a key. This and the other calls for tenants need an admin key."""
        patience = self._operations.patience
        return await self._run(_tenants.add(tenant, settings, idempotency_key, patience))

    async def tenant(self, tenant: str) -> Tenant | None:
        """Return a tenant's status and settings; `None` if there is no such tenant."""
        return await self._run(_tenants.find(tenant, self._operations.patience))

    async def tenants(self) -> builtins.list[Tenant]:
        """List all tenants."""
        return await self._run(_tenants.list_all(self._operations.patience))

    async def tenant_stats(self, tenant: str) -> TenantStats:
        """Return a tenant's storage and calls."""
        return await self._run(_tenants.stats(tenant, self._operations.patience))

    async def set_tenant(
        self,
        tenant: str,
        *,
        force: bool = False,
        idempotency_key: str | None = None,
        **settings: Unpack[TenantSettings],
    ) -> Tenant:
        """Change only the given settings. `None` removes a limit, or restores the default.

        A quota that has no room for the tenant's earlier versions needs `force`.
        """
        key, patience = idempotency_key, self._operations.patience
        return await self._run(_tenants.change(tenant, {**settings}, key, patience, force=force))

    async def disable_tenant(self, tenant: str, *, idempotency_key: str | None = None) -> Tenant:
        """Refuse all of a tenant's keys. Its data and keys stay."""
        key, patience = idempotency_key, self._operations.patience
        return await self._run(_tenants.change(tenant, {"enabled": False}, key, patience))

    async def enable_tenant(self, tenant: str, *, idempotency_key: str | None = None) -> Tenant:
        """Let a disabled tenant's keys work again."""
        key, patience = idempotency_key, self._operations.patience
        return await self._run(_tenants.change(tenant, {"enabled": True}, key, patience))

    async def purge_tenant(
        self, tenant: str, *, force: bool = False, idempotency_key: str | None = None
    ) -> bool:
        """Delete a tenant and all its data permanently. Return whether there was one.

        The call returns when the id is free again. If the tenant's last archive has failed or is
        outdated, the purge needs `force`.
        """
        patience = self._operations.patience
        return await self._run(_tenants.purge(tenant, idempotency_key, patience, force=force))

    async def add_key(
        self,
        tenant: str,
        *,
        role: Role = "rw",
        scope: Iterable[Rule] | None = None,
        label: str | None = None,
        expires_at: datetime | None = None,
        erases_history: bool | None = None,
        manages_keys: bool | None = None,
        idempotency_key: str | None = None,
    ) -> Key:
        """Create a key of a tenant. The client needs an admin key.

        With `scope`, the key may only do what these rules allow. Without `erases_history`, its
        changes can always be undone. With `manages_keys`, it may create child keys. By default,
        only an `rw` key without a scope has these two rights.
        """
        steps = _keys.add(
            _keys.of_tenant(tenant),
            role=role,
            scope=scope,
            label=label,
            expires_at=expires_at,
            erases_history=erases_history,
            manages_keys=manages_keys,
            idempotency_key=idempotency_key,
            patience=self._operations.patience,
        )
        return await self._run(steps)

    async def keys(self, tenant: str) -> builtins.list[Key]:
        """List the keys of a tenant. The client needs an admin key."""
        return await self._run(_keys.list_all(_keys.of_tenant(tenant), self._operations.patience))

    async def revoke_key(
        self, tenant: str, key_id: str, *, idempotency_key: str | None = None
    ) -> bool:
        """Revoke a key, and return whether the tenant had it. The client needs an admin key."""
        path, patience = _keys.of_tenant(tenant), self._operations.patience
        return await self._run(_keys.revoke(path, key_id, idempotency_key, patience))

    async def add_child_key(
        self,
        label: str,
        *,
        role: Literal["rw", "ro"] = "rw",
        scope: Iterable[Rule] | None = None,
        expires_at: datetime | None = None,
        erases_history: bool = False,
        manages_keys: bool = False,
        idempotency_key: str | None = None,
    ) -> Key:
        """Create a key with at most the access and lifetime of the client's key.

        It needs no admin key. The arguments are those of `add_key`. As in `search`, a rule without
        a phext covers the client's, and all if the client has none.
        """
        if scope is not None:
            scope = [_keys.in_phext(rule, self._operations.phext) for rule in scope]
        steps = _keys.add(
            _keys.CHILDREN,
            role=role,
            scope=scope,
            label=label,
            expires_at=expires_at,
            erases_history=erases_history,
            manages_keys=manages_keys,
            idempotency_key=idempotency_key,
            patience=self._operations.patience,
        )
        return await self._run(steps)

    async def child_keys(self) -> builtins.list[Key]:
        """List the descendants of the client's key."""
        return await self._run(_keys.list_all(_keys.CHILDREN, self._operations.patience))

    async def revoke_child_key(self, key_id: str, *, idempotency_key: str | None = None) -> bool:
        """Revoke a descendant of the client's key, and its own. Return whether there was one."""
        patience = self._operations.patience
        return await self._run(_keys.revoke(_keys.CHILDREN, key_id, idempotency_key, patience))

    async def _follow(self, follower: Follower) -> AsyncIterator[Change]:  # noqa: C901, PLR0912
        connect = partial(self._open, follower.build, is_queued=False)
        while not (watches := self._pools.get().watches).have_ended:
            reply: Reply | None = None
            process = _process.current()
            try:
                if not (opened := await watches.async_open(connect)):
                    return
                attempt, response = opened
                pieces = response.aiter_bytes()
                try:
                    with watches.reading(response):
                        if follower.is_open(response):
                            async for data in pieces:
                                for change in follower.receive(data):
                                    if whole := await self._completed(follower, change):
                                        yield whole
                                    if self._pools.get().watches.have_ended:
                                        return
                                # After a fork, the child must not read the parent's stream.
                                if process != _process.current():
                                    break
                        else:
                            await response.aread()
                            reply = response
                except httpx.RequestError as error:
                    reply = error
                finally:
                    self._pools.get().monitor.end(attempt, reply)
                    if process == _process.current():
                        await response.aclose()
                    else:
                        _process.abandon(response, pieces)
            except httpx.RequestError as error:
                reply = error
            if not (watches := self._pools.get().watches).have_ended:
                await watches.async_pause(follower.pause(reply))

    async def _completed(self, follower: Follower, change: Change) -> Change | None:
        """Add a text that the event lacks. Return `None` if the client is closed meanwhile."""
        if not follower.lacks_text(change):
            return change
        try:
            return await self._run(with_text(self._operations, change), is_queued=False)
        except RuntimeError:
            if not self._pools.get().watches.have_ended:
                raise
        return None

    async def _open(
        self, build: Callable[[httpx.AsyncClient], httpx.Request], *, is_queued: bool
    ) -> tuple[Attempt, httpx.Response]:
        """Send a request over the first route that connects. The caller ends the attempt."""
        pools = self._pools.get()
        if pools.routers.must_resolve():
            await Work(pools.routers.resolve, may_block=True).async_run()
        errors: dict[Route, httpx.RequestError] = {}
        while route := pools.routers.untried(errors):
            http = pools.pool(route, is_queued=is_queued)
            attempt = Attempt(route, build(http))
            attempt.request.extensions.update(route.extensions, trace=attempt.async_trace)
            pools.monitor.begin(attempt)
            try:
                attempt.response = await http.send(attempt.request, stream=True)
            except httpx.RequestError as error:
                errors[route] = error
                if not isinstance(error, UNCONNECTED):
                    raise
            else:
                route.has_answered = True
                pools.accepts_gzip = attempt.response.headers.get("Accept-Encoding") == "gzip"
                return attempt, attempt.response
            finally:
                if not attempt.response:
                    pools.monitor.end(attempt, errors.get(route))
        # One bad certificate must not end the wait for a router that has worked before.
        # Among equals, report a proxy: the user may not know that there is one.
        raise errors[
            max(errors, key=lambda it: (it.has_answered, is_untrusted(errors[it]), bool(it.proxy)))
        ]

    async def _open_held(self, request: Request) -> tuple[Attempt, httpx.Response]:
        """Send a long poll. As with a watch, it blocks no other call, and `close` ends it."""
        connect = partial(self._open, request.build, is_queued=False)
        if opened := await self._pools.get().watches.async_open(connect):
            return opened
        raise closed()

    async def _send(self, request: Request, *, is_queued: bool) -> Reply:
        if self._pools.get().accepts_gzip and _compression.is_eligible(request):
            sent = await Work(partial(_compression.compressed, request)).async_run()
            reply = await self._exchange(sent, is_queued=is_queued)
            status = reply.status_code if isinstance(reply, httpx.Response) else 0
            if not (sent.packed and status in _compression.REFUSALS):
                return reply
        return await self._exchange(request, is_queued=is_queued)

    async def _exchange(self, request: Request, *, is_queued: bool) -> Reply:
        try:
            if request.hold_s:
                attempt, response = await self._open_held(request)
            else:
                attempt, response = await self._open(request.build, is_queued=is_queued)
        except httpx.RequestError as error:
            return error
        reply: Reply | None = None
        try:
            await response.aread()
            reply = verified(response)
        except httpx.RequestError as error:
            reply = error
        finally:
            self._pools.get().monitor.end(attempt, reply)
            await response.aclose()
        return reply

    async def _run(self, steps: Steps[T], *, is_queued: bool = True) -> T:
        answer: Any = None
        # After a failure or a cancellation, the steps must close their files at once.
        with closing(steps):
            while True:
                try:
                    step = steps.send(answer)
                except StopIteration as end:
                    return cast("T", end.value)
                if isinstance(step, Request):
                    answer = await self._send(step, is_queued=is_queued)
                elif isinstance(step, Pause):
                    await anyio.sleep(step.seconds)
                else:
                    answer = await step.async_run()

    async def _each(self, pages: Paged[T]) -> AsyncIterator[T]:
        while not pages.is_complete:
            for item in await self._run(pages.fetch()):
                yield item
