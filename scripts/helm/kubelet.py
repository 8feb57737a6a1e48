"""Stands in for the scheduler, the kubelets and the storage, below Kubernetes' own controllers."""

import shutil
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any

from api_server import ApiServer
from pods import ADDRESSES, NODES, ROUTERS, Pod

Condition = Callable[[Any], bool]
ZONES = ["east", "west", "south"]
COMPONENT = "app.kubernetes.io/component"
PLACES_BY_COMPONENT = {"router": ROUTERS, "founding": ["founding"], "backup": []}
# Kubernetes waits at least 10 s before it restarts a container.
RESTART_DELAY_S = 3


class Kubelet:
    """Runs each pod of the release `ranch`, and reports its state."""

    def __init__(self, api: ApiServer, home: Path, binaries: dict[str, str]) -> None:
        self._api, self._home, self._binaries = api, home, binaries
        # By the name of their place in ADDRESSES.
        self.containers: dict[str, Pod | None] = {}
        # Which pods crash, and cannot start.
        self.is_broken: Condition = lambda _: False
        # The nodes' pods that Kubernetes has deleted, in order.
        self.deleted: list[str] = []
        self._claims: dict[str, str] = {}
        default = {"storageclass.kubernetes.io/is-default-class": "true"}
        storage = {"metadata": {"name": "disk", "annotations": default}, "provisioner": "test"}
        api.call("/apis/storage.k8s.io/v1/storageclasses", storage | {"allowVolumeExpansion": True})
        for name in ADDRESSES:
            api.call("/api/v1/nodes", {"metadata": {"name": f"under-{name}"}})
        threading.Thread(target=self._schedule, daemon=True).start()

    def _schedule(self) -> None:
        while True:
            with suppress(OSError):
                for pod in self._api.get("api/v1", "pods")["items"]:
                    name, labels = pod["metadata"]["name"], pod["metadata"]["labels"]
                    if "nodeName" in pod["spec"] or labels["app.kubernetes.io/instance"] != "ranch":
                        continue
                    places = [name] if name in NODES else PLACES_BY_COMPONENT[labels[COMPONENT]]
                    if free := [place for place in places if place not in self.containers]:
                        self._bind(name, free[0])
            time.sleep(0.5)

    def _bind(self, name: str, place: str) -> None:
        if name in NODES:
            path = f"persistentvolumeclaims/data-{name}"
            claim = self._api.get("api/v1", path)["metadata"]
            if "deletionTimestamp" in claim:
                return
            if self._claims.get(name) != claim["uid"]:
                shutil.rmtree(self._home / name / "var/lib/ranch", ignore_errors=True)
                self._api.patch(f"{path}/status", {"status": {"phase": "Bound"}})
                self._claims[name] = claim["uid"]
        binding = {"metadata": {"name": name}, "target": {"name": f"under-{place}"}}
        self._api.create(f"pods/{name}/binding", binding)
        self.containers[place] = None
        target = self._run_job if place == "founding" else self._run
        threading.Thread(target=target, args=(name, place), daemon=True).start()

    def _run_job(self, name: str, place: str) -> None:
        """Run a job's pod to its end."""
        pod = self._read(name)
        binary = self._binaries[pod["spec"]["containers"][0]["image"]]
        code = Pod(self._api, self._home / place, binary, pod, "").process.wait()
        del self.containers[place]
        status = {"phase": "Failed" if code else "Succeeded"}
        self._api.patch(f"pods/{name}/status", {"status": status})

    def _run(self, name: str, place: str) -> None:
        """Run a pod's container again and again, until the pod is deleted."""
        last: dict[str, Any] = {}
        while "deletionTimestamp" not in (pod := self._read(name))["metadata"]:
            code = 137 if self.is_broken(pod) else self._run_container(pod, place, last)
            last = {"terminated": {"exitCode": code}}
            self._report(pod, place, {"state": {"waiting": {}}, "lastState": last, "ready": False})
            if "deletionTimestamp" not in self._read(name)["metadata"]:
                time.sleep(RESTART_DELAY_S)
        if name in NODES:
            self.deleted.append(name)
        self._api.delete("api/v1", f"pods/{name}", gracePeriodSeconds=0)
        del self.containers[place]

    def _run_container(self, pod: Any, place: str, last: object) -> int:
        [spec] = pod["spec"]["containers"]
        probe, zone = spec["readinessProbe"], ZONES[list(ADDRESSES).index(place) % len(ZONES)]
        container = Pod(self._api, self._home / place, self._binaries[spec["image"]], pod, zone)
        self.containers[place], process = container, container.process
        next_probe = time.monotonic() + probe.get("initialDelaySeconds", 0)
        failures, reported = probe["failureThreshold"], None
        while process.poll() is None:
            if self.is_broken(pod):
                process.kill()
            elif "deletionTimestamp" in self._read(pod["metadata"]["name"])["metadata"]:
                time.sleep(
                    spec["lifecycle"]["preStop"]["sleep"]["seconds"] if "lifecycle" in spec else 0
                )
                process.terminate()
                process.wait(pod["spec"]["terminationGracePeriodSeconds"])
            elif time.monotonic() >= next_probe:
                next_probe, failures = time.monotonic() + probe["periodSeconds"], failures + 1
                with suppress(OSError, RuntimeError):
                    failures = 0 if container.is_alive() and container.is_ready() else failures
            if reported != (ready := failures < probe["failureThreshold"]):
                reported = ready
                with (self._home / "kubelet.log").open("a") as log:
                    log.write(f"{time.strftime('%T')} {place}: ready={ready}\n")
                self._report(
                    pod, place, {"state": {"running": {}}, "lastState": last, "ready": ready}
                )
            time.sleep(0.3)
        return process.returncode if process.returncode >= 0 else 128 - process.returncode

    def _read(self, name: str) -> Any:
        return self._api.get("api/v1", f"pods/{name}")

    def _report(self, pod: Any, place: str, container: dict[str, Any]) -> None:
        now = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
        [spec] = pod["spec"]["containers"]
        status = {
            "phase": "Running",
            "podIP": ADDRESSES[place],
            "conditions": [
                {"type": "Ready", "status": str(container["ready"]), "lastTransitionTime": now}
            ],
            "containerStatuses": [container | {"name": spec["name"], "image": spec["image"]}],
        }
        self._api.patch(f"pods/{pod['metadata']['name']}/status", {"status": status})
