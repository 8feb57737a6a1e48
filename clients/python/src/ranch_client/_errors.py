"""Errors of requests."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    import httpx

_UNAUTHORIZED = 401


class RanchError(Exception):
    """A request was refused, or got no answer.

    `status` is the HTTP status, 0 without an answer. `kind` is the server's name of the error, such
    as `quota-exceeded`, and `field` the parameter at fault. `failed` is the index of the operation
    that made a batch fail. `revision` is the current revision where the server gives it.
    """

    def __init__(
        self, message: str, *, status: int = 0, problem: dict[str, Any] | None = None
    ) -> None:
        super().__init__(message)
        problem = problem or {}
        self.status = status
        self.kind: str = str(problem.get("type", "")).rpartition(":")[2]
        self.field: str | None = problem.get("field")
        self.failed: int | None = problem.get("failed")
        self.revision: int | None = problem.get("revision")


class ChangedError(RanchError):
    """The scroll does not have the revision that the request requires (412)."""


class GoneError(RanchError):
    """The server no longer has what is asked for: changes or texts that are too old (410)."""


class OutOfScopeError(RanchError):
    """The scope of the key does not allow the request (403)."""


class UnavailableError(RanchError):
    """There was no success in time: no answer, an overloaded server, or a limit on calls.

    If `outcome_unknown` is true, a write may or may not have been applied. A read settles it: a
    write that it does not show is not applied later.
    """

    outcome_unknown = False


class LockTimeoutError(RanchError):
    """Somebody else has held a lock for all of `wait_s`."""


class LockLostError(RanchError):
    """A lock has ended before its block did, so somebody else may have acquired it."""


def refusal(response: httpx.Response) -> RanchError:
    """Make an error of an answer that is not a success."""
    problem: dict[str, Any] = {}
    if "json" in response.headers.get("content-type", ""):
        try:
            body = response.json()
            problem = body if isinstance(body, dict) else {}
        except ValueError:
            pass
    lines = response.text.strip().splitlines()
    message = problem.get("detail") or problem.get("title") or (lines[0] if lines else "")
    if response.status_code == _UNAUTHORIZED:
        message = "the server does not know the key; pass a valid `key` or set $RANCH_KEY"
    elif not message or message.startswith(("<", "{")):
        message = "the server gave no reason"
    kinds = {410: GoneError, 412: ChangedError}
    kind = kinds.get(response.status_code, RanchError)
    if problem.get("type") == "urn:ranch:error:out-of-scope":
        kind = OutOfScopeError
    text = f"{message} (HTTP {response.status_code})"
    return kind(text, status=response.status_code, problem=problem)
