"""The client without I/O.

Each method of a client is a generator of *steps*: requests, pauses, work on files and calls of the
user's function. `Ranch` carries them out with blocking calls and `AsyncRanch` with asynchronous
ones, so that both behave alike.
"""

from __future__ import annotations

import inspect
import math
import random
import secrets
import time
from collections.abc import AsyncIterator, Callable, Generator, Iterator
from contextlib import suppress
from dataclasses import dataclass, field, replace
from email.utils import mktime_tz, parsedate_tz
from typing import Any, NoReturn, TypeVar

import anyio
import anyio.to_thread
import httpx

from . import _hashes
from ._arguments import checked_key
from ._errors import RanchError, UnavailableError, is_web_page, refusal

T = TypeVar("T")
# A time on two clocks: the monotonic one stops while the machine sleeps.
Moment = tuple[float, float]

# Extensions of httpx: a request's `applied_since` and proxy, and the number of routes in a response
# whose router the client has left.
APPLIED_SINCE = "ranch_applied_since"
PROXY = "ranch_proxy"
ROUTE_COUNT = "ranch_route_count"
# Failures before anything was sent.
UNCONNECTED = (httpx.ConnectError, httpx.ConnectTimeout, httpx.ProxyError)

_PAUSE_MIN_S = 0.1
_PAUSE_MAX_S = 3.0
# The server remembers idempotency keys for at least 10 minutes.
PATIENCE_MAX_S = 540.0
# Refusals that may pass: slow body, limits on calls, proxies without a backend, no leader.
_TEMPORARY = frozenset({408, 429, 502, 503, 504, *range(520, 525)})
_DISK_FULL = 507
# A body is sent in pieces, because the timeout of an asynchronous client applies to each piece.
# Larger pieces cost less CPU time, so they grow with the timeout.
_PIECE_BYTES = 16 << 10
# The most that the buffers of a connection hold, in MiB.
_BUFFERED_MIB_MAX = 4

# It has no state that workers could share, and leaves a program's seeded sequence alone.
jitter = random.SystemRandom().uniform


def _attempt_numbers() -> Callable[[], int]:
    """Count attempts. After a refusal, the server stops those with lower numbers.

    The numbers follow the clock, because another process may repeat the caller's idempotency key.
    """
    last = 0

    def number() -> int:
        nonlocal last
        last = max(last + 1, time.time_ns() // 1000)
        return last

    return number


_next_attempt = _attempt_numbers()


@dataclass(frozen=True, slots=True)
class Request:
    """A request. `path` is relative to `/api/v2`."""

    method: str
    path: str
    params: dict[str, str] = field(default_factory=dict)
    # Both may contain a key.
    headers: dict[str, str] = field(default_factory=dict, repr=False)
    content: bytes | None = field(default=None, repr=False)
    is_write: bool = False
    # `content` as gzip, which is then sent instead.
    packed: bytes | None = field(default=None, repr=False)
    # The earliest time at which an earlier request may have carried out this write.
    applied_since: Moment | None = None

    @property
    def hold_s(self) -> float:
        """The time for which the server may withhold its response on purpose."""
        return float(self.params.get("wait", 0))

    def once(self, key: str | None = None) -> Request:
        """Have the server carry out the request only once, however often it is sent."""
        headers = {**self.headers, "Idempotency-Key": checked_key(key) or secrets.token_hex(16)}
        return replace(self, headers=headers, is_write=True)

    def build(self, http: httpx.Client | httpx.AsyncClient) -> httpx.Request:
        """Make a request whose timeouts measure silence.

        A body may still be leaving the buffers while the connection seems silent, so each MiB that
        they can hold adds the timeout again.
        """
        timeout = httpx.Timeout(http.timeout)
        factor = 1 + min(len(self.content or b"") / (1 << 20), _BUFFERED_MIB_MAX)
        timeout.read = timeout.read and timeout.read * factor + self.hold_s
        timeout.write = timeout.write and timeout.write * factor
        headers = {**self.headers, _hashes.HEADER: _hashes.of_bytes(self.content or b"")}
        if self.is_write:
            headers["X-Ranch-Attempt"] = str(_next_attempt())
        if self.packed:
            headers["Content-Encoding"] = "gzip"
            headers["X-Ranch-Size"] = str(len(self.content or b""))
        request = http.build_request(
            self.method,
            self.path,
            params=self.params,
            headers=headers,
            content=self.packed or self.content,
            timeout=timeout,
            extensions={APPLIED_SINCE: self.applied_since},
        )
        request.stream = Pieces(self.packed or self.content or b"", int(factor) * _PIECE_BYTES)
        return request


class Pieces(httpx.SyncByteStream, httpx.AsyncByteStream):
    """A request body that knows how much of it has left."""

    def __init__(self, content: bytes, piece_bytes: int) -> None:
        self._content = content
        self._piece_bytes = piece_bytes
        self.sent_bytes = 0
        # Whether the last piece may have left. Until then, the server cannot apply the request.
        self.is_sent = len(content) <= self._piece_bytes

    def __iter__(self) -> Iterator[bytes]:
        for start in range(0, len(self._content), self._piece_bytes):
            self.sent_bytes = start
            self.is_sent = start + self._piece_bytes >= len(self._content)
            yield self._content[start : start + self._piece_bytes]

    async def __aiter__(self) -> AsyncIterator[bytes]:
        for piece in self:
            yield piece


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


@dataclass(frozen=True, slots=True)
class Work:
    """Reads, writes or hashes a file, which `AsyncRanch` does in another thread."""

    run: Callable[[], Any]
    # Work on a pipe may wait forever, so it must not occupy one of the few shared threads.
    may_block: bool = False

    async def async_run(self) -> Any:
        """Return the result of the function."""
        limiter = anyio.CapacityLimiter(1) if self.may_block else None
        return await anyio.to_thread.run_sync(self.run, limiter=limiter)


Reply = httpx.Response | httpx.RequestError
Steps = Generator[Request | Pause | Call | Work, Any, T]


def verified(response: httpx.Response) -> Reply:
    """Turn a response whose body differs from its hash into a failure of the connection."""
    is_whole = response.status_code == httpx.codes.OK and response.request.method != "HEAD"
    expected = response.headers.get(_hashes.HEADER)
    if is_whole and expected and _hashes.of_bytes(response.content) != expected:
        return httpx.ReadError("the response was damaged on the way", request=response.request)
    return response


class Retry:
    """Decides whether and when to repeat a request. An outage begins with the first failure."""

    def __init__(
        self, patience: float, *, is_write: bool = False, applied_since: Moment | None = None
    ) -> None:
        self._patience = patience
        self._is_write = is_write
        self._deadline: float | None = None
        self._pause = _PAUSE_MIN_S
        self._attempt_began = moment()
        # Consecutive failures that would recur at the same router.
        self._lasting_failures = 0
        # When the first attempt began that may have been applied.
        self._unknown_since = applied_since

    def applied_since(self) -> Moment | None:
        """Return the earliest time at which the write may have been applied."""
        return self._unknown_since if self._is_write else None

    def pause(self, reply: Reply) -> float:
        """Return the seconds until the next attempt, or raise the error that ends the request."""
        now = time.monotonic()
        if self._unknown_since is None and _is_outcome_unknown(reply):
            self._unknown_since = self._attempt_began
        if self._deadline is None:
            self._deadline = now + self._patience
        left, requested = self._deadline - now, _retry_after(reply)
        self._lasting_failures = 0 if _is_temporary(reply) else self._lasting_failures + 1
        # What one router or its proxy says, such as 404 or `Retry-After`, binds no other.
        if left > 0 and self._may_move_after(reply):
            requested = 0
        elif not _is_temporary(reply):
            self._fail(reply)
        if left <= requested:
            self._fail(reply, f" within {self._patience:g} s" if self._patience else "")
        seconds = requested + self._pause * jitter(0.5, 1)
        self._pause = min(self._pause * 2, _PAUSE_MAX_S)
        return min(seconds, left)

    def resume(self, reply: Reply) -> None:
        """Begin the next attempt, or raise the error of the last if a write could apply twice.

        After a long upload, or after the machine has slept, the server may have forgotten the
        idempotency key by the time that the retry has arrived.
        """
        self._attempt_began = moment()
        if is_too_late(self.applied_since()):
            self._fail(reply)

    def succeeded(self) -> None:
        """Reset the retries, and retry without a limit from now on."""
        self._deadline = math.inf
        self._pause = _PAUSE_MIN_S

    def _may_move_after(self, reply: Reply) -> bool:
        """Whether the client has left a router because of a response, and another may serve."""
        if not isinstance(reply, httpx.Response) or ROUTE_COUNT not in reply.extensions:
            return False
        # A running watch's addresses have proved right, so any proxy's page is an outage.
        if self._deadline == math.inf and reply.status_code != httpx.codes.TOO_MANY_REQUESTS:
            return True
        routes: int = reply.extensions[ROUTE_COUNT]
        return routes > max(self._lasting_failures, 1)

    def _fail(self, reply: Reply, waited: str = "") -> NoReturn:
        may_have_changed = self._is_write and self._unknown_since is not None
        if isinstance(reply, httpx.Response):
            cause = refusal(reply)
            # These refusals come before the server looks for the result of an earlier attempt.
            early_kinds = {"not-ranch", "broken-body", "gzip"}
            is_early = cause.status in {401, 403, _DISK_FULL} or cause.kind in early_kinds
            is_unavailable = _is_temporary(reply) or isinstance(cause, UnavailableError)
            if not is_unavailable and not (may_have_changed and is_early):
                raise cause
            message, status, kind = str(cause), cause.status, cause.kind
        else:
            message, status, kind = f"no answer{waited}: {_describe(reply)}", 0, ""
        if may_have_changed:
            message += "; the change may have been made"
        # Ranch's own message says what it has changed.
        elif self._is_write and (kind == "not-ranch" or not status):
            message += "; nothing was changed"
        error = UnavailableError(message, status=status, problem={"type": kind})
        error.outcome_unknown = self._unknown_since is not None
        raise error from (reply if isinstance(reply, Exception) else None)


def moment() -> Moment:
    """Return the current time."""
    return time.monotonic(), time.time()


def seconds_since(then: Moment) -> float:
    """Return the elapsed time by the clock that has advanced more."""
    return max(now - before for now, before in zip(moment(), then, strict=True))


def is_too_late(applied_since: Moment | None) -> bool:
    """Whether the server may have forgotten the idempotency key of a write."""
    return applied_since is not None and seconds_since(applied_since) > PATIENCE_MAX_S


def _describe(error: httpx.RequestError) -> str:
    reason = str(error) or type(error).__name__
    if isinstance(error, UNCONNECTED):
        if proxy := error.request.extensions.get(PROXY):
            reason += f", {proxy.hint()}"
        return f"cannot connect to {error.request.headers['host']} ({reason})"
    if isinstance(error, (httpx.ReadTimeout, httpx.WriteTimeout)):
        return "the connection was silent for longer than `timeout`"
    return f"the connection failed ({reason})"


def _is_temporary(reply: Reply) -> bool:
    if isinstance(reply, httpx.Response):
        status = reply.status_code
        if status == httpx.codes.UNPROCESSABLE_ENTITY:
            return refusal(reply).kind == "body-hash"
        return status in _TEMPORARY or (status == _DISK_FULL and "retry-after" in reply.headers)
    # An invalid certificate or URL stays invalid.
    return not (isinstance(reply, httpx.UnsupportedProtocol) or is_untrusted(reply))


def is_untrusted(error: httpx.RequestError) -> bool:
    """Whether the router's certificate was rejected."""
    return "CERTIFICATE_VERIFY_FAILED" in str(error)


def _is_outcome_unknown(reply: Reply) -> bool:
    """Whether a write may have been applied nevertheless."""
    if isinstance(reply, httpx.Response):
        # A proxy may fail after it has forwarded the request.
        return reply.is_server_error and refusal(reply).kind in {"not-ranch", "outcome-unknown"}
    if isinstance(reply, (*UNCONNECTED, httpx.PoolTimeout)):
        return False
    # Only the end of a stream has no request.
    with suppress(RuntimeError):
        body = reply.request.stream
        return not isinstance(body, Pieces) or body.is_sent
    return True


def _retry_after(reply: Reply) -> float:
    """Return the requested pause in seconds. A date counts from the sender's clock."""
    if not isinstance(reply, httpx.Response):
        return 0
    text = reply.headers.get("retry-after", "0")
    with suppress(ValueError):
        return max(0.0, float(text))
    now = _timestamp(reply.headers.get("date", "")) or time.time()
    return max(0.0, _timestamp(text) - now)


def _timestamp(date: str) -> float:
    """Convert an HTTP date, or return 0."""
    with suppress(ValueError, IndexError, OverflowError):
        if parsed := parsedate_tz(date):
            return mktime_tz(parsed)
    return 0


def success(request: Request, patience: float) -> Steps[httpx.Response]:
    """Send a request until it succeeds, or raise the error that ends it."""
    retry = Retry(patience, is_write=request.is_write, applied_since=request.applied_since)
    while True:
        reply: Reply = yield request
        if isinstance(reply, httpx.Response) and reply.is_success and not is_web_page(reply):
            return reply
        yield Pause(retry.pause(reply))
        retry.resume(reply)
        request = replace(request, applied_since=retry.applied_since())


def unless(kind: str, request: Request, patience: float) -> Steps[httpx.Response | None]:
    """Do the same as `success`, but return `None` if Ranch answers with an error of this kind."""
    try:
        return (yield from success(request, patience))
    except RanchError as error:
        if error.kind != kind:
            raise
    return None
