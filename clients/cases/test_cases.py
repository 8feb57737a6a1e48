"""Runs each case of cases.toml with each client, in a process with its own servers and variables.

`$RANCH_BINARY` names the commands, and `$RANCH_TYPESCRIPT` the library's built `index.js`.
"""

from __future__ import annotations

import os
import socket
import ssl
import subprocess
import sys
from base64 import b64encode
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from itertools import pairwise
from pathlib import Path
from typing import Any

import pytest
import tomllib
from servers import PACKET_BYTES, Proxy, Router

HERE = Path(__file__).parent
CASES = tomllib.loads((HERE / "cases.toml").read_text())
CLIENTS = ["commands", "python", "async python", "typescript"]
KEY = "pmb-v1-" + "7" * 40
# Only detects hangs. No client's patience or timeout ends sooner.
LIMIT_S = 120
PATIENCE_S = 500


@pytest.fixture(scope="module")
def certificates(tmp_path_factory: pytest.TempPathFactory) -> Path:
    folder = tmp_path_factory.mktemp("certificates")
    hosts = ["ranch.invalid", "localhost", "127.0.0.1", "0.0.0.0", "::"]  # noqa: S104
    for name in ("trusted", "untrusted"):
        command = [os.environ["RANCH_BINARY"], "certs", "init", "--dir", name]
        command += [f"--san={host}" for host in hosts]
        subprocess.run(command, cwd=folder, env={}, check=True, capture_output=True)  # noqa: S603
    return folder


def command_of(client: str, call: str, patience: str) -> list[str | Path]:
    text = "h" * 2 * PACKET_BYTES
    if client == "typescript":
        return ["node", HERE / "call.mjs", os.environ["RANCH_TYPESCRIPT"], call, patience, text]
    if client != "commands":
        return [sys.executable, HERE / "call.py", call, patience, text, *client.split()[:-1]]
    words = {
        "write": ["write", "a.md", text],
        "read": ["read", "a.md"],
        "revoke": ["tenant", "key", "revoke", "ann", "k-1"],
    }
    limits = ["--patience-s", patience, "--idle-timeout-s", "3600"]
    return [os.environ["RANCH_BINARY"], *words[call], *limits]


def start_router(case: dict[str, Any], script: dict[str, Any], certificates: Path) -> Router:
    if script.get("scheme", "https" if "env" in case else "http") == "http":
        return Router(script, None)
    folder = certificates / ("untrusted" if script.get("fault") == "untrusted" else "trusted")
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(folder / "router.crt", folder / "router.key")
    return Router(script, tls)


def check(case: dict[str, Any], client: str, certificates: Path) -> None:
    use = case.get("proxy", "unused")
    with ExitStack() as stack:
        routers = [
            stack.enter_context(start_router(case, it, certificates)) for it in case["routers"]
        ]
        proxy = stack.enter_context(Proxy(None if use == "refuses" else routers[-1]))
        names = {"proxy": f"127.0.0.1:{proxy.server_port}", "port": routers[-1].server_port}
        env = {
            **{name: value.format(**names) for name, value in case.get("env", {}).items()},
            **{name: os.environ.get(name, "") for name in ("PATH", "PYTHONPATH")},
            "PYTHONDONTWRITEBYTECODE": "1",
            # The resolver sends no query.
            "RES_OPTIONS": "attempts:0",
            "RANCH_URL": ",".join(router.url for router in routers),
            "RANCH_KEY": KEY,
            "RANCH_ADMIN_KEY": KEY,
            "RANCH_CA": str(certificates / "trusted/ca.crt"),
        }
        patience = str(case.get("patience", PATIENCE_S))
        command = command_of(client, case.get("call", "write"), patience)
        ended = subprocess.run(  # noqa: S603
            command, env=env, input="", capture_output=True, text=True, timeout=LIMIT_S, check=False
        )

    outcome = "unknown" if "may have been applied" in ended.stderr else "failed"
    assert (outcome if ended.returncode else "done") == case.get("outcome", "done"), ended.stderr
    assert not ended.returncode or ended.stderr.splitlines()[-1].startswith("ranch: "), ended.stderr
    assert [len(it.received) for it in routers] == [len(it.answers) for it in routers]
    keys = {key for it in routers for method, key in it.received if method != "GET"}
    assert len(keys) <= 1
    assert None not in keys
    assert all(a < b for it in routers for a, b in pairwise([0, *it.attempts]))
    assert {key for it in routers for key in it.authorizations} <= {f"Bearer {KEY}"}
    assert bool(proxy.heads) == (use != "unused")
    assert all(head.startswith("CONNECT") and KEY not in head for head in proxy.heads)
    password = f"Basic {b64encode(b'ann:h@y!').decode()}"
    assert all((password in head) == (use == "signed in") for head in proxy.heads)


@pytest.mark.parametrize("name", CASES)
def test_every_client(name: str, certificates: Path) -> None:
    case = CASES[name]
    if any(":" in router.get("host", "") for router in case["routers"]):
        try:
            socket.create_server(("::1", 0), family=socket.AF_INET6).close()
        except OSError:
            pytest.skip("this machine has no IPv6")
    with ThreadPoolExecutor(len(CLIENTS)) as pool:
        runs = {it: pool.submit(check, case, it, certificates) for it in CLIENTS}
    failures = [
        f"{it}: {error}" for it, run in runs.items() if (error := run.exception()) is not None
    ]
    assert not failures, "\n".join(failures)
