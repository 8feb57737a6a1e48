"""Every method under every condition of a bad network, through the relay of `ranch-chaos`.

A method must return and change what it does without a fault. Or it must fail, name the cause,
change nothing, and succeed when it is repeated.
"""

from __future__ import annotations

import io
import os
import re
import threading
import uuid
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING, Any

import pytest
from relays import Relay, start_relay

from ranch_client import Append, Ranch, RanchError, Read, UnavailableError

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from libraries import Connect, Library

# The asynchronous client shares all its retries with the blocking one.
SLOW = pytest.mark.parametrize("library", ["python", "typescript"], indirect=True)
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
    "redirect": "redirects to ['\"]https://",
    "login-page": "login page",
    "not-found": "not from Ranch",
    "body-limit=2": "accept larger bodies",
}
OUTAGE_S = 0.5
# Large enough for an upload in parts.
LARGE = b"\xff" * 500_000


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
    with Ranch(key=key.secret, phext=case.name) as ranch:
        return key.label == case.name, str(ranch.read("a"))


def download(case: Case) -> object:
    entry = case.ranch.download("a", copy := io.BytesIO())
    return entry and entry.size, copy.getvalue()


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
    "download": download,
    "append": lambda it: it.ranch.append("a", "hay") > it.first,
    "touch": lambda it: [it.ranch.touch(path, 600) for path in ("a", "none")],
    "lock": lock,
    "merge": lambda it: it.ranch.merge("a", "one", it.first).text,
    "edit": lambda it: it.ranch.edit("a", lambda text: text + "!") > it.first,
    "delete": lambda it: [it.ranch.delete(path) for path in ("a", "none")],
    "list": lambda it: [entry.path for entry in it.ranch.list()],
    "list_folder": lambda it: it.ranch.list_folder(),
    "snapshot": lambda it: [entry.text for entry in it.ranch.snapshot(texts=True).entries],
    "export": lambda it: [file.data for file in it.ranch.export("*").files],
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
    "add_tenant": lambda it: it.admin.add_tenant(f"{it.name}-2", weight=2).id == f"{it.name}-2",
    "tenant": lambda it: [bool(it.admin.tenant(name)) for name in (it.name, "none")],
    "tenants": lambda it: it.name in [tenant.id for tenant in it.admin.tenants()],
    "tenant_stats": lambda it: it.admin.tenant_stats(it.name).scrolls,
    "set_tenant": lambda it: it.admin.set_tenant(it.name, quota_mb=5).quota_mb,
    "disable_tenant": lambda it: it.admin.disable_tenant(it.name).status,
    "enable_tenant": lambda it: it.admin.enable_tenant(it.name).status,
    "purge_tenant": lambda it: [it.admin.purge_tenant(name) for name in (it.name, "none")],
    "add_key": add_key,
    "keys": lambda it: it.key_id in [key.id for key in it.admin.keys("demo")],
    "revoke_key": lambda it: [it.admin.revoke_key("demo", key) for key in (it.key_id, "k-0")],
    "add_child_key": lambda it: it.ranch.add_child_key(it.name).label == it.name,
    "child_keys": lambda it: [key.id == it.key_id for key in it.ranch.child_keys()],
    "revoke_child_key": lambda it: [it.ranch.revoke_child_key(key) for key in (it.key_id, "k-0")],
}


@contextmanager
def prepare(
    connect: Connect, row: str, url: str | None, **settings: Any
) -> Iterator[tuple[Case, Callable[[], Any]]]:
    """Prepare a row. Also return a function that reads all that the row may change."""
    name, admin_key = f"network-{uuid.uuid4()}", os.environ["RANCH_ADMIN_KEY"]
    with Ranch(key=admin_key) as direct_admin:
        # A tenant may create only 100 child keys an hour.
        has_tenant = "child" in row or "tenant" in row
        tenant, own_key = (
            (name, direct_admin.add_tenant(name).secret) if has_tenant else ("demo", None)
        )
    with (
        Ranch(key=own_key, phext=name) as direct,
        Ranch(key=admin_key) as direct_admin,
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
            if "tenant" in row:
                tenants = map(direct_admin.tenant, (name, f"{name}-2"))
                return [it and (it.status, it.keys, it.quota_mb, it.weight) for it in tenants]
            scrolls = [(it.path, it.size, bool(it.ttl_s)) for it in direct.list()]
            return (
                scrolls,
                [[one.op for one in direct.history(it[0])] for it in scrolls],
                len(keys()),
            )

        if row == "enable_tenant":
            direct_admin.disable_tenant(name)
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
        with prepare(Ranch, row, None) as (case, state):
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


def test_every_method_is_in_the_table(library: Library) -> None:
    assert library.methods() == {*ROWS, *LEFT_OUT}


@SLOW
@pytest.mark.parametrize("rule", PASSING)
def test_the_job_is_done_once(library: Library, rule: str, expected: dict[str, Any]) -> None:
    def check(row: str, relay: Relay) -> None:
        is_stalled = rule.startswith("stall")
        # A watch always allows 35 s of silence.
        if is_stalled and row == "watch":
            return
        with prepare(library.connect, row, relay.url, timeout=1 if is_stalled else 60) as (
            case,
            state,
        ):
            relay.set(rule)
            healing = threading.Timer(OUTAGE_S, relay.set, ["none"])
            if rule.startswith(("unreachable", "crash")):
                healing.start()
            result = ROWS[row](case)
            if healing.ident:
                healing.join()
            assert (result, state()) == expected[row]

    check_rows(check)


@SLOW
@pytest.mark.parametrize(("rule", "cause"), FAILING.items())
def test_the_error_names_the_cause(
    library: Library, rule: str, cause: str, expected: dict[str, Any]
) -> None:
    def check(row: str, relay: Relay) -> None:
        with prepare(library.connect, row, relay.url, patience=0) as (case, state):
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
                assert re.search(cause, message), message
                assert state() == before
                result = ROWS[row](case)
            assert (result, state()) == expected[row]

    check_rows(check)


def test_a_failed_write_says_what_was_changed(connect: Connect, phext: str) -> None:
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
def test_a_wrong_url_is_no_missing_scroll(connect: Connect, suffix: str) -> None:
    with connect(os.environ["RANCH_URL"] + suffix) as ranch:
        for call in (lambda: ranch.read("a"), lambda: next(ranch.watch())):
            with pytest.raises(RanchError, match="without /api/v2 or /mcp"):
                call()


def test_a_stored_web_page_is_a_result(ranch: Ranch) -> None:
    ranch.write_file("a", b"<html></html>", media_type="text/html")
    file = ranch.read_file("a")
    assert file
    assert file.data == b"<html></html>"


def test_slow_transfers_outlast_the_timeout(other: Ranch, connect: Connect, phext: str) -> None:
    """Each transfer takes 7 s. The buffers extend the silence that an upload may have to 5 s."""
    data = os.urandom(21 << 20)
    other.write_file("stored", data)

    def slowly(call: Callable[[Ranch], Any]) -> Any:
        with start_relay() as relay:
            relay.set(f"rate={3 << 20}")
            return call(connect(relay.url, phext=phext, timeout=1, patience=10))

    with ThreadPoolExecutor() as pool:
        written = pool.submit(slowly, lambda ranch: ranch.write_file("a", data))
        read = pool.submit(slowly, lambda ranch: ranch.read_file("stored"))
    assert written.result()
    assert read.result().data == data
    assert other.delete_all("*").size == 2 * len(data)
