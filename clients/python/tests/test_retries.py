"""What the client does when a request fails. See also clients/cases."""

from __future__ import annotations

import socket
import time
from typing import Any

import pytest
from server import DROPPED, Server

from ranch_client import Ranch, UnavailableError


def test_a_retry_is_not_sent_if_the_machine_sleeps_while_it_connects(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    def connect(*arguments: Any, **options: Any) -> socket.socket:
        if server.received:
            monkeypatch.setattr(time, "time", lambda: later)
        return real(*arguments, **options)

    later, real = time.time() + 3600, socket.create_connection
    with Server(DROPPED) as server, Ranch(server.url) as ranch:
        monkeypatch.setattr(socket, "create_connection", connect)
        with pytest.raises(UnavailableError, match=r"too late .* may have been made"):
            ranch.append("a", "hay")
    assert len(server.received) == 1
