"""Errors of requests."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    import httpx

_PROBLEM = "urn:ranch:error:"
_UNAUTHORIZED = 401
_NOT_FOUND = 404
_TOO_LARGE = 413
_CHECK_URL = "check `url` or $RANCH_URL"
# Maximum characters of another server's text in a message.
_QUOTED_MAX = 200
# A shorter key could be a word of the message.
_HIDDEN_MIN = 8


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

    An answer of something other than Ranch, such as a login page, has the kind `not-ranch`.
    If `outcome_unknown` is true, a write may or may not have been applied. A read settles it: a
    write that it does not show is not applied later.
    """

    outcome_unknown = False


class LockTimeoutError(RanchError):
    """Somebody else has held a lock for all of `wait_s`."""


class LockLostError(RanchError):
    """A lock has ended before its block did, so somebody else may have acquired it."""


def is_web_page(response: httpx.Response) -> bool:
    """Whether an answer is HTML, other than a file that Ranch stores."""
    is_html = response.headers.get("content-type", "").lower().startswith("text/html")
    return is_html and not any(name.startswith("x-ranch-") for name in response.headers)


def not_ranch(response: httpx.Response) -> RanchError:
    """Make an error of an answer that comes from a proxy or another server."""
    status = response.status_code
    if status == _TOO_LARGE:
        message = "a proxy rejects the request as too large: let it accept larger bodies (HTTP 413)"
        return RanchError(message, status=status, problem={"type": "not-ranch"})
    # The query may contain what the user has searched for.
    target = _without_key(response.headers.get("location", "").partition("?")[0], response)
    text = _without_key(response.text.strip().partition("\n")[0], response)[:_QUOTED_MAX]
    if response.is_redirect:
        message = f"the server redirects to {target!r}: {_CHECK_URL}"
    elif response.is_success and is_web_page(response):
        message = f"the answer is not from Ranch, but a web page such as a login page: {_CHECK_URL}"
    else:
        said = f" ({text!r})" if text and not text.startswith("<") else ""
        message = f"the answer is not from Ranch{said}: {_CHECK_URL}, and any proxy in between"
    problem = {"type": "not-ranch"}
    return UnavailableError(f"{message} (HTTP {status})", status=status, problem=problem)


def too_old() -> RanchError:
    """Make the error for a server whose release is before the previous one."""
    return RanchError("the server is too old for this request: upgrade all nodes and routers")


def document(response: httpx.Response, member: str) -> Any:
    """Return the JSON object of a success. Ranch's answer has this member."""
    body = _json(response)
    if not isinstance(body, dict) or member not in body:
        raise not_ranch(response)
    return body


def refusal(response: httpx.Response) -> RanchError:
    """Make an error of an answer that is not a success."""
    status, problem = response.status_code, _json(response)
    if status == _UNAUTHORIZED and response.text == "Unauthorized":
        message = "the server does not know the key; pass a valid `key` or set $RANCH_KEY"
        return RanchError(f"{message} (HTTP {status})", status=status)
    if not isinstance(problem, dict) or not str(problem.get("type")).startswith(_PROBLEM):
        if not _is_plain_error(response):
            return not_ranch(response)
        problem = {"detail": _without_key(response.text.strip(), response)}
        if code := response.headers.get("x-ranch-error"):
            problem["type"] = f"{_PROBLEM}{code}"
    message = problem.get("detail") or problem.get("title") or "the server gave no reason"
    kinds = {410: GoneError, 412: ChangedError}
    kind = kinds.get(status, RanchError)
    if problem.get("type") == f"{_PROBLEM}out-of-scope":
        kind = OutOfScopeError
    elif problem.get("type") == f"{_PROBLEM}not-found":
        message = f"no such route: {_CHECK_URL}, without /api/v2 or /mcp, or upgrade the server"
    elif problem.get("type") == f"{_PROBLEM}delimiter":
        message += (
            '. To store a file, call write_file(path, text.encode(), media_type="text/plain")'
        )
    return kind(f"{message} (HTTP {status})", status=status, problem=problem)


def _without_key(text: str, response: httpx.Response) -> str:
    """Hide the key of the request, which a proxy may quote."""
    key = response.request.headers.get("authorization", "").partition(" ")[2]
    return text.replace(key, "***") if len(key) >= _HIDDEN_MIN else text


def _is_plain_error(response: httpx.Response) -> bool:
    """Whether an error is one of Ranch in plain text, as a watch gets it."""
    is_text = response.headers.get("content-type", "").startswith("text/plain")
    # Proxies also add request ids.
    is_foreign = response.status_code == _NOT_FOUND and "x-ranch-error" not in response.headers
    return is_text and response.is_error and "x-request-id" in response.headers and not is_foreign


def _json(response: httpx.Response) -> Any:
    try:
        return response.json()
    except ValueError:
        return None
