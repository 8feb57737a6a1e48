"""The client without I/O.

Each method of a client is a generator of *steps*: requests, pauses and calls of the user's
function. `Ranch` carries them out with blocking calls and `AsyncRanch` with asynchronous ones, so
that both behave alike.
"""

from __future__ import annotations

import inspect
import random
import secrets
import time
from collections.abc import Callable, Generator
from dataclasses import dataclass, field
from typing import Any, TypeVar

import httpx

from ._errors import RanchError, UnavailableError, refusal

T = TypeVar("T")

_PAUSE_MIN_S = 0.05
_PAUSE_MAX_S = 5.0
# The server remembers idempotency keys for at least 10 minutes.
PATIENCE_MAX_S = 540.0
# Refusals that may pass: slow body, limits on calls, proxies without a backend, no leader.
_TEMPORARY = frozenset({408, 429, 502, 503, 504})
_DISK_FULL = 507
_ERRORS_FROM = 400


@dataclass(frozen=True, slots=True)
class Request:
    """A request. `path` is relative to `/api/v2`."""

    method: str
    path: str
    params: dict[str, str] = field(default_factory=dict)
    headers: dict[str, str] = field(default_factory=dict)
    content: bytes | None = None

    def once(self) -> Request:
        """Have the server carry out the request only once, however often it is sent."""
        headers = {**self.headers, "Idempotency-Key": secrets.token_hex(16)}
        return Request(self.method, self.path, self.params, headers, self.content)


@dataclass(frozen=True, slots=True)
class Pause:
    """A wait."""

    seconds: float


@dataclass(frozen=True, slots=True)
class Call:
    """A call of the user's function, which may be asynchronous in `AsyncRanch`."""

    function: Callable[[str], Any]
    text: str

    def run(self) -> Any:
        """Return the result of the function."""
        return self.function(self.text)

    async def async_run(self) -> Any:
        """Return the result of the function, and await it if necessary."""
        result = self.run()
        return await result if inspect.isawaitable(result) else result


Reply = httpx.Response | httpx.TransportError
Steps = Generator[Request | Pause | Call, Any, T]


class Retry:
    """Decides whether and when to repeat a request."""

    def __init__(self, patience: float) -> None:
        self._patience = patience
        self._deadline = time.monotonic() + patience
        self._pause = _PAUSE_MIN_S
        self._outcome_unknown = False

    def pause(self, reply: Reply) -> float | None:
        """Return the seconds until the next attempt; `None` if the reply is final.

        Raises `UnavailableError` if the next attempt would come too late.
        """
        if not _is_temporary(reply):
            return None
        self._outcome_unknown |= _is_outcome_unknown(reply)
        seconds = _retry_after(reply) + random.uniform(0, self._pause)  # noqa: S311 (only jitter)
        self._pause = min(self._pause * 2, _PAUSE_MAX_S)
        if time.monotonic() + seconds > self._deadline:
            raise self._give_up(reply) from (reply if isinstance(reply, Exception) else None)
        return seconds

    def succeeded(self) -> None:
        """Reset the retries, and retry without a limit from now on."""
        self._deadline = float("inf")
        self._pause = _PAUSE_MIN_S

    def _give_up(self, reply: Reply) -> UnavailableError:
        if isinstance(reply, httpx.Response):
            cause = refusal(reply)
            error = UnavailableError(str(cause), status=cause.status)
            error.kind = cause.kind
        else:
            reason = str(reply) or type(reply).__name__
            error = UnavailableError(f"no answer within {self._patience:g} s: {reason}")
        error.outcome_unknown = self._outcome_unknown
        return error


def _is_temporary(reply: Reply) -> bool:
    if isinstance(reply, httpx.Response):
        status = reply.status_code
        return status in _TEMPORARY or (status == _DISK_FULL and "retry-after" in reply.headers)
    # An invalid certificate or URL stays invalid.
    return not (
        isinstance(reply, httpx.UnsupportedProtocol) or "CERTIFICATE_VERIFY_FAILED" in str(reply)
    )


def _is_outcome_unknown(reply: Reply) -> bool:
    """Whether a write may have been applied nevertheless."""
    if isinstance(reply, httpx.Response):
        return reply.status_code in {502, 504} or refusal(reply).kind == "outcome-unknown"
    return not isinstance(reply, (httpx.ConnectError, httpx.ConnectTimeout, httpx.PoolTimeout))


def _retry_after(reply: Reply) -> float:
    if not isinstance(reply, httpx.Response):
        return 0
    try:
        return max(0.0, float(reply.headers.get("retry-after", 0)))
    except ValueError:
        # A date, which only proxies send.
        return 1


def final(reply: Reply) -> RanchError:
    """Return the error that a final reply is."""
    if isinstance(reply, httpx.Response):
        return refusal(reply)
    error = UnavailableError(str(reply))
    error.__cause__ = reply
    return error


def exchange(request: Request, patience: float) -> Steps[httpx.Response]:
    """Send a request until there is a final answer."""
    retry = Retry(patience)
    while True:
        reply: Reply = yield request
        pause = retry.pause(reply)
        if pause is not None:
            yield Pause(pause)
        elif isinstance(reply, httpx.Response):
            return reply
        else:
            raise final(reply)


def success(request: Request, patience: float) -> Steps[httpx.Response]:
    """Send a request and raise its refusal."""
    response = yield from exchange(request, patience)
    if response.status_code >= _ERRORS_FROM:
        raise final(response)
    return response
