"""Load from h2load, the public generator of nghttp2, which speaks both HTTP/1.1 and gRPC.

h2load sends the same headers and body with each request, so each tenant has its own process. For
the same reason a tenant of etcd has only one key, whereas one of Ranch has many.
"""

import random
import re
import string
import subprocess
from contextlib import ExitStack
from pathlib import Path
from tempfile import TemporaryDirectory

from .cluster import Ranch, start_ranch
from .etcd import start_members
from .processes import undisturbed
from .systems import Load, Result

TENANTS, VALUE_BYTES = 8, 1024
VALUE = "".join(random.Random(1).choices(string.ascii_letters + string.digits, k=VALUE_BYTES))
# The length as a varint of protobuf.
VALUE_LENGTH = bytes([0x80 | VALUE_BYTES & 0x7F, VALUE_BYTES >> 7])


def _run(commands: list[list[str]]) -> tuple[int, int]:
    """Run the processes together, and return their successful requests and bytes of bodies."""
    with ExitStack() as stack:
        processes = [
            stack.enter_context(subprocess.Popen(["h2load", *words], stdout=subprocess.PIPE))
            for words in commands
        ]
        outputs = [process.communicate()[0].decode() for process in processes]
    requests = received = 0
    for output in outputs:
        found = re.search(r"(\d+) succeeded, 0 failed.* \((\d+)\) data", output, re.DOTALL)
        if not found or not int(found[1]):
            raise RuntimeError(output)
        requests, received = requests + int(found[1]), received + int(found[2])
    return requests, received


def _rate(commands: list[list[str]], mode: str, seconds: int) -> float:
    duration = ["--warm-up-time=1", f"--duration={seconds}"]
    requests, received = _run([[*duration, *words] for words in commands])
    # gRPC reports errors with status 200, but without a body.
    if received < 0.99 * requests * (VALUE_BYTES if mode == "read" else 1):
        raise RuntimeError(commands, requests, received)
    return requests / seconds


class RanchLoad:
    """Requests to a ranch, with one connection for each client."""

    def __init__(self, ranch: Ranch, folder: Path, scrolls: int) -> None:
        self._keys = [ranch.add_tenant(f"h2load{number}").key for number in range(TENANTS)]
        self._folder = folder
        (folder / "value").write_text(VALUE)
        for mode in ("read", "write"):
            base = f"http://127.0.0.1:{ranch.port}/api/v2/{mode}/1.1.1/1.1.1"
            urls = (f"{base}/1.{1 + n // 100}.{1 + n % 100}?p=bench\n" for n in range(scrolls))
            (folder / mode).write_text("".join(urls))
        _run([[f"--requests={scrolls}", *self._words(key, "write")] for key in self._keys])

    def _words(self, key: str, mode: str) -> list[str]:
        words = ["--h1", f"--input-file={self._folder / mode}"]
        if mode == "write":
            words += [f"--data={self._folder / 'value'}", "--header=:method: PUT"]
        return [*words, f"--header=authorization: Bearer {key}"]

    def rate(self, mode: str, clients: int, seconds: int) -> float:
        """Measure the requests per second."""
        keys = self._keys[:clients]
        each = f"--clients={clients // len(keys)}"
        return _rate([[each, *self._words(key, mode)] for key in keys], mode, seconds)


class EtcdLoad:
    """Requests to etcd, with one connection for each tenant."""

    def __init__(self, ports: list[int], folder: Path) -> None:
        self._ports, self._folder = ports, folder
        for tenant in range(TENANTS):
            key = b"\x0a\x08h2load/%d" % tenant
            put = key + b"\x12" + VALUE_LENGTH + VALUE.encode()
            for mode, message in (("read", key), ("write", put)):
                (folder / f"{mode}{tenant}").write_bytes(len(message).to_bytes(5, "big") + message)
        _run([["--requests=1", *self._words(tenant, "write")] for tenant in range(TENANTS)])

    def _words(self, tenant: int, mode: str) -> list[str]:
        port, method = self._ports[tenant % len(self._ports)], "Range" if mode == "read" else "Put"
        words = ["--header=content-type: application/grpc", "--header=te: trailers"]
        url = f"http://127.0.0.1:{port}/etcdserverpb.KV/{method}"
        return [*words, f"--data={self._folder / mode}{tenant}", url]

    def rate(self, mode: str, clients: int, seconds: int) -> float:
        """Measure the requests per second."""
        tenants = range(min(clients, TENANTS))
        each = f"--max-concurrent-streams={clients // len(tenants)}"
        return _rate([[each, *self._words(tenant, mode)] for tenant in tenants], mode, seconds)


def h2load_on_ranch(binary: str, load: Load) -> Result:
    """Measure the rate of a build of Ranch."""
    with start_ranch(binary=binary, log_level="info") as ranch, TemporaryDirectory() as folder:
        requests = RanchLoad(ranch, Path(folder), load.keys)
        with undisturbed(ranch.pids()):
            return Result(requests.rate(load.mode, load.clients, load.seconds))


def h2load_on_etcd(load: Load) -> Result:
    """Measure the rate of etcd."""
    with start_members() as ports, TemporaryDirectory() as folder:
        requests = EtcdLoad(ports, Path(folder))
        return Result(requests.rate(load.mode, load.clients, load.seconds))
