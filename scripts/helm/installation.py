"""The release `ranch` in a Kubernetes of its own, as its operator and its clients see it."""

import http.client
import json
import random
import ssl
import sys
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from api_server import ApiServer, CommandError, wait_until
from kubelet import Kubelet
from pods import NODES, SERVICE, Pod, build_network

CHART = Path(__file__).resolve().parents[2] / "deploy/helm"
CONTROLLERS = (
    "statefulset deployment replicaset job disruption endpointslice garbagecollector pvc-protection"
)
ROLLOUT_LIMIT_S = 400


def expect(condition: object, what: str) -> None:
    """Fail unless the condition holds."""
    if not condition:
        raise AssertionError(what)
    sys.stdout.write(f"{time.strftime('%T')} ok: {what}\n")
    sys.stdout.flush()


class Release:
    """Helm, kubectl and HTTPS. Requests need `admin_key`, and ca.crt in `home`."""

    def __init__(self, home: Path, binaries: dict[str, str]) -> None:
        build_network()
        self.home, self.api, self.admin_key = home, ApiServer(home), ""
        self.api.start_controllers(*CONTROLLERS.split())
        self.kubelet = Kubelet(self.api, home, binaries)

    def upgrade(self, values: str) -> str:
        """Change some values, and keep the others."""
        return self.api.helm("upgrade", "ranch", CHART, "--reuse-values", f"--set={values}")

    def refusal(self, *arguments: object) -> str:
        """Why Helm refuses a command; empty if it does not."""
        try:
            self.api.helm(*arguments)
        except CommandError as error:
            return str(error)
        return ""

    def try_upgrade(self, *arguments: str) -> str:
        """Why Helm would refuse an upgrade; empty if it would not."""
        return self.refusal("upgrade", "ranch", CHART, "--dry-run=server", *arguments)

    def expect_accepted(self, what: str, *arguments: str) -> None:
        """Fail with Helm's message if it would refuse an upgrade."""
        refusal = self.try_upgrade(*arguments)
        expect(not refusal, f"{what} {refusal}".strip())

    def revision(self) -> int:
        """The number of the last revision."""
        return int(json.loads(self.api.helm("history", "ranch", "--output=json"))[-1]["revision"])

    def add_secret(self, name: str, entries: dict[str, str]) -> None:
        """Create a Secret."""
        self.api.create("secrets", {"metadata": {"name": name}, "stringData": entries})

    def container(self, name: str) -> Pod:
        """A node's container."""
        container = self.kubelet.containers[name]
        if container is None:
            raise LookupError(name)
        return container

    def ranch(self, *arguments: str) -> str:
        """Run a command in the first node's container."""
        container = self.container(NODES[0])
        if (self.home / "certs").exists():
            arguments += (f"--url=https://{SERVICE}:1337", "--ca=/etc/ranch/certs/ca.crt")
        return container.execute(*arguments)

    def ready_nodes(self) -> list[str]:
        """The names of the nodes' ready pods."""
        return [
            pod["metadata"]["name"]
            for pod in self.api.get("api/v1", "pods")["items"]
            if pod["metadata"]["name"] in NODES and "deletionTimestamp" not in pod["metadata"]
            if any(it["ready"] for it in pod["status"].get("containerStatuses", []))
        ]

    def wait_for_ready(self, names: list[str]) -> None:
        """Wait until exactly these nodes are ready."""
        wait_until(f"only {names} to be ready", lambda: self.ready_nodes() == names)

    def wait_for_rollout(self, count: int) -> None:
        """Wait until the release has `count` nodes, and all its pods are current and ready."""

        def is_done(it: Any) -> bool:
            counts = [
                it["status"].get(key) for key in ["replicas", "updatedReplicas", "readyReplicas"]
            ]
            is_current = it["status"].get("observedGeneration") == it["metadata"]["generation"]
            return is_current and set(counts) == {it["spec"]["replicas"]}

        def are_all_done() -> bool:
            routers = self.api.get("apis/apps/v1", "deployments")["items"]
            nodes = self.api.get("apis/apps/v1", "statefulsets/ranch")
            return all(map(is_done, [nodes, *routers])) and self.ready_nodes() == NODES[:count]

        wait_until(f"a rollout to {count} nodes", are_all_done, ROLLOUT_LIMIT_S)

    def orphan_pods(self) -> None:
        """Delete the StatefulSet, but not its pods."""
        self.api.delete("apis/apps/v1", "statefulsets/ranch", propagationPolicy="Orphan")
        wait_until("orphans", lambda: not self.api.get("apis/apps/v1", "statefulsets")["items"])

    def evict(self, name: str) -> bool:
        """Whether the disruption budget lets `kubectl drain` evict a pod."""
        eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": name}}
        try:
            self.api.create(f"pods/{name}/eviction", eviction)
        except ConnectionError as error:
            if "disruption budget" not in str(error):
                raise
            return False
        return True

    def request(self, path: str, body: str | None = None, key: str = "") -> str:
        """Send a GET, or a POST with a body, to one of the service's endpoints. It must succeed."""
        slices = "endpointslices?labelSelector=kubernetes.io/service-name=ranch"
        slices_found = self.api.get("apis/discovery.k8s.io/v1", slices)["items"]
        endpoints = [it for found in slices_found for it in found["endpoints"] or []]
        ready = [it["addresses"][0] for it in endpoints if it["conditions"]["ready"]]
        if not ready:
            raise ConnectionRefusedError("the service has no ready endpoint")
        address = random.choice(ready)
        context = ssl.create_default_context(cafile=self.home / "ca.crt")
        connection = http.client.HTTPConnection(address, 1337, timeout=30)
        connection.connect()
        connection.sock = context.wrap_socket(connection.sock, server_hostname=SERVICE)
        headers = {"Authorization": f"Bearer {key or self.admin_key}"}
        connection.request("GET" if body is None else "POST", f"/api/v2/{path}", body, headers)
        response = connection.getresponse()
        text = response.read().decode()
        if response.status >= http.HTTPStatus.MULTIPLE_CHOICES:
            now = time.strftime("%T")
            raise ConnectionError(f"{now} {address}: {path}: {response.status} {text}")
        return text

    def add_tenant(self, name: str) -> str:
        """Add a tenant, and return its key."""
        added = self.request("admin/tenants/add", json.dumps({"tenant_id": name}))
        return str(json.loads(added)["api_key"])

    @contextmanager
    def load(self, tenant: str) -> Iterator[None]:
        """Append numbers to a scroll without retries, and check that it has each once."""
        key, end = self.add_tenant(tenant), threading.Event()
        scroll = "p=index&c=1.1.1/1.1.1/1.1.1"

        def append() -> int:
            count = 0
            while not end.wait(0.1):
                self.request(f"insert?{scroll}", f"{count},", key)
                count += 1
            return count

        with ThreadPoolExecutor() as pool:
            appending = pool.submit(append)
            try:
                yield
            finally:
                end.set()
        count = appending.result()
        expected = "".join(f"{number}," for number in range(count))
        stored = self.request(f"select?{scroll}", key=key)
        expect(count and stored == expected, f"each of {count} writes has succeeded once")
