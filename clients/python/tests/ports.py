"""Ports for the servers that tests start in other processes."""

import socket


def reserve_port() -> int:
    """Return a loopback port that the system assigns to nothing else until this process ends.

    It refuses connections until a server listens on it with `SO_REUSEADDR`, as servers usually do.
    """
    holder = socket.socket()
    holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    holder.bind(("127.0.0.1", 0))
    port: int = holder.getsockname()[1]
    holder.detach()
    return port
