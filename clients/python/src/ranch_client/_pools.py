"""The connections of one process, and the settings of httpx."""

from __future__ import annotations

from typing import TYPE_CHECKING, Generic, TypeVar

import httpx

if TYPE_CHECKING:
    from ._connection import Connection

Client = TypeVar("Client", httpx.Client, httpx.AsyncClient)

# Further calls wait for a connection, so thousands of tasks do not exhaust the file descriptors.
_CALLS_MAX = 100
_IDLE_MAX = 20
_IDLE_S = 5.0


class Pools(Generic[Client]):
    """`queued` is for ordinary calls.

    `unlimited` is for requests that would block others, such as watches, and for lock renewals,
    which others must not block.
    """

    def __init__(self, kind: type[Client], connection: Connection, timeout: float) -> None:
        def pool(size: int | None) -> Client:
            return kind(
                base_url=connection.base_url,
                headers=connection.headers,
                timeout=timeout,
                verify=connection.trust.context(),
                limits=httpx.Limits(
                    max_connections=size,
                    max_keepalive_connections=_IDLE_MAX,
                    keepalive_expiry=_IDLE_S,
                ),
                # A redirect would turn a POST into a GET.
                follow_redirects=False,
                # For $HTTPS_PROXY, $HTTP_PROXY and $NO_PROXY.
                trust_env=True,
            )

        self.queued: Client = pool(_CALLS_MAX)
        self.unlimited: Client = pool(None)
