"""Claude's memory tool for Anthropic's SDK: `pip install ranch-client[claude]`."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

from anthropic.lib.tools import BetaAbstractMemoryTool, BetaAsyncAbstractMemoryTool, ToolError

from .memory_files import CommandError, MemoryFiles

if TYPE_CHECKING:
    from anthropic.types.beta import (
        BetaCacheControlEphemeralParam,
        BetaMemoryTool20250818Command,
        BetaMemoryTool20250818CreateCommand,
        BetaMemoryTool20250818DeleteCommand,
        BetaMemoryTool20250818InsertCommand,
        BetaMemoryTool20250818RenameCommand,
        BetaMemoryTool20250818StrReplaceCommand,
        BetaMemoryTool20250818ViewCommand,
    )

    from ._sync import Ranch


def _run(files: MemoryFiles, command: BetaMemoryTool20250818Command) -> str:
    try:
        return files.run(command.to_dict())
    except CommandError as error:
        raise ToolError(str(error)) from error


def _clear(files: MemoryFiles) -> str:
    try:
        return files.clear()
    except CommandError as error:
        raise ToolError(str(error)) from error


class MemoryTool(BetaAbstractMemoryTool):
    """A memory for `client.beta.messages.tool_runner(tools=[MemoryTool(ranch)], …)`."""

    def __init__(
        self,
        ranch: Ranch,
        *,
        folder: str = "memories",
        phext: str | None = None,
        cache_control: BetaCacheControlEphemeralParam | None = None,
    ) -> None:
        super().__init__(cache_control=cache_control)
        self._files = MemoryFiles(ranch, folder=folder, phext=phext)

    def view(self, command: BetaMemoryTool20250818ViewCommand) -> str:
        """See `MemoryFiles.view`."""
        return _run(self._files, command)

    def create(self, command: BetaMemoryTool20250818CreateCommand) -> str:
        """See `MemoryFiles.create`."""
        return _run(self._files, command)

    def str_replace(self, command: BetaMemoryTool20250818StrReplaceCommand) -> str:
        """See `MemoryFiles.str_replace`."""
        return _run(self._files, command)

    def insert(self, command: BetaMemoryTool20250818InsertCommand) -> str:
        """See `MemoryFiles.insert`."""
        return _run(self._files, command)

    def delete(self, command: BetaMemoryTool20250818DeleteCommand) -> str:
        """See `MemoryFiles.delete`."""
        return _run(self._files, command)

    def rename(self, command: BetaMemoryTool20250818RenameCommand) -> str:
        """See `MemoryFiles.rename`."""
        return _run(self._files, command)

    def clear_all_memory(self) -> str:
        """See `MemoryFiles.clear`."""
        return _clear(self._files)


class AsyncMemoryTool(BetaAsyncAbstractMemoryTool):
    """`MemoryTool` for `AsyncAnthropic`. Commands run in threads, so it takes a `Ranch`, too."""

    def __init__(
        self,
        ranch: Ranch,
        *,
        folder: str = "memories",
        phext: str | None = None,
        cache_control: BetaCacheControlEphemeralParam | None = None,
    ) -> None:
        super().__init__(cache_control=cache_control)
        self._files = MemoryFiles(ranch, folder=folder, phext=phext)

    async def view(self, command: BetaMemoryTool20250818ViewCommand) -> str:
        """See `MemoryFiles.view`."""
        return await asyncio.to_thread(_run, self._files, command)

    async def create(self, command: BetaMemoryTool20250818CreateCommand) -> str:
        """See `MemoryFiles.create`."""
        return await asyncio.to_thread(_run, self._files, command)

    async def str_replace(self, command: BetaMemoryTool20250818StrReplaceCommand) -> str:
        """See `MemoryFiles.str_replace`."""
        return await asyncio.to_thread(_run, self._files, command)

    async def insert(self, command: BetaMemoryTool20250818InsertCommand) -> str:
        """See `MemoryFiles.insert`."""
        return await asyncio.to_thread(_run, self._files, command)

    async def delete(self, command: BetaMemoryTool20250818DeleteCommand) -> str:
        """See `MemoryFiles.delete`."""
        return await asyncio.to_thread(_run, self._files, command)

    async def rename(self, command: BetaMemoryTool20250818RenameCommand) -> str:
        """See `MemoryFiles.rename`."""
        return await asyncio.to_thread(_run, self._files, command)

    async def clear_all_memory(self) -> str:
        """See `MemoryFiles.clear`."""
        return await asyncio.to_thread(_clear, self._files)
