"""The steps of operations on many scrolls: moving, copying, deleting and restoring them."""

from __future__ import annotations

import math
import time
from dataclasses import replace
from typing import TYPE_CHECKING, Any
from urllib.parse import quote

from ._errors import document
from ._events import parse_time
from ._steps import Request, Steps, moment, success, unless
from ._types import Difference, Erased, Erasure, Kept, KeptChange, LinkChange, Operation, Report

if TYPE_CHECKING:
    from collections.abc import Callable

    OnProgress = Callable[[Report], object] | None

# The longest that one request waits for an operation, in seconds.
_WAIT_MAX_S = 20


def run(
    request: Request, patience: float, on_progress: OnProgress, key: str | None
) -> Steps[Report]:
    """Repeat a request under one idempotency key until its operation is done."""
    request = Request(request.method, request.path, {**request.params, "progress": "true"}).once(
        key
    )
    while True:
        asked = moment()
        answer = document((yield from success(request, patience)), "done")
        # The operation may end at any time from now on.
        request = replace(request, applied_since=asked)
        if answer["done"]:
            return _report(answer)
        if on_progress:
            on_progress(_report(answer))


def running(patience: float) -> Steps[list[Operation]]:
    """List the operations that have not ended."""
    response = yield from success(Request("GET", "operations"), patience)
    return [_operation(item) for item in document(response, "operations")["operations"]]


def wait(operation_id: str, timeout_s: float | None, patience: float) -> Steps[Operation | None]:
    """Ask for an operation until it has ended, or the time is over."""
    deadline = time.monotonic() + (math.inf if timeout_s is None else timeout_s)
    while True:
        seconds = math.ceil(max(0, min(deadline - time.monotonic(), _WAIT_MAX_S)))
        request = Request("GET", _path(operation_id), {"wait": str(seconds)})
        operation = yield from _find(request, patience)
        if not operation or operation.state != "running" or time.monotonic() >= deadline:
            return operation


def cancel(operation_id: str, patience: float) -> Steps[Operation | None]:
    """Cancel an operation. Doing this twice does no harm."""
    return _find(Request("DELETE", _path(operation_id), is_write=True), patience)


def _path(operation_id: str) -> str:
    return f"operations/{quote(operation_id, safe='')}"


def _find(request: Request, patience: float) -> Steps[Operation | None]:
    response = yield from unless("no-operation", request, patience)
    return None if response is None else _operation(document(response, "state"))


def _operation(item: dict[str, Any]) -> Operation:
    return Operation(
        id=item["id"],
        kind=item["kind"],
        state=item["state"],
        phext=item["p"],
        source=item["from"],
        started=parse_time(item["started"]),
        report=_report(item["report"]),
        to_phext=item.get("to_p"),
        target=item.get("to"),
        key_id=item.get("key_id"),
        error=item.get("error"),
    )


def _report(answer: dict[str, Any]) -> Report:
    links = answer.get("links", {})
    kept = answer.get("kept", {}).get("scrolls", ())
    return Report(
        scrolls=answer["scrolls"],
        total=answer["total"],
        size=answer["bytes"],
        created=answer["created"],
        replaced=answer["replaced"],
        deleted=answer["deleted"],
        skipped=answer["skipped"],
        revision=answer["revision"],
        undo_at=answer["undo_at"],
        changes=tuple(difference(item) for item in answer["changes"]),
        links=links.get("updated", 0),
        link_changes=tuple(
            LinkChange(item["c"], item["old"], item["new"]) for item in links.get("changes", ())
        ),
        link_warning=links.get("warning"),
        erasure=_erasure(answer["erasure"]) if "erasure" in answer else None,
        id=answer.get("id"),
        undoable=answer.get("undoable"),
        kept=tuple(KeptChange(it["p"], it["coordinate"], it["reason"]) for it in kept),
        missed=tuple((it["p"], it["coordinate"]) for it in answer.get("missed", ())),
        may_be_incomplete=answer.get("may_be_incomplete", False),
    )


def _erasure(report: dict[str, Any]) -> Erasure:
    return Erasure(
        erased=tuple(Erased(it["p"], it["coordinate"], it["versions"]) for it in report["erased"]),
        kept=tuple(Kept(it["p"], it["coordinate"], it["reason"]) for it in report["kept"]),
        complete=report["complete"],
    )


def difference(item: dict[str, Any]) -> Difference:
    """Convert a result of `diff`, or a change of a dry run."""
    before, after = (item.get(state) or {} for state in ("before", "after"))
    return Difference(
        phext=item["p"],
        path=item["c"],
        change=item["change"],
        before=before.get("revision"),
        after=after.get("revision"),
        source=item.get("from"),
        kept=item.get("kept"),
    )


def flags(**given: bool) -> dict[str, str]:
    """Return the parameters of the flags that are set."""
    return {name: "true" for name, is_set in given.items() if is_set}
