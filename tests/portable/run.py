#!/usr/bin/env python3
"""Tests a client of Ranch on any system, against a server on Linux. Needs only Python 3.11."""

import argparse
import contextlib
import os
import shutil
import socket
import subprocess
import sys
import tempfile
import unittest
from collections.abc import Iterator
from pathlib import Path

sys.dont_write_bytecode = True

from support import LIMIT_S, Case, Target, clean_environment, install_wheel, wait_until  # noqa: E402


def parse_arguments() -> argparse.Namespace:
    """Reads the command line."""
    parser = argparse.ArgumentParser(description=__doc__)
    client = parser.add_mutually_exclusive_group(required=True)
    client.add_argument("--client", type=Path, help="binary of the client")
    client.add_argument("--wheel", type=Path, help="wheel of the client; needs pipx and uvx")
    server = parser.add_mutually_exclusive_group(required=True)
    server.add_argument("--server", type=Path, help="binary with which to start a server")
    server.add_argument("--url", help="running server, whose admin key is in RANCH_ADMIN_KEY")
    parser.add_argument("--wine", action="store_true", help="run the client in $WINEPREFIX")
    parser.add_argument(
        "--real-services",
        action="store_true",
        help="install services in the service manager of this machine, not in stand-ins",
    )
    parser.add_argument("tests", nargs="*", help="parts of the names of tests [default: all]")
    return parser.parse_args()


def reserve_address() -> str:
    """Returns a free address, whose port the system assigns to nothing else during this run."""
    holder = socket.socket()
    holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    holder.bind(("127.0.0.1", 0))
    port = holder.getsockname()[1]
    holder.detach()
    return f"127.0.0.1:{port}"


@contextlib.contextmanager
def running_server(binary: Path, home: Path) -> Iterator[tuple[str, str]]:
    """Runs a ranch of one node, and yields its address and its admin key."""
    home.mkdir()
    log = home / "up.log"
    router, node = reserve_address(), reserve_address()
    variables = {"RANCH_ROUTER_LISTEN": router, "RANCH_NODE_1_ADDR": node}
    with log.open("wb") as output:
        server = subprocess.Popen(
            [binary.resolve(), "up", "--nodes", "1"],
            cwd=home,
            env=clean_environment(home) | variables,
            stdout=output,
            stderr=output,
        )
    try:
        wait_until("the server", lambda: b"Ctrl-C" in log.read_bytes() or server.poll() is not None)
        if server.poll() is not None:
            sys.exit(f"the server did not start:\n{log.read_text()}")
        yield f"http://{router}", (home / "data/admin.key").read_text().strip()
    finally:
        server.terminate()
        server.wait(LIMIT_S)


def main() -> None:
    """Runs the tests, and exits with 1 unless all of them pass."""
    arguments = parse_arguments()
    with contextlib.ExitStack() as stack:
        scratch = Path(tempfile.mkdtemp(prefix="portable-"))
        stack.callback(shutil.rmtree, scratch, ignore_errors=True)
        if arguments.server:
            url, key = stack.enter_context(running_server(arguments.server, scratch / "server"))
        else:
            url, key = arguments.url, os.environ["RANCH_ADMIN_KEY"].strip()
        wheel = arguments.wheel and arguments.wheel.resolve()
        client = install_wheel(wheel, scratch / "pipx") if wheel else arguments.client.resolve()
        Case.target = Target(client, wheel, url, key, arguments.wine, arguments.real_services)
        loader = unittest.TestLoader()
        loader.testNamePatterns = [f"*{part}*" for part in arguments.tests] or None
        result = unittest.TextTestRunner().run(loader.discover(str(Path(__file__).parent)))
    sys.exit(0 if result.wasSuccessful() and result.testsRun > 0 else 1)


if __name__ == "__main__":
    main()
