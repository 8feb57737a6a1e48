"""Every method under every condition of a bad network, through the relay of `ranch-chaos`.

A method must return and change what it does without a fault. Or it must fail, name the cause,
change nothing, and succeed when it is repeated.
"""

from __future__ import annotations

import io
import os
import subprocess
import threading
import uuid
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING, Any
from urllib.parse import urlsplit

import httpx
import pytest

from ranch_client import Append, AsyncRanch, Ranch, RanchError, Read, UnavailableError

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

# Methods that are not in the table, with the reason.
LEFT_OUT = {"close": "it sends no request"}
# Rules under which each method must succeed. The relay ends an outage after a moment.
PASSING = [
    "latency=20",
    "cut-request=2 first-attempts",
    "cut-response=2 first-attempts",
    "drop-response first-attempts",
    "stall once",
    "bad-gateway first-attempts",
    "too-many-requests once",
    "unreachable",
    "crash first-change",
]
# Rules under which a method fails, with the cause in its error.
FAILING = {
    "unreachable": "cannot connect",
    "bad-gateway": "HTTP 502",
    "too-many-requests": "HTTP 429",
    "redirect": "redirects to 'https://",
    "login-page": "login page",
    "not-found": "not from Ranch",
    "body-limit=2": "accept larger bodies",
}
OUTAGE_S = 0.5
# Large enough for an upload in parts.
LARGE = b"\xff" * 500_000


class Relay:
    """A relay to the ranch."""

    def __init__(self, process: subprocess.Popen[str]) -> None:
        assert process.stdin
        assert process.stdout
        self._rules, self._lines = process.stdin, process.stdout
        self.url = self._lines.readline().strip()

    def set(self, rule: str) -> int:
        """Replace the rule, and return how often the last one was applied."""
        print(rule, file=self._rules, flush=True)
        return int(self._lines.readline())


@contextmanager
def start_relay() -> Iterator[Relay]:
    command = [os.environ["RANCH_CHAOS"], "relay", urlsplit(os.environ["RANCH_URL"]).netloc]
    pipe = subprocess.PIPE
    with subprocess.Popen(command, stdin=pipe, stdout=pipe, text=True) as process:  # noqa: S603
        yield Relay(process)


@dataclass
class Case:
    """What a row needs: clients behind the relay, and things that exist."""

    ranch: Ranch
    admin: Ranch
    name: str
    first: int
    key_id: str


def add_key(case: Case) -> object:
    key = case.admin.add_key("demo", label=case.name)
    with connect(key=key.secret, phext=case.name) as ranch:
        return key.label == case.name, bool(ranch.read("a"))


def lock(case: Case) -> object:
    with case.ranch.lock("lock", ttl_s=60, wait_s=0) as held:
        return held.held


def watch(case: Case) -> object:
    changes = case.ranch.watch(since=0)
    return [next(changes).path for _ in range(2)]


ROWS: dict[str, Callable[[Case], Any]] = {
    "read": lambda it: [scroll and scroll.text for scroll in map(it.ranch.read, ("a", "none"))],
    "read_file": lambda it: (file := it.ranch.read_file("a")) and file.data,
    "write": lambda it: it.ranch.write("new", "hay", if_revision=0) > it.first,
    "write_file": lambda it: it.ranch.write_file("new", b"\xff\0\1") > it.first,
    "upload": lambda it: it.ranch.upload("new", LARGE) > it.first,
    "download": lambda it: (entry := it.ranch.download("a", io.BytesIO())) and entry.size,
    "append": lambda it: it.ranch.append("a", "hay") > it.first,
    "touch": lambda it: [it.ranch.touch(path, 600) for path in ("a", "none")],
    "lock": lock,
    "merge": lambda it: it.ranch.merge("a", "one", it.first).text,
    "edit": lambda it: it.ranch.edit("a", lambda text: text + "!") > it.first,
    "delete": lambda it: [it.ranch.delete(path) for path in ("a", "none")],
    "list": lambda it: [entry.path for entry in it.ranch.list()],
    "list_folder": lambda it: it.ranch.list_folder(),
    "snapshot": lambda it: [entry.text for entry in it.ranch.snapshot(texts=True).entries],
    "batch": lambda it: [one.text for one in it.ranch.batch([Append("a", "hay"), Read("a")])],
    "search": lambda it: [hit.path for hit in it.ranch.search("two")],
    "watch": watch,
    "history": lambda it: [version.size for version in it.ranch.history("a")],
    "restore": lambda it: it.ranch.restore("a", it.first) > it.first,
    "move": lambda it: it.ranch.move("dir/", "new/").scrolls,
    "copy": lambda it: it.ranch.copy("dir/", "new/").created,
    "delete_all": lambda it: it.ranch.delete_all("dir/").deleted,
    "restore_all": lambda it: it.ranch.restore_all("*", it.first).scrolls,
    "operations": lambda it: [one for one in it.ranch.operations() if one.phext == it.name],
    "wait": lambda it: it.ranch.wait("0" * 32),
    "cancel": lambda it: it.ranch.cancel("0" * 32),
    "usage": lambda it: bool(it.ranch.usage().used),
    "erase_history": lambda it: it.ranch.erase_history("a"),
    "erase_versions": lambda it: it.ranch.erase_versions("a").scrolls,
    "diff": lambda it: [one.path for one in it.ranch.diff("", it.first)],
    "phexts": lambda it: it.name in [phext.name for phext in it.ranch.phexts()],
    "add_key": add_key,
    "keys": lambda it: it.key_id in [key.id for key in it.admin.keys("demo")],
    "revoke_key": lambda it: [it.admin.revoke_key("demo", key) for key in (it.key_id, "k-0")],
    "add_child_key": lambda it: it.ranch.add_child_key(it.name).label == it.name,
    "child_keys": lambda it: [key.id == it.key_id for key in it.ranch.child_keys()],
    "revoke_child_key": lambda it: [it.ranch.revoke_child_key(key) for key in (it.key_id, "k-0")],
}


def connect(url: str | None = None, key: str | None = None, **settings: Any) -> Ranch:
    # Loading the system's CAs would take most of the time, and these URLs need none.
    return Ranch(url, key, verify=False, **settings)


def add_tenant(name: str) -> str:
    """Return the key of a new tenant."""
    url, admin_key = os.environ["RANCH_URL"], os.environ["RANCH_ADMIN_KEY"]
    with httpx.Client(headers={"Authorization": admin_key}, verify=False, timeout=60) as admin:  # noqa: S501
        added = admin.post(f"{url}/api/v2/admin/tenants/add", json={"tenant_id": name})
    return str(added.json()["api_key"])


@contextmanager
def prepare(row: str, url: str | None, **settings: Any) -> Iterator[tuple[Case, Callable[[], Any]]]:
    """Prepare a row. Also return a function that reads all that the row may change."""
    name, admin_key = f"network-{uuid.uuid4()}", os.environ["RANCH_ADMIN_KEY"]
    # A tenant may create only 100 child keys an hour.
    tenant, own_key = (name, add_tenant(name)) if "child" in row else ("demo", None)
    with (
        connect(key=own_key, phext=name) as direct,
        connect(key=admin_key) as direct_admin,
        connect(url, own_key, phext=name, **settings) as ranch,
        connect(url, admin_key, **settings) as admin,
    ):
        first = direct.write("a", "one")
        direct.batch([Append("a", " two"), Append("dir/b", "three")])
        has_keys = "key" in row

        def keys() -> list[str]:
            found = direct_admin.keys(tenant) if has_keys else []
            return [key.id for key in found if key.label == name]

        def state() -> object:
            scrolls = [(it.path, it.size, bool(it.ttl_s)) for it in direct.list()]
            return scrolls, [len(list(direct.history(it[0]))) for it in scrolls], len(keys())

        key_id = ""
        if has_keys:
            add = direct.add_child_key if own_key else partial(direct_admin.add_key, tenant)
            key_id = add(label=name).id
        yield Case(ranch, admin, name, first, key_id), state
        for key_id in keys():
            direct_admin.revoke_key(tenant, key_id)


@pytest.fixture(scope="module")
def expected() -> dict[str, Any]:
    """Return the result and the state of each row without a fault."""
    results = {}
    for row, call in ROWS.items():
        with prepare(row, None) as (case, state):
            results[row] = call(case), state()
    return results


def check_rows(check: Callable[[str, Relay], None]) -> None:
    def run(row: str) -> None:
        with start_relay() as relay:
            check(row, relay)

    with ThreadPoolExecutor(len(ROWS) // 2) as pool:
        runs = {row: pool.submit(run, row) for row in ROWS}
    errors = [f"{row}: {run.exception()!r}" for row, run in runs.items() if run.exception()]
    assert not errors, "\n".join(errors)


def test_every_method_is_in_the_table() -> None:
    assert {name for name in vars(Ranch) if not name.startswith("_")} == {*ROWS, *LEFT_OUT}


@pytest.mark.parametrize("rule", PASSING)
def test_the_job_is_done_once(rule: str, expected: dict[str, Any]) -> None:
    def check(row: str, relay: Relay) -> None:
        is_stalled = rule.startswith("stall")
        # A watch always allows 35 s of silence.
        if is_stalled and row == "watch":
            return
        with prepare(row, relay.url, timeout=1 if is_stalled else 60) as (case, state):
            relay.set(rule)
            healing = threading.Timer(OUTAGE_S, relay.set, ["none"])
            if rule.startswith(("unreachable", "crash")):
                healing.start()
            result = ROWS[row](case)
            if healing.ident:
                healing.join()
            assert (result, state()) == expected[row]

    check_rows(check)


@pytest.mark.parametrize(("rule", "cause"), FAILING.items())
def test_the_error_names_the_cause(rule: str, cause: str, expected: dict[str, Any]) -> None:
    def check(row: str, relay: Relay) -> None:
        with prepare(row, relay.url, patience=0) as (case, state):
            before = state()
            relay.set(rule)
            try:
                result, message = ROWS[row](case), None
            except RanchError as error:
                message = str(error)
            hits = relay.set("none")
            if message is None:
                assert (rule, hits) == ("body-limit=2", 0), "only a request without a body passes"
            else:
                assert cause in message, message
                assert state() == before
                result = ROWS[row](case)
            assert (result, state()) == expected[row]

    check_rows(check)


def test_a_failed_write_says_what_was_changed(phext: str) -> None:
    with start_relay() as relay, connect(relay.url, phext=phext, patience=0) as ranch:
        for rule, effect in (
            ("unreachable", "nothing was changed"),
            ("login-page", "nothing was changed"),
            ("cut-request=2", "nothing was changed"),
            ("drop-response", "the change may have been made"),
        ):
            relay.set(rule)
            # The body that is cut must not fit into the buffers of the connection.
            with pytest.raises(UnavailableError, match=effect):
                ranch.write("a", "hay" * (5 << 20 if rule.startswith("cut") else 1))


@pytest.mark.parametrize("suffix", ["/api/v2", "/mcp"])
def test_a_wrong_url_is_no_missing_scroll(suffix: str) -> None:
    with connect(os.environ["RANCH_URL"] + suffix) as ranch:
        for call in (lambda: ranch.read("a"), lambda: next(ranch.watch())):
            with pytest.raises(RanchError, match="without /api/v2 or /mcp"):
                call()


def test_a_stored_web_page_is_a_result(ranch: Ranch) -> None:
    ranch.write_file("a", b"<html></html>", media_type="text/html")
    file = ranch.read_file("a")
    assert file
    assert file.data == b"<html></html>"


@pytest.mark.anyio
async def test_slow_transfers_outlast_the_timeout(phext: str) -> None:
    """Each transfer takes 7 s. The buffers extend the silence that an upload may have to 5 s."""
    data, settings = os.urandom(21 << 20), {"phext": phext, "timeout": 1, "patience": 10}
    with connect(phext=phext) as direct:
        direct.write_file("stored", data)

    def blocking(call: Callable[[Ranch], Any]) -> Any:
        with start_relay() as relay, connect(relay.url, **settings) as ranch:  # type: ignore[arg-type]
            relay.set(f"rate={3 << 20}")
            return call(ranch)

    with ThreadPoolExecutor() as pool, start_relay() as relay:
        written = pool.submit(blocking, lambda ranch: ranch.write_file("a", data))
        read = pool.submit(blocking, lambda ranch: ranch.read_file("stored"))
        relay.set(f"rate={3 << 20}")
        async with AsyncRanch(relay.url, phext=phext, timeout=1, patience=10) as ranch:
            assert await ranch.write_file("b", data)
    assert written.result()
    assert read.result().data == data
    with connect(phext=phext) as direct:
        assert direct.delete_all("*").size == 3 * len(data)
